package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/stream"
)

// What counts as the peer's own end of a connection.
func TestIsClosed(t *testing.T) {
	end := func(err error) error { return &stream.ConnError{Peer: 1, Direction: stream.Receiving, Err: err} }
	for err, want := range map[error]bool{
		stream.ErrPeerClosed: true, syscall.ECONNRESET: true, syscall.EPIPE: true, syscall.ETIMEDOUT: false,
		stream.ErrReplaced: false, stream.ErrRestarted: false, stream.ErrIdleTimeout: false, stream.ErrRemoved: false, fabric.ErrClosed: false,
		stream.ErrProtocol: false, fabric.ErrTimeout: false,
	} {
		if got := isClosed(end(err)); got != want {
			t.Errorf("%v: closed by the peer %v", err, got)
		}
	}
}

// What a dial says of a peer whose side closed the stream.
func TestIsDeath(t *testing.T) {
	dial := func(err error) error { return fmt.Errorf("dial: %w", &net.OpError{Op: "dial", Net: "tcp", Err: err}) }
	for _, c := range []struct {
		err  error
		want bool
	}{
		{dial(os.NewSyscallError("connect", syscall.ECONNREFUSED)), true},
		{dial(os.NewSyscallError("connect", syscall.ENOENT)), true}, // a socket of the file system
		{dial(os.NewSyscallError("read", syscall.ECONNRESET)), true},
		{fmt.Errorf("dial: %w", io.EOF), true}, // a proxy that nobody answers
		{&answerError{errors.New("502 Bad Gateway")}, true},
		{&answerError{ErrNotDV}, true}, // another program has started there
		{&answerError{fmt.Errorf("%w: dial again", errConnected)}, false},
		{&answerError{ErrRemoved}, false},
		{dial(os.NewSyscallError("connect", syscall.ETIMEDOUT)), false},
		{dial(os.NewSyscallError("connect", syscall.ENETUNREACH)), false}, // the way there is gone
		{dial(os.NewSyscallError("connect", syscall.EHOSTUNREACH)), false},
		{dial(os.ErrDeadlineExceeded), false},
		{context.Canceled, false},
	} {
		if got := isDeath(c.err); got != c.want {
			t.Errorf("%v: death %v", c.err, got)
		}
	}
}

func TestDoubt(t *testing.T) {
	var d doubt
	refused := syscall.ECONNREFUSED
	if d.answered(1) {
		t.Error("a first process ended another one")
	}
	if d.over(); d.failed(refused, false) {
		t.Error("a stream that this member ended puts the peer in doubt")
	}
	d.closed.Store(true)
	if d.over(); d.failed(syscall.ETIMEDOUT, false) {
		t.Error("no answer is a death")
	}
	if d.failed(refused, true) || !d.hasty {
		t.Error("a port is closed, and the peer's own connection lives: want no death, and another dial")
	}
	if !d.failed(refused, false) || d.failed(refused, false) {
		t.Error("the dial after that: want one death")
	}
	d.closed.Store(true)
	d.over()
	for i := range closedDials {
		if died := d.failed(syscall.ECONNRESET, false); died != (i == closedDials-1) {
			t.Errorf("dial %d was reset, death %v", i+1, died)
		}
	}
	d.closed.Store(true)
	if d.over(); d.answered(1) || d.failed(refused, false) {
		t.Error("the same process answered, and is dead")
	}
	if !d.answered(2) || d.answered(2) {
		t.Error("another process answered: want one death")
	}
	d.closed.Store(true)
	if d.over(); !d.failed(refused, false) || d.answered(3) {
		t.Error("a dial found nobody, then another process answered: want one death")
	}
	if !d.answered(4) {
		t.Error("another process answered after that: want a death")
	}
}
