package transport

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A proxy forwards connections to a member until the test ends.
type proxy struct {
	addr   string
	target atomic.Pointer[node] // receives the connections that are accepted from now on

	toTarget, fromTarget valve
}

func newProxy(t *testing.T, target *node) *proxy {
	l := listen(t, "127.0.0.1:0")
	p := &proxy{addr: l.Addr().String()}
	p.target.Store(target)

	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			near, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() { p.forward(t.Context(), near) })
		}
	})
	t.Cleanup(func() {
		l.Close()
		wg.Wait()
	})
	return p
}

// cut silently stops all traffic through the proxy.
func (p *proxy) cut() {
	p.toTarget.setCut(true)
	p.fromTarget.setCut(true)
}

func (p *proxy) forward(ctx context.Context, near net.Conn) {
	far, err := dial(ctx, p.target.Load().listener.Addr().String())
	if err != nil {
		near.Close()
		return
	}
	stop := context.AfterFunc(ctx, func() {
		near.Close()
		far.Close()
	})
	defer stop()

	var wg sync.WaitGroup
	wg.Go(func() { p.toTarget.copy(ctx, far, near) })
	wg.Go(func() { p.fromTarget.copy(ctx, near, far) })
	wg.Wait()
}

// A valve controls one direction of a proxy. While it is cut, it holds back both the data and the
// end of each connection, as TCP does on a broken link.
type valve struct {
	mu       sync.Mutex
	delay    time.Duration // added to each piece of data
	restored chan struct{} // closed when the cut ends; nil if there is no cut
}

func (v *valve) setCut(cut bool) {
	v.mu.Lock()
	defer v.mu.Unlock()

	switch {
	case cut && v.restored == nil:
		v.restored = make(chan struct{})
	case !cut && v.restored != nil:
		close(v.restored)
		v.restored = nil
	}
}

func (v *valve) setDelay(d time.Duration) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.delay = d
}

// copy copies src to dst until either fails, and then closes dst.
func (v *valve) copy(ctx context.Context, dst, src net.Conn) {
	defer dst.Close()

	buf := make([]byte, 16<<10)
	for {
		n, err := src.Read(buf)
		v.hold(ctx)
		if err != nil {
			return
		}
		if _, err := dst.Write(buf[:n]); err != nil {
			return
		}
	}
}

// hold blocks until a piece of data may pass.
func (v *valve) hold(ctx context.Context) {
	v.mu.Lock()
	restored := v.restored
	delay := v.delay
	v.mu.Unlock()

	if restored != nil {
		select {
		case <-restored:
		case <-ctx.Done():
		}
	}
	time.Sleep(delay)
}
