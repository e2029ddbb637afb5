package unready

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/limit"
)

const (
	// pollInterval is how often Config.Wanted is called. Most members are ready before the first call.
	pollInterval = time.Second
	// maxWaiting bounds the connections that wait for etcd. Further ones stay in the kernel's queue.
	maxWaiting = 4096
)

// Config describes one client listener of a member that is not ready yet.
type Config struct {
	// Wanted reports whether to begin answering. It is not called again once it has returned true.
	Wanted func() bool
	// Ready is closed when etcd begins to accept connections, and Stopping when it never will.
	Ready    <-chan struct{}
	Stopping <-chan struct{}

	// Handler serves the GET requests for Paths.
	Paths   []string
	Handler http.Handler
	// Plain is set if the listener serves requests without TLS. TLS is nil unless it serves them with TLS.
	Plain bool
	TLS   func() (*tls.Config, error)
}

// Listen returns a listener that etcd must use in place of inner. Its goroutines end when the member stops, or soon
// after it has become ready.
func Listen(inner net.Listener, cfg Config) net.Listener {
	l := &listener{Listener: inner, cfg: cfg, waiting: make(chan net.Conn), own: make(chan net.Conn)}
	l.open, l.close = context.WithCancel(context.Background())

	unready, end := context.WithCancel(l.open)
	go func() {
		select {
		case <-cfg.Ready:
		case <-cfg.Stopping:
		case <-unready.Done():
		}
		end()
	}()
	go l.run(unready)
	return l
}

type listener struct {
	net.Listener
	cfg   Config
	open  context.Context // ends with Close
	close context.CancelFunc

	// waiting carries connections to etcd, and own to the server of the pages. run closes both.
	waiting chan net.Conn
	own     chan net.Conn
}

// Accept first returns the connections that run has accepted.
func (l *listener) Accept() (net.Conn, error) {
	if c, ok := <-l.waiting; ok {
		return c, nil
	}
	return l.Listener.Accept()
}

func (l *listener) Close() error {
	l.close()
	return l.Listener.Close()
}

// run sorts the connections until unready ends. It cannot interrupt its last Accept, and passes that connection on.
func (l *listener) run(unready context.Context) {
	defer close(l.waiting)
	defer close(l.own)
	if !l.awaitWanted(unready) {
		return
	}

	// A connection that outlived its request would never reach etcd.
	server := limit.Server(http.HandlerFunc(l.serve))
	server.SetKeepAlivesEnabled(false)
	server.ErrorLog = log.New(io.Discard, "", 0)                                // etcd does not log its clients' errors either.
	go func() { _ = server.Serve(ownListener{conns: l.own, addr: l.Addr()}) }() // It ends when own is closed.

	var sorting sync.WaitGroup
	defer sorting.Wait()
	slots := make(chan struct{}, maxWaiting)
	for unready.Err() == nil {
		select {
		case slots <- struct{}{}:
		case <-unready.Done():
			return
		}

		// If the error lasts, etcd meets it too.
		c, err := l.Listener.Accept()
		if err != nil {
			return
		}
		sorting.Go(func() {
			l.sort(unready, c)
			<-slots
		})
	}
}

func (l *listener) awaitWanted(unready context.Context) bool {
	for chans.AwaitUnless(unready.Done(), time.After(pollInterval)) {
		if l.cfg.Wanted() {
			return true
		}
	}
	return false
}

// sort passes a connection to the server of the pages or to etcd, unless its client gives up first.
func (l *listener) sort(unready context.Context, c net.Conn) {
	p := newPeekedConn(unready, c)
	switch kind := p.classify(l.cfg.Paths); {
	case chans.IsClosed(l.cfg.Ready) || unready.Err() != nil:
		// unready ends a moment after Ready, and a request that serve has redirected must not return to it.
	case kind == plainPage && l.cfg.Plain:
		l.own <- p.rewind()
		return
	case kind == httpOverTLS && l.cfg.TLS != nil:
		if config, err := l.cfg.TLS(); err == nil {
			config.NextProtos = []string{http1}
			l.own <- tls.Server(p.rewind(), config)
			return
		}
	}

	if !p.staysOpen() {
		c.Close()
		return
	}
	select {
	case l.waiting <- p.rewind():
	case <-l.cfg.Stopping:
		c.Close()
	case <-l.open.Done():
		c.Close()
	}
}

// serve answers a request for one of the pages. It makes any other wait until etcd can take it.
func (l *listener) serve(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet && slices.Contains(l.cfg.Paths, r.URL.Path) {
		l.cfg.Handler.ServeHTTP(w, r)
		return
	}

	// The server notices that a client has given up only after the body has been read.
	_, _ = io.Copy(io.Discard, r.Body)
	select {
	case <-l.cfg.Ready:
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(limit.RequestTimeout))
		http.Redirect(w, r, r.URL.RequestURI(), http.StatusTemporaryRedirect)
		return
	case <-l.cfg.Stopping:
	case <-r.Context().Done():
	}
	panic(http.ErrAbortHandler) // This closes the connection without a response.
}

// An ownListener gives connections to an http.Server until their channel is closed.
type ownListener struct {
	conns <-chan net.Conn
	addr  net.Addr
}

func (l ownListener) Accept() (net.Conn, error) {
	if c, ok := <-l.conns; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l ownListener) Addr() net.Addr { return l.addr }

func (ownListener) Close() error { return nil }
