//go:build e2e && linux

package shm

import (
	"errors"
	"net"
	"os"
	"runtime"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/dev/testenv"
)

// asUser calls f with the effective user ID of the current thread set to uid.
func asUser(uid int, f func() error) error {
	runtime.LockOSThread() // never unlocked, so that the thread exits with the goroutine
	if _, _, errno := syscall.RawSyscall(syscall.SYS_SETRESUID, ^uintptr(0), uintptr(uid), ^uintptr(0)); errno != 0 {
		return errno
	}
	return f()
}

func TestPeerRunningAsOtherUserIsRejected(t *testing.T) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fds[1])
	f := os.NewFile(uintptr(fds[0]), "pair")
	c, err := net.FileConn(f)
	f.Close()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := checkUser(c.(*net.UnixConn)); err != nil {
		t.Errorf("checkUser() for this process = %v, want nil", err)
	}
	testenv.Require(t, testenv.Root()) // changing the user ID requires root
	// The peer credentials remain those of the user that created the socket pair.
	done := make(chan error)
	go func() { // asUser needs a goroutine whose thread can be discarded
		done <- asUser(12345, func() error { return checkUser(c.(*net.UnixConn)) })
	}()
	if err := <-done; !errors.Is(err, errForeignUser) {
		t.Errorf("checkUser() as another user = %v, want errForeignUser", err)
	}
}
