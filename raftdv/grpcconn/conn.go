package grpcconn

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"
)

const (
	// maxChunk limits the bytes in one gRPC message.
	maxChunk = 32 << 10
	// linger limits how long a closed connection keeps its stream to deliver what was written.
	linger = time.Second
)

// stream is the part of a gRPC stream that clients and servers have in common.
type stream interface {
	SendMsg(m any) error
	RecvMsg(m any) error
}

// A conn is a net.Conn over gRPC streams. The methods of a stream cannot be interrupted, so they run
// on the goroutines send and receive. A net.Pipe in each direction connects those to Write and Read,
// and provides the deadlines.
type conn struct {
	local  net.Addr
	remote net.Addr

	// Read reads what receive writes.
	reader   net.Conn
	received net.Conn
	// Write writes what send reads.
	writer  net.Conn
	written net.Conn

	failure atomic.Pointer[error] // why the stream ended, unless the other end closed it
	closed  atomic.Bool
	abort   func() // ends the stream without waiting for buffered data
}

func newConn(local, remote net.Addr, abort func()) *conn {
	c := &conn{local: local, remote: remote, abort: sync.OnceFunc(abort)}
	c.reader, c.received = net.Pipe()
	c.writer, c.written = net.Pipe()
	return c
}

// send copies what is written to s and its successors, until the connection is closed or breaks. It
// returns the call that it has used last.
func (c *conn) send(s *call) *call {
	defer c.written.Close()

	buf := make([]byte, maxChunk)
	for {
		n, err := c.written.Read(buf)
		switch {
		case err == nil:
			// gRPC's tracing may read a message after SendMsg has returned, so buf cannot be passed.
			// An empty message would announce the next call.
			if n > 0 {
				err = s.SendMsg(wrapperspb.Bytes(bytes.Clone(buf[:n])))
			}
		case errors.Is(err, os.ErrDeadlineExceeded):
			// The deadline is reset first, so that the signal for a further call is not lost.
			_ = c.written.SetReadDeadline(time.Time{})
			s, err = sendOnNewest(s)
		}

		if err != nil {
			return s
		}
	}
}

// receive passes the data from s and its successors to Read, until a call ends without a successor.
// After Close, it discards the data.
func (c *conn) receive(s *call) {
	// Once the stream has ended, neither Read nor Write may block.
	defer c.received.Close()
	defer c.written.Close()

	var err error
	for err == nil {
		var m wrapperspb.BytesValue
		err = s.RecvMsg(&m)
		switch {
		case err != nil:
		case len(m.Value) > 0:
			_, _ = c.received.Write(m.Value) // This fails only after Close.
		default:
			s, err = receiveOnNext(s)
		}
	}

	if err != io.EOF {
		c.failure.Store(new(fmt.Errorf("grpcconn: connection to %s broke: %w", c.remote, err)))
	}
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.reader.Read(b)
	return n, c.explain(err)
}

func (c *conn) Write(b []byte) (int, error) {
	n, err := c.writer.Write(b)
	return n, c.explain(err)
}

// explain replaces the error of a closed pipe with the reason why it was closed.
func (c *conn) explain(err error) error {
	if err != io.EOF && !errors.Is(err, io.ErrClosedPipe) {
		return err
	}

	if c.closed.Load() {
		return net.ErrClosed
	}
	if failure := c.failure.Load(); failure != nil {
		return *failure
	}
	return err
}

func (c *conn) Close() error {
	wasClosed := c.closed.Swap(true)
	if wasClosed {
		return net.ErrClosed
	}

	// Closing the writer makes send end the stream, unless it is blocked by flow control.
	time.AfterFunc(linger, c.abort)
	return errors.Join(c.reader.Close(), c.writer.Close())
}

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) SetDeadline(t time.Time) error {
	if err := c.SetReadDeadline(t); err != nil {
		return err
	}
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error  { return c.set(c.reader.SetReadDeadline, t) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.set(c.writer.SetWriteDeadline, t) }

// set sets a deadline of a pipe. As with a socket, that fails only if this end has been closed.
func (c *conn) set(deadline func(time.Time) error, t time.Time) error {
	// A pipe also fails if its other end is closed.
	err := deadline(t)
	if err != nil && c.closed.Load() {
		return net.ErrClosed
	}
	return nil
}

// An address names an end of a connection.
type address string

// unknownAddress stands for an address that gRPC does not reveal.
const unknownAddress address = "grpc"

func (address) Network() string  { return "grpc" }
func (a address) String() string { return string(a) }
