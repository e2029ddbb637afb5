package stream

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/dev/poll"
)

func TestKernelReportsUnansweredData(t *testing.T) {
	near, far := socketPair(t, network{family: "tcp"})
	meter := newLossMeter(near, nil)
	becomes := func(what string, unanswered bool) {
		t.Helper()
		poll.Until(t, what, func() bool {
			c, ok := meter.counters()
			return ok && c.unanswered == unanswered
		})
	}

	// A filter on the receiving socket keeps the given number of bytes of each packet, and drops it if that is 0.
	raw, _ := rawSocket(far, nil)
	keep := func(bytes uint32) {
		t.Helper()
		program := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: bytes}}
		var failed error
		err := raw.Control(func(fd uintptr) {
			failed = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &program)
		})
		if err != nil || failed != nil {
			t.Fatal(err, failed)
		}
	}

	keep(0)
	if _, err := near.Write([]byte("data")); err != nil {
		t.Fatal(err)
	}
	becomes("the kernel reports the dropped data", true)

	keep(1 << 20)
	becomes("the peer's kernel has answered, although its process reads nothing", false)
}
