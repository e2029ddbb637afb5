package stream

import (
	"io"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestRawWriterNeverBlocks(t *testing.T) {
	for _, n := range []network{{family: "tcp"}, {family: "unix"}} {
		t.Run(n.family, func(t *testing.T) {
			near, far := socketPair(t, n)
			w := newRawWriter(near)
			near.SetWriteDeadline(time.Now().Add(-time.Second)) // Simulate an expired deadline left by a wrapper.
			if got, err := w.write([]byte("hello")); got != 5 || err != nil {
				t.Fatalf("write: %d, %v", got, err)
			}
			b := make([]byte, 5)
			if _, err := io.ReadFull(far, b); err != nil || string(b) != "hello" {
				t.Fatalf("read %q, %v", b, err)
			}
			// Without a reader, write must fill the buffer and then return 0 without blocking.
			block := make([]byte, 1<<20)
			total := 0
			for {
				got, err := w.write(block)
				if err != nil {
					t.Fatalf("write to a full socket = %v, want nil", err)
				}
				if total += got; got == 0 {
					break
				}
			}
			if total == 0 {
				t.Error("an empty socket accepted no data")
			}
			if n := testing.AllocsPerRun(100, func() { w.write(block[:1]) }); n > 0 {
				t.Errorf("write made %v allocations, want 0", n)
			}
			far.Close()
			poll.Until(t, "a broken connection is an error", func() bool {
				_, err := w.write(block[:1])
				return err != nil
			})
			near.Close()
			if _, err := w.write(block[:1]); err == nil {
				t.Error("write to a closed connection succeeded")
			}
		})
	}
	if pipe, _ := bufferedPipe(); newRawWriter(pipe) != nil {
		t.Error("newRawWriter(pipe) != nil, want nil")
	}
}

// If a non-blocking write by the caller of Send is incomplete, the writer goroutine must write the
// remainder before any later frames.
func TestPartialWritesToFullSocketKeepFrameOrder(t *testing.T) {
	near, far := socketPair(t, network{family: "unix"})
	r := &recorder{}
	p := newTestPort(t, Config{TicketTimeout: time.Hour, IdleTimeout: time.Hour}, r)
	if _, err := p.AttachSend(remote, checksumSession, near, nil); err != nil {
		t.Fatal(err)
	}
	maximizeWindows(p)
	w := &wire{tb: t, c: far}
	w.next(fabric.KindKeepalive)
	const frames = 3000
	for i := range uint64(frames) {
		// Pretend that the peer has just sent data, which makes Send write on the caller's
		// goroutine.
		p.peer(remote).lastRead.Store(p.now())
		mustSend(t, p, frameTo(remote, fabric.LaneAppend, i+1, make([]byte, 400)))
	}
	for i := range uint64(frames) {
		if f := w.next(fabric.KindData); f.Link != i+1 || len(f.Body) != 400 {
			t.Fatalf("frame %d of %d bytes, want %d", f.Link, len(f.Body), i+1)
		}
	}
}
