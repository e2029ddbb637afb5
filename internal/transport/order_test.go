package transport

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
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/status"
)

// deliveryLog records the ordered messages that one member has delivered, by view.
type deliveryLog struct {
	mu   sync.Mutex
	list map[uint64][]string
	all  []OrderedMessage
}

func (l *deliveryLog) add(m OrderedMessage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.list == nil {
		l.list = map[uint64][]string{}
	}
	l.list[m.View] = append(l.list[m.View], fmt.Sprintf("%v %d %v: %v to %x, term %d, index %d",
		m.From, m.Seq, m.Timestamp, m.Message.GetType(), m.Message.GetTo(), m.Message.GetTerm(), m.Message.GetIndex()))
	l.all = append(l.all, m)
}

func (l *deliveryLog) has(match func(*OrderedMessage) bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.all {
		if match(&l.all[i]) {
			return true
		}
	}
	return false
}

// in returns a copy of the messages delivered in a view.
func (l *deliveryLog) in(view uint64) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.list[view])
}

// startOrdered starts members with ordered delivery, and returns their delivery logs.
func startOrdered(t *testing.T, n int, tweak func(i int, c *Config), stock ...int) ([]*raftNode, []*deliveryLog) {
	lists := make([]*deliveryLog, n)
	rafts := startRaftsWith(t, n, ElectionsOn, func(i int, o *nodeOptions) {
		c := &o.config
		lists[i] = new(deliveryLog)
		c.Delivery, c.OnOrdered = DeliveryOrdered, lists[i].add
		if tweak != nil {
			tweak(i, c)
		}
	}, stock...)
	return rafts, lists
}

