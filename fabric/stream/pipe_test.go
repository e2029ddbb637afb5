package stream

import (
	"bytes"
	"io"
	"net"
	"sync"
	"time"
)

// bufferedPipe is like net.Pipe but buffers writes, as a socket does. It does not support
// deadlines.
func bufferedPipe() (near, far net.Conn) {
	a, b := newPipeEnd(), newPipeEnd()
	return &pipeConn{in: a, out: b}, &pipeConn{in: b, out: a}
}

// slowPipe simulates a link with the given rate in bytes per second, a one-way delay, and a long
// queue before the bottleneck.
func slowPipe(rate int, delay time.Duration) (near, far net.Conn) {
	var ends [2][2]*pipeEnd // for each direction, the pipe ends before and after the bottleneck
	for i := range ends {
		front, back := newPipeEnd(), newPipeEnd()
		ends[i] = [2]*pipeEnd{front, back}
		go front.trickle(back, rate, delay)
	}
	return &pipeConn{out: ends[0][0], in: ends[1][1]}, &pipeConn{out: ends[1][0], in: ends[0][1]}
}

// trickle forwards the data written to e to the pipe end to, at no more than rate bytes per second
// and after the given delay.
func (e *pipeEnd) trickle(to *pipeEnd, rate int, delay time.Duration) {
	for {
		select {
		case b := <-e.writes:
			time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(rate))
			time.AfterFunc(delay, func() { // Virtual time keeps these writes in order.
				select {
				case to.writes <- b:
				default: // The reader has stopped.
				}
			})
		case <-e.ended:
			to.end()
			return
		case <-to.ended:
			e.end()
			return
		}
	}
}

const pipeChunks = 4096 // number of buffered writes

// pipeEnd is one direction of a pipe. It blocks only on channels, so that synctest can detect idle
// goroutines.
type pipeEnd struct {
	writes chan []byte
	ended  chan struct{}
	once   sync.Once
}

func newPipeEnd() *pipeEnd {
	return &pipeEnd{writes: make(chan []byte, pipeChunks), ended: make(chan struct{})}
}

func (e *pipeEnd) end() { e.once.Do(func() { close(e.ended) }) }

type pipeConn struct {
	net.Conn // nil; only the overridden methods are used
	in, out  *pipeEnd
	rest     []byte
}

func (c *pipeConn) Read(b []byte) (int, error) {
	if len(c.rest) == 0 {
		select {
		case c.rest = <-c.in.writes:
		case <-c.in.ended:
			select {
			case c.rest = <-c.in.writes:
			default:
				return 0, io.EOF
			}
		}
	}
	n := copy(b, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

func (c *pipeConn) Write(b []byte) (int, error) {
	select {
	case <-c.out.ended:
		return 0, io.ErrClosedPipe
	default:
	}
	select {
	case c.out.writes <- bytes.Clone(b):
		return len(b), nil
	case <-c.out.ended:
		return 0, io.ErrClosedPipe
	}
}

func (c *pipeConn) Close() error {
	c.in.end()
	c.out.end()
	return nil
}
