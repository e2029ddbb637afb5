package unready

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"time"
)

const (
	// maxPeeked bounds the bytes that are read from a connection before etcd gets it.
	maxPeeked = 16 << 10
	// tlsHandshake is the first byte that a TLS client sends.
	tlsHandshake = 0x16
	// http1 is the name of HTTP/1.1 in a TLS handshake.
	http1 = "http/1.1"
)

// A kind is what the first bytes of a connection reveal about it.
type kind int

const (
	other kind = iota
	plainPage
	httpOverTLS
)

// A peekedConn records what is read from a connection, so that another server can read it again. It never writes.
type peekedConn struct {
	conn    net.Conn
	unready context.Context // its end interrupts the reads
	reader  *bufio.Reader
	peeked  bytes.Buffer

	stop        func() bool
	interrupted chan struct{}
}

func newPeekedConn(unready context.Context, c net.Conn) *peekedConn {
	p := &peekedConn{conn: c, unready: unready, interrupted: make(chan struct{})}
	p.reader = bufio.NewReader(io.TeeReader(io.LimitReader(c, maxPeeked), &p.peeked))
	p.stop = context.AfterFunc(unready, func() {
		defer close(p.interrupted)
		_ = c.SetReadDeadline(time.Now()) // If this fails, so do the reads.
	})
	return p
}

// classify reads the beginning of the connection. Whatever etcd serves begins with more bytes than it needs.
func (p *peekedConn) classify(paths []string) kind {
	begins := func(text string) bool {
		head, _ := p.reader.Peek(len(text))
		return string(head) == text
	}

	switch {
	case slices.ContainsFunc(paths, func(path string) bool { return begins("GET " + path) }):
		return plainPage
	case begins(string(rune(tlsHandshake))) && p.offersHTTP1():
		return httpOverTLS
	}
	return other
}

// offersHTTP1 reads the first message of a TLS handshake. A gRPC client offers only HTTP/2 in it.
func (p *peekedConn) offersHTTP1() (offers bool) {
	inspect := func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		offers = len(hello.SupportedProtos) == 0 || slices.Contains(hello.SupportedProtos, http1)
		return nil, errors.ErrUnsupported
	}

	silent := &splitConn{Conn: p.conn, r: p.reader, w: io.Discard}
	_ = tls.Server(silent, &tls.Config{GetConfigForClient: inspect}).Handshake() // It always fails.
	return offers
}

// staysOpen waits until unready ends, and returns false if the client gives up first.
func (p *peekedConn) staysOpen() bool {
	_, _ = io.Copy(io.Discard, p.reader) // etcd meets the error again, unless it is the interruption.
	if p.peeked.Len() == maxPeeked {
		<-p.unready.Done()
	}

	if p.unready.Err() == nil {
		p.stop()
		return false
	}
	return true
}

// rewind returns the connection as it was before the first read. p must not be used afterwards.
func (p *peekedConn) rewind() net.Conn {
	if !p.stop() {
		<-p.interrupted
		_ = p.conn.SetReadDeadline(time.Time{})
	}
	return &splitConn{Conn: p.conn, r: io.MultiReader(&p.peeked, p.conn), w: p.conn}
}

// A splitConn is a connection with another reader and writer.
type splitConn struct {
	net.Conn
	r io.Reader
	w io.Writer
}

func (c *splitConn) Read(b []byte) (int, error)  { return c.r.Read(b) }
func (c *splitConn) Write(b []byte) (int, error) { return c.w.Write(b) }
