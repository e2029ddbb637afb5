package raftdv

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// story is what one member was told in the agreed order, by view.
type story struct {
	mu   sync.Mutex
	list map[uint64][]string
	all  []OrderedMessage
}

func (l *story) add(m OrderedMessage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.list == nil {
		l.list = map[uint64][]string{}
	}
	l.list[m.View] = append(l.list[m.View], fmt.Sprintf("%v %d %v: %v to %x, term %d, index %d",
		m.From, m.Seq, m.Timestamp, m.Message.GetType(), m.Message.GetTo(), m.Message.GetTerm(), m.Message.GetIndex()))
	l.all = append(l.all, m)
}

func (l *story) has(match func(*OrderedMessage) bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.all {
		if match(&l.all[i]) {
			return true
		}
	}
	return false
}

// in is a copy of what was told in a view.
func (l *story) in(view uint64) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.list[view])
}

// startTold starts members that write down what they are told.
func startTold(t *testing.T, n int, tweak func(i int, c *Config), stock ...int) ([]*raftNode, []*story) {
	lists := make([]*story, n)
	rafts := startRaftsWith(t, n, ElectionsOn, func(i int, c *Config) {
		lists[i] = new(story)
		c.Delivery, c.OnOrdered = DeliveryOrdered, lists[i].add
		if tweak != nil {
			tweak(i, c)
		}
	}, stock...)
	return rafts, lists
}

// inOneView waits until all of them are members of a view of just them.
func inOneView(t *testing.T, rafts []*raftNode) (number uint64) {
	t.Helper()
	var want []string
	for _, r := range rafts {
		want = append(want, r.id.String())
	}
	var states []*OrderState
	t.Cleanup(func() {
		if t.Failed() {
			for i, s := range states {
				t.Logf("member %s: %+v", rafts[i].id, *s)
			}
		}
	})
	eventually(t, fmt.Sprintf("a view of %v", want), func() bool {
		states = nil
		for _, r := range rafts {
			states = append(states, r.dv.State().Order)
		}
		for _, s := range states {
			if !s.Member || s.Changing || !slices.Equal(s.Members, want) || s.View != states[0].View {
				return false
			}
		}
		return true
	})
	return states[0].View
}

// TestElectionIsTold: whoever survives a leader is told the same story of the election
// after it.
func TestElectionIsTold(t *testing.T) {
	rafts, lists := startTold(t, 3, nil)
	old := leaderOf(t, rafts)
	waitArbitrated(t, rafts)
	view := inOneView(t, rafts)
	term := old.status().GetTerm()
	old.kill()
	rest := others(rafts, old)
	leaderOf(t, rest)
	last := inOneView(t, rest)
	if last == view {
		t.Fatalf("still view %d", view)
	}
	var survivors []*story
	for i, r := range rafts {
		if r != old {
			survivors = append(survivors, lists[i])
		}
	}
	later := func(m *OrderedMessage) bool {
		return m.Message.GetType() == raftpb.MsgVoteResp && m.Message.GetTerm() > term
	}
	// The leader's death also changes the view, and messages bypass the order during that change.
	late := func() bool {
		return slices.ContainsFunc(rest, func(r *raftNode) bool { return r.dv.State().Order.NotSent["view-changes"] > 0 })
	}
	for _, l := range survivors {
		eventually(t, "a vote of the new term is told, or was not sent as the view changed", func() bool { return l.has(later) || late() })
	}
	for v := view; v < last; v++ { // what was told in it is final, once it is handed over
		eventually(t, fmt.Sprintf("both were told the same in view %d", v), func() bool {
			return slices.Equal(survivors[0].in(v), survivors[1].in(v))
		})
	}
}

