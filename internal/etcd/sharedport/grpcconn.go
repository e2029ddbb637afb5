package sharedport

import (
	"bytes"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"golang.org/x/net/http2"
)

// maxLinger bounds the wait for a client to close a connection that has been drained. Closing it at once could
// reset it before the client has read the last responses. net/http waits just as long.
const maxLinger = time.Second

// A grpcConn is a connection that has moved to gRPC's server. It follows the frames in both directions, so that
// it knows the open streams and can add a GOAWAY frame.
type grpcConn struct {
	net.Conn
	state tls.ConnectionState

	closeOnce sync.Once
	closed    chan struct{}
	idle      chan struct{} // gets a value when the last open stream ends

	// Only Read uses these fields.
	replay []byte
	in     scanner

	writing sync.Mutex // is held during a write, and guards the fields below
	out     scanner
	pending bytes.Buffer // at most two GOAWAY frames, which wait for the end of gRPC's current frame

	mu         sync.Mutex // guards the fields below, and may be locked while writing is held
	open       map[uint32]struct{}
	lastStream uint32
	sealed     bool // gRPC's server gets no further input
}

// newGRPCConn returns a connection that continues after g, whose verdict was useGRPC.
func newGRPCConn(c *tls.Conn, g *greeting) *grpcConn {
	return &grpcConn{
		Conn:       c,
		state:      c.ConnectionState(),
		closed:     make(chan struct{}),
		idle:       make(chan struct{}, 1),
		replay:     g.replay,
		open:       map[uint32]struct{}{g.stream: {}},
		lastStream: g.stream,
	}
}

func (c *grpcConn) Read(p []byte) (int, error) {
	if len(c.replay) > 0 {
		n := copy(p, c.replay)
		c.replay = c.replay[n:]
		return n, nil
	}
	c.replay = nil

	for {
		n, err := c.Conn.Read(p)

		c.mu.Lock()
		if c.sealed {
			n = 0
		}
		c.in.scanAll(p[:n], c.receivedLocked)
		c.mu.Unlock()

		if n > 0 || err != nil || len(p) == 0 {
			return n, err
		}
	}
}

func (c *grpcConn) receivedLocked(h http2.FrameHeader) {
	switch {
	case h.Type == http2.FrameRSTStream:
		c.endLocked(h.StreamID)
	case h.Type == http2.FrameHeaders && h.StreamID > c.lastStream:
		c.lastStream = h.StreamID
		c.open[h.StreamID] = struct{}{}
	}
}

// Write notes the streams that end, and adds the pending GOAWAY frames between two of gRPC's.
func (c *grpcConn) Write(p []byte) (int, error) {
	c.writing.Lock()
	defer c.writing.Unlock()

	written := 0
	for scanned := 0; scanned < len(p); {
		scanned += c.out.scan(p[scanned:], c.sending)
		interrupt := c.pending.Len() > 0 && c.out.atBoundary()
		if !interrupt && scanned < len(p) {
			continue
		}

		n, err := c.Conn.Write(p[written:scanned])
		written += n
		if err == nil && interrupt {
			_, err = c.pending.WriteTo(c.Conn)
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (c *grpcConn) sending(h http2.FrameHeader) {
	trailers := h.Type == http2.FrameHeaders && h.Flags.Has(http2.FlagHeadersEndStream)
	if trailers || h.Type == http2.FrameRSTStream {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.endLocked(h.StreamID)
	}
}

func (c *grpcConn) endLocked(stream uint32) {
	delete(c.open, stream)
	if len(c.open) == 0 {
		select {
		case c.idle <- struct{}{}:
		default:
		}
	}
}

func (c *grpcConn) Close() error {
	defer c.closeOnce.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// drain tells the client to open no more streams, waits until the open ones have ended, and closes the
// connection. It returns early if the connection is closed, which [grpc.Server.Stop] does.
func (c *grpcConn) drain() {
	defer c.Close()

	// Requests that are already on their way are still served, as long as another one is open.
	c.goAway(maxStreamID)
	last, ok := c.seal()
	for !ok {
		select {
		case <-c.idle:
			last, ok = c.seal()
		case <-c.closed:
			return
		}
	}

	// This tells the client that any later request had no effect, so that grpc-go repeats it.
	c.goAway(last)
	select {
	case <-time.After(maxLinger):
	case <-c.closed:
	}
}

// seal makes Read discard all further input, unless a stream is open. It returns the ID of the last stream.
func (c *grpcConn) seal() (last uint32, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sealed = len(c.open) == 0
	return c.lastStream, c.sealed
}

// goAway sends a GOAWAY frame as soon as that interrupts no other. It ignores errors, which gRPC's server meets too.
func (c *grpcConn) goAway(lastStream uint32) {
	c.writing.Lock()
	defer c.writing.Unlock()

	_ = http2.NewFramer(&c.pending, nil).WriteGoAway(lastStream, http2.ErrCodeNo, nil)
	if c.out.atBoundary() {
		_, _ = c.pending.WriteTo(c.Conn)
	}
}
