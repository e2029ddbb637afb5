package network

import (
	"bytes"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testlog"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A history is what a port has told its handler.
type history struct {
	frames   []fabric.Frame
	rows     []fabric.Row
	links    []fabric.LinkState // of member 2
	resolved []fabric.Resolution
	exits    []fabric.MemberID
}

// A testMember is a port with a handler that records its input.
type testMember struct {
	*Port
	mu      sync.Mutex
	history history
}

func (m *testMember) record(f func(*history)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(&m.history)
}

func (m *testMember) seen() (copied history) {
	m.record(func(h *history) { copied = *h })
	return copied
}

func (m *testMember) Deliver(_ fabric.MemberID, frames []fabric.Frame) {
	for _, f := range frames {
		f.Prefix = bytes.Clone(f.Prefix)
		f.Body = bytes.Clone(f.Body)
		m.record(func(h *history) { h.frames = append(h.frames, f) })
	}
}

func (m *testMember) Row(_ fabric.MemberID, row fabric.Row) {
	row.Sections = bytes.Clone(row.Sections)
	m.record(func(h *history) { h.rows = append(h.rows, row) })
}

func (m *testMember) Link(id fabric.MemberID, state fabric.LinkState) {
	if id == 2 {
		m.record(func(h *history) { h.links = append(h.links, state) })
	}
}

func (m *testMember) Resolve(settled []fabric.Resolution) {
	m.record(func(h *history) { h.resolved = append(h.resolved, settled...) })
}

func (m *testMember) Exited(id fabric.MemberID) {
	m.record(func(h *history) { h.exits = append(h.exits, id) })
}

func (*testMember) Gap(fabric.MemberID, fabric.Gap)    {}
func (*testMember) Unavailable(fabric.MemberID, error) {}

func (m *testMember) awaitRoute(t *testing.T, to fabric.MemberID, route string) {
	t.Helper()
	what := fmt.Sprintf("the route from %s to %s is %q", m.self.ID, to, route)
	poll.Until(t, what, func() bool { return m.Peers()[to].Route == route })
}

func openMember(t *testing.T, id fabric.MemberID, incarnation uint64, cfg Config) *testMember {
	t.Helper()
	cfg.Logger = testlog.Slog(t, slog.LevelWarn)

	m := new(testMember)
	port, err := Open(Identity{ID: id, Incarnation: incarnation}, cfg, m)
	if err != nil {
		t.Fatal(err)
	}

	m.Port = port
	t.Cleanup(func() { port.Close() })
	return m
}

// A testCluster has the members 1 to 3 in virtual time.
type testCluster struct {
	t       *testing.T
	sockets memnet.Network
	urls    map[fabric.MemberID]string
	members [4]*testMember
	starts  uint64
}

// runCluster calls f once the members of a new cluster are connected.
func runCluster(t *testing.T, f func(*testing.T, *testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		// The clock stops when the test ends, so let the goroutines that wait for a timeout exit first.
		t.Cleanup(func() { time.Sleep(time.Minute) })

		c := &testCluster{t: t, urls: map[fabric.MemberID]string{
			1: "http://127.0.0.1:1",
			2: "http://127.0.0.2:1",
			3: "http://127.0.0.3:1",
		}}
		for id := range c.urls {
			c.start(id)
		}
		time.Sleep(warmUp)

		defer c.sockets.Heal()
		f(t, c)
	})
}

func (c *testCluster) start(id fabric.MemberID) {
	c.starts++
	c.startAs(id, c.starts)
}

func (c *testCluster) startAs(id fabric.MemberID, incarnation uint64) {
	l, dial, err := c.sockets.Attach(c.urls[id])
	if err != nil {
		c.t.Fatal(err)
	}
	c.members[id] = openMember(c.t, id, incarnation, Config{Peers: c.urls, Listener: l, Dial: dial})
}

// cut cuts the link between the members 1 and 2.
func (c *testCluster) cut() { c.sockets.Cut(c.urls[1], c.urls[2]) }

func to(ids ...fabric.MemberID) []fabric.MemberID { return ids }

func testRow(version uint64, value string) fabric.Row {
	section := fabric.Section{ID: 100, Version: 1, Value: []byte(value)}
	return fabric.Row{Version: version, Sections: fabric.AppendSection(nil, section)}
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