// TestAgreedDelivery: all of raft's traffic in one order, and raft lives on it.
func TestAgreedDelivery(t *testing.T) {
	rafts, lists := startTold(t, 3, nil)
	leader := leaderOf(t, rafts)
	view := inOneView(t, rafts)
	const proposals = 50
	before := leader.applied.Load()
	for i := range proposals {
		if err := leader.raft.Propose(t.Context(), fmt.Appendf(nil, "%d", i)); err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range rafts {
		eventually(t, fmt.Sprintf("member %s has applied all", r.id), func() bool { return r.applied.Load() >= before+proposals })
	}
	for i, r := range rafts {
		eventually(t, "messages come in the agreed order", func() bool {
			return lists[i].has(func(m *OrderedMessage) bool { return m.Message.GetType() == raftpb.MsgApp && m.View == view })
		})
		if s := r.dv.State().Order; s.Sent == 0 || s.Delivered == 0 || s.Faults != 0 {
			t.Errorf("member %s: %+v", r.id, s)
		}
	}
	eventually(t, "all were told the same", func() bool {
		shortest := lists[0].in(view)
		for _, l := range lists[1:] {
			if other := l.in(view); len(other) < len(shortest) {
				shortest = other
			}
		}
		for _, l := range lists {
			if !slices.Equal(l.in(view)[:len(shortest)], shortest) {
				t.Fatalf("%q, and %q", l.in(view), shortest)
			}
		}
		return len(shortest) > proposals
	})
	leader.kill()
	rest := others(rafts, leader)
	leaderOf(t, rest)
	inOneView(t, rest)
}

// TestNoOrderWithStock: while a voter has another transport nothing is ordered.
func TestNoOrderWithStock(t *testing.T) {
	rafts, _ := startTold(t, 3, nil, 2)
	leaderOf(t, rafts)
	for _, r := range rafts {
		if r.dv == nil {
			continue
		}
		eventually(t, "it says why", func() bool { return r.dv.State().Order.Mixed != "" })
		if s := r.dv.State().Order; s.Sent != 0 {
			t.Errorf("member %s: %+v", r.id, s)
		}
	}
}

// TestNoViews: what views need, and what is said where it is missing.
func TestNoViews(t *testing.T) {
	dir := t.TempDir()
	damaged, unreadable := filepath.Join(dir, "damaged"), filepath.Join(dir, "folder")
	if err := os.WriteFile(damaged, []byte("no votes"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(unreadable, 0o700); err != nil {
		t.Fatal(err)
	}
	epoch := func(n uint64) func() Members {
		return func() Members { return Members{Voters: []fabric.MemberID{1, 2}, Epoch: n} }
	}
	for name, c := range map[string]struct {
		config Config
		want   string
	}{
		"no epoch":   {Config{Members: epoch(0), Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "a")}, "must set Members.Epoch"},
		"damaged":    {Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: damaged}, barrier.ErrState.Error()},
		"unreadable": {Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: unreadable}, "make the file readable"},
		"no folder":  {Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "none", "view")}, "persist initial view state"},
	} {
		t.Run(name, func(t *testing.T) {
			n := startNodes(t, nodeOptions{config: c.config})[0]
			if got := n.dv.State().Order.Why; !strings.Contains(got, c.want) {
				t.Errorf("says %q, want %q", got, c.want)
			}
			n.tr.Send([]*raftpb.Message{beatMsg(1, 2, 3)}) // and goes on
		})
	}
}

// TestViewFileIsKept: a member that comes back remembers the view.
func TestViewFileIsKept(t *testing.T) {
	file := filepath.Join(t.TempDir(), "view")
	start := func() *node {
		n := newNode(t, 1, nodeOptions{})
		n.start(t, nodeOptions{config: Config{Delivery: DeliveryOrdered, ViewFile: file, Members: func() Members {
			return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{2}, Epoch: 1}
		}}})
		return n
	}
	first := start()
	eventually(t, "a view of one", func() bool { return first.dv.State().Order.Member })
	view := first.dv.State().Order.View
	first.stop()
	second := start()
	defer second.stop()
	eventually(t, "a later view of one", func() bool {
		s := second.dv.State().Order
		return s.Member && s.View > view
	})
}

// TestAlone: the only member of a cluster makes no file once it runs. Scripts and tests signal such an etcd and remove its folder
// at once, which fails if a file appears in it.
func TestAlone(t *testing.T) {
	dir := t.TempDir()
	n := startNodes(t, nodeOptions{config: Config{
		Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "view"), PeerPositionsFile: filepath.Join(dir, "peers"),
		Members:     func() Members { return Members{Voters: []fabric.MemberID{1}, Epoch: 1} },
		LogPosition: func() (term, lastTerm, lastIndex uint64) { return 2, 2, 139 },
	}})[0]
	eventually(t, "it says why it is in no view", func() bool { return n.dv.State().Order.Why == errAlone.Error() })
	n.stop()
	if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
		t.Errorf("it left %v, %v", files, err)
	}
}

