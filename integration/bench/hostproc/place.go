package hostproc

import (
	"context"
	"net"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/netns"
)

// InNamespace returns the arguments with which Start runs a command in the namespace of member i.
func InNamespace(hosts *netns.Hosts, i int, command []string) ([]string, func() (*net.TCPListener, error)) {
	listen := func() (*net.TCPListener, error) { return ListenIn(hosts, i) }
	return slices.Concat([]string{"nsenter", "--net=" + hosts.Path(i), "--"}, command), listen
}

// ListenIn listens on a free port in the namespace of member i.
func ListenIn(hosts *netns.Hosts, i int) (*net.TCPListener, error) {
	return netns.Inside(hosts.Path(i), func() (*net.TCPListener, error) {
		return net.ListenTCP("tcp", &net.TCPAddr{IP: net.ParseIP(netns.Host(i))})
	})
}

// StartPrepared is like Start, but first calls prepare on the thread that starts the process. The process inherits
// what prepare changes about that thread, such as a seccomp filter, and no goroutine uses the thread afterwards.
func StartPrepared(
	ctx context.Context, command []string, listen func() (*net.TCPListener, error), prepare func() error,
) (p *Process, err error) {
	onOwnThread(func() {
		err = prepare()
		if err == nil {
			p, err = Start(ctx, command, listen)
		}
	})
	return p, err
}

// onOwnThread calls f on a thread that exits afterwards.
func onOwnThread(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if unix.Gettid() != unix.Getpid() {
			f()
			return
		}

		// The main thread never exits. While this goroutine holds it, the next one gets another thread.
		defer runtime.UnlockOSThread()
		onOwnThread(f)
	}()
	<-done
}