// inOneView waits until the given members have all installed the same membership view, containing
// exactly themselves, and returns the view's number.
func inOneView(t *testing.T, rafts []*raftNode) (number uint64) {
	t.Helper()
	var want []fabric.MemberID
	for _, r := range rafts {
		want = append(want, r.member())
	}
	var states []*status.Order
	t.Cleanup(func() {
		if t.Failed() {
			for i, s := range states {
				t.Logf("member %s: %+v", rafts[i].id, *s)
			}
		}
	})
	poll.Until(t, fmt.Sprintf("the view consists of %v", want), func() bool {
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

// All members that survive a leader crash deliver the same election messages in the same order.
func TestSurvivorsDeliverSameElectionMessages(t *testing.T) {
	virtual(t, func(t *testing.T) {
		rafts, lists := startOrdered(t, 3, nil)
		old := leaderOf(t, rafts)
		waitArbitrated(t, rafts)
		view := inOneView(t, rafts)
		term := old.status().GetTerm()
		old.kill()
		rest := others(rafts, old)
		leaderOf(t, rest)
		last := inOneView(t, rest)
		if last == view {
			t.Fatalf("the view is still %d after the leader crashed", view)
		}
		var survivors []*deliveryLog
		for i, r := range rafts {
			if r != old {
				survivors = append(survivors, lists[i])
			}
		}
		later := func(m *OrderedMessage) bool {
			return m.Message.GetType() == raftpb.MsgVoteResp && m.Message.GetTerm() > term
		}
		// The leader's crash also changes the group's membership (its view), and messages are delivered
		// unordered during that change.
		late := func() bool {
			return slices.ContainsFunc(rest, func(r *raftNode) bool { return r.dv.State().Order.NotSent["view-changes"] > 0 })
		}
		for _, l := range survivors {
			poll.Until(t, "a vote of the new term is delivered in order, or bypassed the order during the view change", func() bool {
				return l.has(later) || late()
			})
		}
		// Compare only views that have ended, because no more messages are delivered in them.
		for v := view; v < last; v++ {
			poll.Until(t, fmt.Sprintf("both members have delivered the same messages in view %d", v), func() bool {
				return slices.Equal(survivors[0].in(v), survivors[1].in(v))
			})
		}
	})
}

// Raft replicates and elects a new leader while all of its messages are delivered in one order.
func TestRaftRunsOnOrderedDelivery(t *testing.T) {
	virtual(t, func(t *testing.T) {
		rafts, lists := startOrdered(t, 3, nil)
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
			poll.Until(t, fmt.Sprintf("member %s has applied all proposals", r.id), func() bool {
				return r.applied.Load() >= before+proposals
			})
		}
		for i, r := range rafts {
			poll.Until(t, "appends are delivered in order", func() bool {
				return lists[i].has(func(m *OrderedMessage) bool { return m.Message.GetType() == raftpb.MsgApp && m.View == view })
			})
			if s := r.dv.State().Order; s.Sent == 0 || s.Delivered == 0 || s.Faults != 0 {
				t.Errorf("member %s: %+v", r.id, s)
			}
		}
		poll.Until(t, "all members have delivered the same messages", func() bool {
			shortest := lists[0].in(view)
			for _, l := range lists[1:] {
				if other := l.in(view); len(other) < len(shortest) {
					shortest = other
				}
			}
			for _, l := range lists {
				if !slices.Equal(l.in(view)[:len(shortest)], shortest) {
					t.Fatalf("delivery orders differ: %q and %q", l.in(view), shortest)
				}
			}
			return len(shortest) > proposals
		})
		leader.kill()
		rest := others(rafts, leader)
		leaderOf(t, rest)
		inOneView(t, rest)
	})
}

// No message is ordered while a voter runs stock rafthttp.
func TestUnmodifiedEtcdVoterSuspendsOrderedDelivery(t *testing.T) {
	virtual(t, func(t *testing.T) {
		rafts, _ := startOrdered(t, 3, nil, 2)
		leaderOf(t, rafts)
		for _, r := range rafts {
			if r.dv == nil {
				continue
			}
			poll.Until(t, "the state explains why ordering is suspended", func() bool {
				return r.dv.State().Order.SuspendedReason != ""
			})
			if s := r.dv.State().Order; s.Sent != 0 {
				t.Errorf("member %s: %+v", r.id, s)
			}
		}
	})
}

// If a member cannot start the group membership protocol, its State explains why.
func TestStateExplainsWhyNoMembershipViewCanForm(t *testing.T) {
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
		"no epoch":          {Config{Members: epoch(0), Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "a")}, "must set Members.Epoch"},
		"damaged":           {Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: damaged}, barrier.ErrState.Error()},
		"unreadable":        {Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: unreadable}, "make the file readable"},
		"missing directory": {Config{Members: epoch(1), Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "none", "view")}, "persist initial view state"},
	} {
		runVirtual(t, name, func(t *testing.T) {
			n := startNodes(t, nodeOptions{config: c.config})[0]
			if got := n.dv.State().Order.NoViewReason; !strings.Contains(got, c.want) {
				t.Errorf("reason = %q, want it to contain %q", got, c.want)
			}
			n.tr.Send([]*raftpb.Message{beatMsg(1, 2, 3)}) // The transport still works.
		})
	}
}

// A restarted member continues from the membership view that is stored in Config.ViewFile.
func TestMembershipViewSurvivesRestart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "view")
		start := func() *node {
			n := newNode(t, 1, nodeOptions{})
			n.start(t, nodeOptions{config: Config{Delivery: DeliveryOrdered, ViewFile: file, Members: func() Members {
				return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{2}, Epoch: 1}
			}}})
			return n
		}
		first := start()
		poll.Until(t, "the first view is installed", func() bool { return first.dv.State().Order.Member })
		view := first.dv.State().Order.View
		first.stop()
		second := start()
		defer second.stop()
		poll.Until(t, "a later view is installed", func() bool {
			s := second.dv.State().Order
			return s.Member && s.View > view
		})
	})
}