// TestViewsBeginWithTheSecondMember: a cluster that began with one member has views when it has grown.
func TestViewsBeginWithTheSecondMember(t *testing.T) {
	var members atomic.Pointer[Members]
	members.Store(&Members{Voters: []fabric.MemberID{1}, Epoch: 1})
	both := Members{Voters: []fabric.MemberID{1, 2}, Epoch: 2}
	nodes := startNodes(t,
		nodeOptions{config: Config{Delivery: DeliveryOrdered, ViewFile: filepath.Join(t.TempDir(), "view"), Members: func() Members { return *members.Load() }}},
		nodeOptions{config: Config{Delivery: DeliveryOrdered, ViewFile: filepath.Join(t.TempDir(), "view"), Members: func() Members { return both }}})
	eventually(t, "the first one is alone", func() bool { return nodes[0].dv.State().Order.Why == errAlone.Error() })
	members.Store(&both)
	for _, n := range nodes {
		eventually(t, "a view of two", func() bool {
			s := n.dv.State().Order
			return s.Member && len(s.Members) == 2 && s.Why == ""
		})
	}
}

// TestLeft: only who was in a view can be left out of the next one.
func TestLeft(t *testing.T) {
	for _, c := range []struct {
		name  string
		views []barrier.Installed
		want  uint64
	}{
		{"a learner", make([]barrier.Installed, 3), 0},
		{"comes late", []barrier.Installed{{}, {Member: true}, {Member: true, Stayed: true}}, 0},
		{"left out", []barrier.Installed{{Member: true}, {}, {}, {Member: true}}, 1},
		{"left out, and told when it is back", []barrier.Installed{{Member: true}, {Member: true}}, 1},
		{"left out twice", []barrier.Installed{{Member: true}, {}, {Member: true}, {}}, 2},
	} {
		od := &orderer{notifier: &notifier{wake: newSignal()}}
		for i := range c.views {
			c.views[i].View = &barrier.View{Number: uint64(i + 1)}
			od.handle(&ordered.Event{View: &c.views[i]})
		}
		if left := od.record.left; left != c.want {
			t.Errorf("%s: left out %d times, want %d", c.name, left, c.want)
		}
	}
}

// TestFullQueue: while what was delivered is not handed over, nothing is sent; then it
// is, also when who found the queue full comes late to say so.
func TestFullQueue(t *testing.T) {
	gate := make(chan struct{})
	n := startNodes(t, nodeOptions{config: Config{
		Delivery: DeliveryOrdered, ViewFile: filepath.Join(t.TempDir(), "view"), OnOrdered: func(OrderedMessage) { <-gate },
		Members: func() Members {
			return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{3}, Epoch: 1}
		},
	}})[0]
	release := sync.OnceFunc(func() { close(gate) })
	t.Cleanup(release) // before the node is stopped
	eventually(t, "a view of one", func() bool { return n.dv.State().Order.Member })
	send := func() (err error) {
		n.dv.driver.input(func(e *engine.Engine, now ordered.Instant) {
			err = e.SendAgreed(now, fabric.ClassAgreed, wire.AppendAgreed(nil, beatMsg(1, 2, 3), wire.ProposalHeader{}))
			e.Advance(now)
		})
		return err
	}
	for sent := 0; send() == nil; sent++ {
		if sent > 4*maxAgreedQueue {
			t.Fatalf("%d are sent, and none is handed over", sent)
		}
	}
	if !n.dv.orderer.queue.isFull() {
		t.Error("no more are sent, and the queue is not full")
	}
	release()
	eventually(t, "there is room again", func() bool {
		return send() == nil
	})
}

