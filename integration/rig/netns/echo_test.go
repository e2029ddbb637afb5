//go:build e2e

package netns

import (
	"errors"
	"net"
	"os"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// answerTime bounds the wait for a reply from another namespace.
const answerTime = 300 * time.Millisecond

// echoes runs a UDP echo server in each member's namespace.
type echoes struct {
	conns   []*net.UDPConn
	answers []chan byte // per member, the sequence numbers of the replies that it received
}

// links creates a Network that is closed when the test ends.
func links(t *testing.T, members int) *Network {
	t.Helper()
	l, err := New(t.Context(), members)
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.Bridges()...)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	})
	return l
}

// newEchoes starts echo servers that are stopped when the test ends.
func newEchoes(t *testing.T, l *Hosts) *echoes {
	t.Helper()
	e := &echoes{}
	for i, m := range l.members {
		c := listenIn(t, m, &net.UDPAddr{IP: net.ParseIP(Host(i)), Port: 7})
		done := make(chan struct{})
		t.Cleanup(func() { c.Close(); <-done })
		answers := make(chan byte, 100)
		e.conns, e.answers = append(e.conns, c), append(e.answers, answers)
		go func() {
			defer close(done)
			var buf [2000]byte
			for {
				n, from, err := c.ReadFromUDP(buf[:])
				if err != nil {
					return
				}
				if buf[0] == 'a' {
					answers <- buf[1]
					continue
				}
				buf[0] = 'a'
				c.WriteToUDP(buf[:n], from)
			}
		}()
	}
	return e
}

// listenIn opens a UDP socket in a namespace. The socket can then be used from any thread.
func listenIn(t *testing.T, ns *guard.Guard, at *net.UDPAddr) (c *net.UDPConn) {
	t.Helper()
	f, err := os.Open(path(ns))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		if err = unix.Setns(int(f.Fd()), unix.CLONE_NEWNET); err == nil {
			c, err = net.ListenUDP("udp4", at)
		}
	}()
	if <-done; err != nil {
		t.Fatal(err)
	}
	return c
}

// ask sends a datagram of the given size over the link k and reports whether a reply arrives.
func (e *echoes) ask(k Link, number byte, size int) bool {
	b := make([]byte, size)
	b[0], b[1] = 'q', number
	if _, err := e.conns[k.From].WriteToUDP(b, e.conns[k.To].LocalAddr().(*net.UDPAddr)); err != nil {
		return false
	}
	late := time.After(answerTime)
	for {
		select {
		case got := <-e.answers[k.From]:
			if got == number {
				return true
			}
		case <-late:
			return false
		}
	}
}
