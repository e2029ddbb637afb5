package udp

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/dev/testenv"
)

// watchedEvents returns, for each epoll instance of this process that watches
// the socket, the events that it waits for.
func watchedEvents(t *testing.T, socket uint64) (events []uint32) {
	t.Helper()
	fds, err := filepath.Glob("/proc/self/fd/*")
	if err != nil {
		t.Fatal(err)
	}
	for _, fd := range fds {
		if to, err := os.Readlink(fd); err != nil || to != "anon_inode:[eventpoll]" {
			continue
		}
		info, err := os.ReadFile("/proc/self/fdinfo/" + filepath.Base(fd))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(info)) {
			var tfd int
			var mask uint32
			var data, pos, ino uint64
			if n, _ := fmt.Sscanf(line, "tfd: %d events: %x data: %x pos:%d ino:%x", &tfd, &mask, &data, &pos, &ino); n == 5 &&
				ino == socket {
				events = append(events, mask)
			}
		}
	}
	return events
}

func inode(t *testing.T, fd uintptr) uint64 {
	t.Helper()
	var st unix.Stat_t
	if err := unix.Fstat(int(fd), &st); err != nil {
		t.Fatal(err)
	}
	return st.Ino
}

// Linux signals writability after each transmitted datagram, so polling for it would cause a
// wake-up per send.
func TestSocketIsNotPolledForWritability(t *testing.T) {
	cfg := Config{Self: 1, Listen: "127.0.0.1:0"}
	c, err := openSocket(&cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer c.close()
	var socket uint64
	if err := c.(*linuxSocket).raw.Control(func(fd uintptr) { socket = inode(t, fd) }); err != nil {
		t.Fatal(err)
	}
	got := watchedEvents(t, socket)
	if len(got) != 1 || got[0]&unix.EPOLLIN == 0 || got[0]&unix.EPOLLOUT != 0 {
		t.Errorf("epoll events = %#x, want one registration with EPOLLIN and without EPOLLOUT", got)
	}
}

// This is the negative control of TestSocketIsNotPolledForWritability. It shows that the Go runtime
// does poll an ordinary UDP socket for writability.
func TestRuntimePollsOrdinarySocketForWritability(t *testing.T) {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	raw, err := conn.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var socket uint64
	if err := raw.Control(func(fd uintptr) { socket = inode(t, fd) }); err != nil {
		t.Fatal(err)
	}
	if got := watchedEvents(t, socket); len(got) != 1 || got[0]&unix.EPOLLOUT == 0 {
		t.Errorf("epoll events = %#x, want one registration with EPOLLOUT", got)
	}
}

func TestSocketPriorityIsSet(t *testing.T) {
	for _, want := range []int{0, 6} {
		c, err := openSocket(&Config{Self: 1, Listen: "127.0.0.1:0", Priority: want})
		if err != nil {
			t.Fatal(err)
		}
		defer c.close()
		got := -1
		cerr := c.(*linuxSocket).raw.Control(func(fd uintptr) { got, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY) })
		if err = errors.Join(cerr, err); err != nil || got != want {
			t.Errorf("priority %d, want %d: %v", got, want, err)
		}
	}
}

func TestHighSocketPriorityFailsWithoutCapNetAdmin(t *testing.T) {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // Capabilities are per thread, and this thread exits with the goroutine.
		var none [2]unix.CapUserData
		err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0])
		if err == nil {
			var c socket
			if c, err = openSocket(&Config{Self: 1, Listen: "127.0.0.1:0", Priority: 7}); err == nil {
				c.close()
			}
		}
		result <- err
	}()
	if err := <-result; !errors.Is(err, ErrPriority) || !strings.Contains(err.Error(), "CAP_NET_ADMIN") {
		t.Errorf("got %v, want %v and the remedy", err, ErrPriority)
	}
}

// Linux refuses a segmented send with EIO if the route uses IPsec. That says nothing about other routes.
func TestRefusedSegmentationAffectsOnlyThatRoute(t *testing.T) {
	s, err := openSocket(&Config{Self: 1, Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.close()
	if !s.features().gso {
		testenv.SkipOrFail(t, "no UDP_SEGMENT", testenv.Kernel(4, 18))
	}

	plain := s.localAddr()
	ipsec := netip.AddrPortFrom(netip.MustParseAddr("127.0.0.2"), plain.Port())

	// These senders count their system calls instead of making them.
	calls := 0
	newSender := func() sender {
		x := s.newSender().(*linuxSender)
		x.m.call = func(uintptr) {
			calls++
			x.m.err = 0
			if x.dest == ipsec && x.m.hdr.Control != nil {
				x.m.err = unix.EIO
			}
		}
		return x
	}
	first, second := newSender(), newSender()

	const datagrams, size = 3, 100
	for _, step := range []struct {
		name   string
		sender sender
		to     netip.AddrPort
		calls  int
	}{
		{"the first batch over IPsec", first, ipsec, 1 + datagrams},
		{"the next one", first, ipsec, datagrams},
		{"a batch to another peer", second, plain, 1},
		{"a batch to the first peer's new address", first, plain, 1},
	} {
		calls = 0
		n, err := step.sender.send(make([]byte, datagrams*size), size, step.to, false)
		if err != nil || n != datagrams*size || calls != step.calls {
			t.Errorf("%s: sent %d bytes in %d calls, want %d in %d: %v", step.name, n, calls, datagrams*size, step.calls, err)
		}
	}
}
