package bootstrap

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/base/wrapped"
)

// etcd's listener wraps its sockets in several types, of which the innermost is not a net.TCPConn.
func TestPriorityReachesSocketOfEtcdListener(t *testing.T) {
	const want = 3

	l := listen(t, "http", "127.0.0.1:0", transport.TLSInfo{})
	dialed, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer dialed.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()

	if err := setSocketPriority(accepted, want); err != nil {
		t.Fatal(err)
	}

	inner, _ := wrapped.Unwrap(accepted)
	raw, err := inner.(syscall.Conn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var got int
	controlErr := raw.Control(func(fd uintptr) { got, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY) })
	if err := errors.Join(controlErr, err); err != nil || got != want {
		t.Errorf("the priority is %d with the error %v, want %d", got, err, want)
	}
}