// A single-member cluster must create no files after startup. Scripts and tests often signal such
// an etcd and remove its directory immediately, which fails if a new file appears in it.
func TestSingleMemberClusterCreatesNoFilesAfterStartup(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		n := startNodes(t, nodeOptions{config: Config{
			Delivery: DeliveryOrdered, ViewFile: filepath.Join(dir, "view"), PeerPositionsFile: filepath.Join(dir, "peers"),
			Members:     func() Members { return Members{Voters: []fabric.MemberID{1}, Epoch: 1} },
			LogPosition: func() (term, lastTerm, lastIndex uint64) { return 2, 2, 139 },
		}})[0]
		poll.Until(t, "the state explains why there is no view", func() bool {
			return n.dv.State().Order.NoViewReason == errAlone.Error()
		})
		n.stop()
		if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
			t.Errorf("the directory contains %v (error: %v), want no files", files, err)
		}
	})
}

// A cluster that started with one member forms its first membership view when a second member is
// added.
func TestFirstMembershipViewFormsWhenSecondMemberIsAdded(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var members atomic.Pointer[Members]
		members.Store(&Members{Voters: []fabric.MemberID{1}, Epoch: 1})
		both := Members{Voters: []fabric.MemberID{1, 2}, Epoch: 2}
		nodes := startNodes(t,
			nodeOptions{config: Config{Delivery: DeliveryOrdered, ViewFile: filepath.Join(t.TempDir(), "view"), Members: func() Members { return *members.Load() }}},
			nodeOptions{config: Config{Delivery: DeliveryOrdered, ViewFile: filepath.Join(t.TempDir(), "view"), Members: func() Members { return both }}})
		poll.Until(t, "the first member reports that it is alone", func() bool {
			return nodes[0].dv.State().Order.NoViewReason == errAlone.Error()
		})
		members.Store(&both)
		for _, n := range nodes {
			poll.Until(t, "a view with two members is installed", func() bool {
				s := n.dv.State().Order
				return s.Member && len(s.Members) == 2 && s.NoViewReason == ""
			})
		}
	})
}

// status.Order.Exclusions increases only if a member is left out of a view after it belonged to the
// previous one.
func TestGroupExclusionIsCountedOnlyIfMemberBelongedToPreviousView(t *testing.T) {
	for _, c := range []struct {
		name  string
		views []barrier.Installed
		want  uint64
	}{
		{"learner", make([]barrier.Installed, 3), 0},
		{"joins late", []barrier.Installed{{}, {Member: true}, {Member: true, Stayed: true}}, 0},
		{"excluded", []barrier.Installed{{Member: true}, {}, {}, {Member: true}}, 1},
		{"excluded and informed only on rejoining", []barrier.Installed{{Member: true}, {Member: true}}, 1},
		{"excluded twice", []barrier.Installed{{Member: true}, {}, {Member: true}, {}}, 2},
	} {
		od := &orderer{notifier: &notifier{wake: newSignal()}}
		for i := range c.views {
			c.views[i].View = &barrier.View{Number: uint64(i + 1)}
			od.handle(&ordered.Event{View: &c.views[i]})
		}
		if left := od.record.left; left != c.want {
			t.Errorf("%s: counted %d exclusions, want %d", c.name, left, c.want)
		}
	}
}

// Ordered sends fail while the delivery queue is full, and succeed again once it has drained.
func TestFullDeliveryQueueRejectsOrderedSends(t *testing.T) {
	virtual(t, func(t *testing.T) {
		gate := make(chan struct{})
		n := startNodes(t, nodeOptions{config: Config{
			Delivery: DeliveryOrdered, ViewFile: filepath.Join(t.TempDir(), "view"), OnOrdered: func(OrderedMessage) { <-gate },
			Members: func() Members {
				return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{3}, Epoch: 1}
			},
		}})[0]
		release := sync.OnceFunc(func() { close(gate) })
		t.Cleanup(release) // runs before the node is stopped
		poll.Until(t, "the first view is installed", func() bool { return n.dv.State().Order.Member })
		send := func() (err error) {
			n.dv.driver.input(func(e *engine.Engine, now ordered.Instant) {
				err = e.SendAgreed(now, fabric.ClassAgreed, wire.AppendOrdered(nil, beatMsg(1, 2, 3), wire.ProposalHeader{}))
				e.Advance(now)
			})
			return err
		}
		for sent := 0; send() == nil; sent++ {
			if sent > 4*maxOrderedQueue {
				t.Fatalf("%d sends succeeded although the delivery queue is blocked", sent)
			}
		}
		if !n.dv.orderer.queue.isFull() {
			t.Error("a send failed although the queue is not full")
		}
		release()
		poll.Until(t, "a send succeeds again", func() bool {
			return send() == nil
		})
	})
}