// TestViewsOfTwoOrigins: where views have begun anew their numbers come again, and so do those
// of the messages. It is told all the same which view a message belongs to.
func TestViewsOfTwoOrigins(t *testing.T) {
	var got []OrderedMessage
	tr := &Transport{ID: 1, Config: Config{OnOrdered: func(m OrderedMessage) {
		m.Message = nil
		got = append(got, m)
	}}}
	tr.assemble()
	od := &tr.orderer
	body := wire.AppendAgreed(nil, beatMsg(1, 2, 3), wire.ProposalHeader{})
	for _, origin := range []uint64{1, 7} {
		od.handle(&ordered.Event{View: &barrier.Installed{View: &barrier.View{Origin: origin, Number: 1}, Member: true}})
		od.handle(&ordered.Event{From: barrier.Instance{Member: 1}, Seq: 1, Body: body})
		it, _, _ := od.queue.next()
		if err := od.deliver(new(wire.Decoder), &it); err != nil {
			t.Fatal(err)
		}
	}
	if len(got) != 2 || got[0] == got[1] {
		t.Errorf("told %+v", got)
	}
}

func TestParseDelivery(t *testing.T) {
	for _, d := range []Delivery{DeliveryDirect, DeliveryOrdered} {
		if got, err := ParseDelivery(d.String()); err != nil || got != d {
			t.Errorf("%v: %v, %v", d, got, err)
		}
	}
	if _, err := ParseDelivery("fifo"); err == nil {
		t.Error("fifo is taken")
	}
}

// TestViewOfReplacedMembers: members that came one after the other, in place of others,
// began with other configurations, and get into one view.
func TestViewOfReplacedMembers(t *testing.T) {
	now := Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 15}
	first := [][]fabric.MemberID{{1, 12, 13}, {1, 2, 13}, {1, 2, 3}}
	w := startPatchy(t, 3, func(i int, o *nodeOptions) {
		o.config.Delivery, o.config.ViewFile = DeliveryOrdered, filepath.Join(t.TempDir(), "view")
		var asked atomic.Bool
		o.config.Members = func() Members {
			if !asked.Swap(true) {
				return Members{Voters: first[i], Epoch: uint64(6 + i)}
			}
			return now
		}
	})
	for _, n := range w.nodes {
		eventually(t, "a view", func() bool { o := n.dv.State().Order; return o.Member && len(o.Members) == 3 })
	}
}

// TestViewAfterShrinking: a member whose group was removed, and has stopped, has a view
// alone.
func TestViewAfterShrinking(t *testing.T) {
	var alone atomic.Bool
	w := startPatchy(t, 3, func(_ int, o *nodeOptions) {
		o.config.Delivery, o.config.ViewFile = DeliveryOrdered, filepath.Join(t.TempDir(), "view")
		before := o.config.Members
		o.config.Members = func() Members {
			if alone.Load() {
				return Members{Voters: []fabric.MemberID{1}, Epoch: 9}
			}
			return before()
		}
	})
	view := func(members int) {
		t.Helper()
		eventually(t, fmt.Sprintf("a view of %d", members), func() bool {
			o := w.nodes[0].dv.State().Order
			return o.Member && len(o.Members) == members
		})
	}
	view(3)
	for _, n := range w.nodes[1:] {
		n.stop()
		w.nodes[0].tr.RemovePeer(n.id)
	}
	alone.Store(true)
	view(1)
}

func TestDirectVoterRunsNoViewsAndSuspendsOrdering(t *testing.T) {
	file := filepath.Join(t.TempDir(), "view")
	rafts, _ := startTold(t, 3, func(i int, c *Config) {
		if i == 2 {
			c.Delivery, c.ViewFile = DeliveryDirect, file
		}
	})
	leaderOf(t, rafts)
	inOneView(t, rafts[:2])
	for _, r := range rafts[:2] {
		eventually(t, "the member names the direct voter", func() bool { return strings.Contains(r.dv.State().Order.Mixed, "voter 3") })
	}
	if _, err := os.Stat(file); !os.IsNotExist(err) {
		t.Errorf("Stat(view file of the direct member) returned %v, want a missing file", err)
	}
}

func TestOrderedDeliveryRequiresMembersAndViewFile(t *testing.T) {
	for _, c := range []Config{{ViewFile: "view"}, {Members: func() (m Members) { return m }}} {
		if c.Delivery = DeliveryOrdered; c.Validate() == nil {
			t.Errorf("Validate() accepted %+v", c)
		}
	}
}
