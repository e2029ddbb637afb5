package network

import (
	"context"
	"errors"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

const (
	testPriority = 3
	// probeBytes is the size of the frame whose path a test follows. It is far more than the
	// handshakes, rows and keep-alives of a test add up to.
	probeBytes = 4 << 20
)

// A priorityMeter counts the bytes that are written to TCP connections, by the priority that the
// kernel reports for the socket.
type priorityMeter struct {
	marked   atomic.Int64
	unmarked atomic.Int64
	// demoted counts those unmarked bytes whose connection has sent marked ones before.
	demoted atomic.Int64
}

type meteredConn struct {
	net.Conn
	meter     *priorityMeter
	wasMarked atomic.Bool
}

func (c *meteredConn) Write(b []byte) (int, error) {
	raw, err := c.Conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return 0, err
	}

	var priority int
	controlErr := raw.Control(func(fd uintptr) {
		priority, err = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY)
	})
	if err := errors.Join(controlErr, err); err != nil {
		return 0, err
	}

	if priority == testPriority {
		c.wasMarked.Store(true)
		c.meter.marked.Add(int64(len(b)))
		return c.Conn.Write(b)
	}

	c.meter.unmarked.Add(int64(len(b)))
	if c.wasMarked.Load() {
		c.meter.demoted.Add(int64(len(b)))
	}
	return c.Conn.Write(b)
}

type meteredListener struct {
	net.Listener
	meter *priorityMeter
}

func (l meteredListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &meteredConn{Conn: conn, meter: l.meter}, nil
}

// A meteredCluster has members from 1 on real sockets. It uses TLS, because the stream fabric would
// otherwise write to the sockets without passing the meter.
type meteredCluster struct {
	priorityMeter
	members map[fabric.MemberID]*testMember
}

// newMeteredCluster starts one member for each priority. If cut is true, members 1 and 2 cannot dial
// each other.
func newMeteredCluster(t *testing.T, cut bool, priorities ...int) *meteredCluster {
	c := &meteredCluster{members: map[fabric.MemberID]*testMember{}}
	secure := testcert.NewAuthority("test").Config("127.0.0.1")

	urls := map[fabric.MemberID]string{}
	listeners := map[fabric.MemberID]net.Listener{}
	for i := range priorities {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		mustSucceed(t, err)

		id := fabric.MemberID(i + 1)
		urls[id] = "https://" + l.Addr().String()
		listeners[id] = meteredListener{Listener: l, meter: &c.priorityMeter}
	}

	for id := range urls {
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			if cut && id != 3 && "https://"+addr != urls[3] {
				return nil, errors.New("the link is cut")
			}

			conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
			if err != nil {
				return nil, err
			}
			return &meteredConn{Conn: conn, meter: &c.priorityMeter}, nil
		}

		c.members[id] = openMember(t, id, 1, Config{
			Peers:    urls,
			Listener: listeners[id],
			Dial:     dial,
			TLS:      secure,
			Priority: priorities[id-1],
		})
	}
	return c
}

// probe sends a large frame from member 1 to member 2, and returns how many times its size was written
// with and without the priority. On a busy machine a connection can time out, and the port then reports
// the frame as lost. Like any user of a fabric, probe sends it again.
func (c *meteredCluster) probe(t *testing.T, lane fabric.Lane) (marked, unmarked int64) {
	t.Helper()
	poll.Until(t, "a frame is acknowledged", func() bool {
		c.marked.Store(0)
		c.unmarked.Store(0)
		return c.send(t, lane).Acked()
	})
	return c.marked.Load() / probeBytes, c.unmarked.Load() / probeBytes
}

// send sends one frame of probeBytes from member 1 to member 2, and waits for its resolution.
func (c *meteredCluster) send(t *testing.T, lane fabric.Lane) fabric.Resolution {
	t.Helper()
	sender := c.members[1]
	earlier := len(sender.seen().resolved)

	frame := fabric.Outgoing{
		To:     to(2),
		Lane:   lane,
		Class:  fabric.ClassFIFO,
		Body:   make([]byte, probeBytes),
		Ticket: uint64(earlier + 1),
	}
	poll.Until(t, "the frame is accepted", func() bool { return sender.Send([]fabric.Outgoing{frame}) == nil })
	poll.Until(t, "the frame is resolved", func() bool { return len(sender.seen().resolved) > earlier })
	return sender.seen().resolved[earlier]
}

func TestOnlyBulkLaneLacksPriority(t *testing.T) {
	c := newMeteredCluster(t, false, testPriority, testPriority)
	c.members[1].awaitRoute(t, 2, FabricStream)

	if marked, unmarked := c.probe(t, fabric.LaneBulk); marked != 0 || unmarked != 1 {
		t.Errorf("a bulk frame was written %d times with the priority and %d times without, want 0 and 1", marked, unmarked)
	}
	if marked, unmarked := c.probe(t, fabric.LaneAppend); marked != 1 || unmarked != 0 {
		t.Errorf("an append was written %d times with the priority and %d times without, want 1 and 0", marked, unmarked)
	}

	poll.Until(t, "the last link is a working one on the bulk fabric", func() bool {
		state := c.members[1].Peers()[2]
		last := len(state.Fabrics) - 1
		return state.Fabrics[last] == FabricBulk && state.Links[last].Up
	})
}

// Linux would keep a connection that has just sent with the priority in the transmit queue of that priority.
func TestBulkFramesFollowNoDataWithPriority(t *testing.T) {
	c := newMeteredCluster(t, false, testPriority, testPriority)
	poll.Until(t, "a bulk frame travels without the priority", func() bool {
		_, unmarked := c.probe(t, fabric.LaneBulk)
		return unmarked > 0
	})

	if n := c.demoted.Load(); n >= probeBytes {
		t.Errorf("%d bytes without the priority followed data with it on the same connection", n)
	}
}

func TestBulkLaneUsesControlStreamIfPeerHasNoPriority(t *testing.T) {
	c := newMeteredCluster(t, false, testPriority, 0)
	c.members[1].awaitRoute(t, 2, FabricStream)

	if marked, unmarked := c.probe(t, fabric.LaneBulk); marked != 1 || unmarked != 0 {
		t.Errorf("a bulk frame was written %d times with the priority and %d times without, want 1 and 0", marked, unmarked)
	}
}

func TestBothLegsOfRelayConnectionCarryPriority(t *testing.T) {
	c := newMeteredCluster(t, true, testPriority, testPriority, testPriority)
	c.members[1].awaitRoute(t, 2, FabricRelay)

	for _, lane := range []fabric.Lane{fabric.LaneAppend, fabric.LaneBulk} {
		if marked, unmarked := c.probe(t, lane); marked != 2 || unmarked != 0 {
			t.Errorf("lane %v: a frame was written %d times with the priority and %d times without, want 2 and 0",
				lane, marked, unmarked)
		}
	}
}

func TestForbiddenPriorityPreventsStart(t *testing.T) {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // Capabilities are per thread, and this thread exits with the goroutine.
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			result <- err
			return
		}

		cfg := Config{Peers: map[fabric.MemberID]string{1: "http://127.0.0.1:0"}, Priority: 7}
		port, err := Open(Identity{ID: 1}, cfg, new(testMember))
		if err == nil {
			port.Close()
		}
		result <- err
	}()

	if err := <-result; err == nil || !strings.Contains(err.Error(), "CAP_NET_ADMIN") {
		t.Errorf("Open() = %v, want an error that names the remedy", err)
	}
}