// View numbers and sequence numbers are reused when the group membership protocol restarts, so
// OrderedMessage.Origin must distinguish the messages from before and after.
func TestOrderedMessagesStayDistinctWhenViewNumbersRestart(t *testing.T) {
	var got []OrderedMessage
	tr := &Transport{ID: 1, Config: Config{OnOrdered: func(m OrderedMessage) {
		m.Message = nil
		got = append(got, m)
	}}}
	tr.assemble()
	od := &tr.orderer
	body := wire.AppendOrdered(nil, beatMsg(1, 2, 3), wire.ProposalHeader{})
	for _, origin := range []uint64{1, 7} {
		od.handle(&ordered.Event{View: &barrier.Installed{View: &barrier.View{Origin: origin, Number: 1}, Member: true}})
		od.handle(&ordered.Event{From: barrier.Instance{Member: 1}, Seq: 1, Body: body})
		it, _, _ := od.queue.next()
		if err := od.deliver(new(wire.Decoder), &it); err != nil {
			t.Fatal(err)
		}
	}
	if len(got) != 2 || got[0] == got[1] {
		t.Errorf("delivered %+v, want two distinct messages", got)
	}
}

func TestParseDelivery(t *testing.T) {
	for _, d := range []Delivery{DeliveryDirect, DeliveryOrdered} {
		if got, err := ParseDelivery(d.String()); err != nil || got != d {
			t.Errorf("%v: %v, %v", d, got, err)
		}
	}
	if _, err := ParseDelivery("fifo"); err == nil {
		t.Error("ParseDelivery(fifo) returned no error")
	}
}

// Members that replaced other members one at a time start from different configurations, but must
// still reach a common view.
func TestReplacementMembersAgreeOnGroupMembership(t *testing.T) {
	virtual(t, func(t *testing.T) {
		now := Members{Voters: []fabric.MemberID{1, 2, 3}, Epoch: 15}
		first := [][]fabric.MemberID{{1, 12, 13}, {1, 2, 13}, {1, 2, 3}}
		w := startProxied(t, 3, func(i int, o *nodeOptions) {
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
			poll.Until(t, "a view with all three members is installed", func() bool {
				o := n.dv.State().Order
				return o.Member && len(o.Members) == 3
			})
		}
	})
}

// The last remaining member forms a membership group (a view) on its own after all others have been
// stopped and removed.
func TestLastRemainingMemberFormsMembershipViewAlone(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var alone atomic.Bool
		w := startProxied(t, 3, func(_ int, o *nodeOptions) {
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
			poll.Until(t, fmt.Sprintf("a view with %d members is installed", members), func() bool {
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
	})
}

func TestVoterWithoutOrderedDeliverySuspendsItForTheCluster(t *testing.T) {
	virtual(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "view")
		rafts, _ := startOrdered(t, 3, func(i int, c *Config) {
			if i == 2 {
				c.Delivery, c.ViewFile = DeliveryDirect, file
			}
		})
		leaderOf(t, rafts)
		inOneView(t, rafts[:2])
		for _, r := range rafts[:2] {
			poll.Until(t, "the member names the direct voter", func() bool {
				return strings.Contains(r.dv.State().Order.SuspendedReason, "voter 3")
			})
		}
		if _, err := os.Stat(file); !os.IsNotExist(err) {
			t.Errorf("Stat(view file of the direct member) returned %v, want a missing file", err)
		}
	})
}

func TestOrderedDeliveryRequiresMembersAndViewFile(t *testing.T) {
	for _, c := range []Config{{ViewFile: "view"}, {Members: func() (m Members) { return m }}} {
		if c.Delivery = DeliveryOrdered; c.Validate() == nil {
			t.Errorf("Validate() accepted %+v", c)
		}
	}
}
