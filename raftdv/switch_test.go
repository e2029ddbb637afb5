package raftdv_test

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/status"
)

// founders lists the members that every switchCluster has from its start.
var founders = []uint64{1, 2, 3}

// A switchCluster runs the program of switch_program_test.go. Besides its founders, it has at most one guest.
type switchCluster struct {
	switchSetup
	t       *testing.T
	random  *rand.Rand // owned by the test's goroutine
	network memnet.Network
	attach  func(url string) (net.Listener, memnet.DialFunc, error)
	hosts   string // the first two numbers of all IP addresses

	history     history
	lastRequest atomic.Uint64
	carried     atomic.Int64 // messages that the program's transport has delivered

	changes uint64 // the ID of the last configuration change
	guest   uint64 // or 0

	mu        sync.Mutex          // guards processes
	processes map[uint64]*process // the running ones
}

// A switchSetup is a variant of the program.
type switchSetup struct {
	cfg        raftdv.Config
	singleLoop bool // the Ready loop calls Step
	realTime   bool // the machine may be too busy for a leader to stay

	log io.Writer // receives the Nodes' warnings, if it is not nil
}

var switchSetups = map[string]switchSetup{
	"default": {cfg: raftdv.Config{Fallback: true}},
	"single loop and all features": {
		cfg:        raftdv.Config{Fallback: true, QuorumReads: true, EarlyCommit: true, Audit: true, OrderedDelivery: true},
		singleLoop: true,
	},
}

func newSwitchCluster(t *testing.T, setup switchSetup) *switchCluster {
	c := &switchCluster{
		switchSetup: setup,
		t:           t,
		random:      rand.New(rand.NewPCG(rand.Uint64(), 0)),
		hosts:       "10.0",
		processes:   map[uint64]*process{},
	}
	c.attach = c.network.Attach
	c.network.SetDelay(200 * time.Microsecond)
	return c
}

// found starts the founders, and waits until one of them leads.
func (c *switchCluster) found(k kind) *switchCluster {
	var peers []raft.Peer
	for _, id := range founders {
		peers = append(peers, raft.Peer{ID: id})
	}
	for _, id := range founders {
		c.start(c.newMachine(id), k, peers...)
	}

	c.leader()
	return c
}

func (c *switchCluster) close() {
	for _, p := range c.running() {
		c.kill(p)
	}
	c.network.Close()
}

func (c *switchCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// addrOf and urlOf name different hosts, so that a test can cut the Nodes' network alone.
func (c *switchCluster) addrOf(id uint64) string { return fmt.Sprintf("%s.1.%d:7000", c.hosts, id) }

func (c *switchCluster) urlOf(id uint64) string {
	return fmt.Sprintf("http://%s.2.%d:7000", c.hosts, id)
}

// urlsFor returns the URLs with which m starts a Node. It does not know those of other guests.
func (c *switchCluster) urlsFor(m *machine) map[fabric.MemberID]string {
	urls := map[fabric.MemberID]string{fabric.MemberID(m.id): m.url}
	for _, id := range founders {
		urls[fabric.MemberID(id)] = c.urlOf(id)
	}
	return urls
}

func (c *switchCluster) newMachine(id uint64) *machine {
	return &machine{id: id, addr: c.addrOf(id), url: c.urlOf(id), dir: c.t.TempDir(), storage: raft.NewMemoryStorage()}
}

func (c *switchCluster) start(m *machine, k kind, peers ...raft.Peer) *process {
	p := startProcess(c, m, k, peers)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.processes[m.id] = p
	return p
}

func (c *switchCluster) kill(p *process) {
	c.mu.Lock()
	delete(c.processes, p.id)
	c.mu.Unlock()

	if node, ok := p.node.(*raftdv.Node); ok {
		c.checkNoAlarm(node)
	}
	p.kill()
}

// checkNoAlarm fails the test if node has accused a member, because all are honest and keep their logs.
func (c *switchCluster) checkNoAlarm(node *raftdv.Node) {
	s := node.State()
	if len(s.Rollbacks) > 0 {
		c.t.Errorf("member %v reports the rollbacks %+v", s.Member, s.Rollbacks)
	}
	if s.Audit != nil && len(s.Audit.Reports) > 0 {
		c.t.Errorf("member %v reports the findings %+v", s.Member, s.Audit.Reports)
	}
}

func (c *switchCluster) running() []*process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.processes))
}

func (c *switchCluster) member(id uint64) *process {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.processes[id]
}

// anyOf returns a random member of kind k.
func (c *switchCluster) anyOf(k kind) *process {
	ofKind := slices.DeleteFunc(c.running(), func(p *process) bool { return p.kind != k })
	return ofKind[c.random.IntN(len(ofKind))]
}

// leader waits until all running members follow one of them, and returns that one.
func (c *switchCluster) leader() (leader *process) {
	c.t.Helper()
	poll.Until(c.t, "the members agree on a leader", func() bool {
		running := c.running()
		leader = c.member(running[0].node.Status().Lead)
		followsAnother := func(p *process) bool { return p.node.Status().Lead != leader.id }
		return leader != nil && !slices.ContainsFunc(running, followsAnother)
	})
	return leader
}

// makeLeader transfers the leadership to p.
func (c *switchCluster) makeLeader(p *process) {
	c.t.Helper()
	poll.Until(c.t, fmt.Sprintf("member %d leads", p.id), func() bool {
		leader := c.leader()
		if leader != p {
			leader.node.TransferLeadership(leader.ctx, leader.id, p.id)
		}
		return leader == p
	})
}

// runClients writes and reads through random members until stop is called.
func (c *switchCluster) runClients() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	for client := range 4 {
		wg.Go(func() {
			for ctx.Err() == nil {
				running := c.running()
				c.call(running[rand.IntN(len(running))], client%2 == 0, 2*time.Second)
				time.Sleep(rand.N(80 * time.Millisecond))
			}
		})
	}

	return func() {
		cancel()
		wg.Wait()
	}
}

// call writes or reads through p, checks the result, and reports whether there was one.
func (c *switchCluster) call(p *process, write bool, timeout time.Duration) bool {
	submit := p.node.ReadIndex
	var increment uint64
	if write {
		submit = p.node.Propose
		increment = 1
	}

	end := c.history.begin(increment)
	count, err := p.request(submit, timeout)
	if err != nil {
		return false
	}
	p.report(end(count))
	return true
}

// awaitService waits until a write and a read have succeeded through every member.
func (c *switchCluster) awaitService() {
	c.t.Helper()
	for _, p := range c.running() {
		who := fmt.Sprintf("member %d with %s", p.id, p.kind)
		poll.Until(c.t, who+" serves a write", func() bool { return c.call(p, true, time.Second) })
		poll.Until(c.t, who+" serves a read", func() bool { return c.call(p, false, time.Second) })
	}
}

// keepsLeader calls f, and fails the test if that causes an election.
func (c *switchCluster) keepsLeader(f func()) {
	c.t.Helper()
	leader := c.leader()
	if leader.isDeposedDuring(f) && !c.realTime {
		c.t.Errorf("member %d with %s was deposed, although it was healthy", leader.id, leader.kind)
	}
}

func (p *process) isDeposedDuring(f func()) bool {
	term := p.node.Status().GetTerm()
	f()

	now := p.node.Status()
	return now.GetTerm() != term || now.Lead != p.id
}

func TestSwitchCheckerFindsDeposedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSwitchCluster(t, switchSetup{})
		defer c.close()

		leader := c.found(plainRaft).leader()
		transferAndBack := func() {
			c.makeLeader(c.member(leader.id%3 + 1))
			c.makeLeader(leader)
		}
		if !leader.isDeposedDuring(transferAndBack) {
			t.Error("the checker has missed two elections")
		}
	})
}

// restartAs replaces the process of a member with one of kind k.
func (c *switchCluster) restartAs(id uint64, k kind) {
	p := c.member(id)
	c.kill(p)
	time.Sleep(time.Duration(c.random.IntN(3)) * programTick)
	c.start(p.machine, k)
}

// sendSnapshotTo stops p until the leader's log lacks the entries that p needs.
func (c *switchCluster) sendSnapshotTo(p *process) {
	c.kill(p)
	c.outrun(p.machine)

	p = c.start(p.machine, p.kind)
	poll.Until(c.t, fmt.Sprintf("member %d with %s has received a snapshot", p.id, p.kind), func() bool {
		_, snapshots := p.progress()
		return snapshots > 0
	})
}

// outrun writes until all running members have compacted their logs well beyond the end of m's.
func (c *switchCluster) outrun(m *machine) {
	last, _ := m.storage.LastIndex()
	for _, p := range c.running() {
		poll.Until(c.t, "the log is compacted", func() bool {
			c.call(p, true, time.Second)
			first, _ := p.storage.FirstIndex()
			return first > last+keptEntries
		})
	}
}

// changeMembers removes the guest, or adds one of a random kind if there is none.
func (c *switchCluster) changeMembers() {
	if c.guest != 0 {
		c.commitChange(raftpb.ConfChangeRemoveNode, nil)
		c.kill(c.member(c.guest))
		c.guest = 0
		return
	}

	// Without the URL, the Nodes reach the guest through the program, unless it is a Node and dials them.
	c.guest = uint64(len(founders)) + 1 + c.changes/2
	context := []byte("not a URL")
	if c.changes%4 == 2 {
		context = []byte(c.urlOf(c.guest))
	}
	c.commitChange(raftpb.ConfChangeAddNode, context)

	kinds := []kind{plainRaft, withNode}
	c.start(c.newMachine(c.guest), kinds[c.random.IntN(len(kinds))])
}

// commitChange proposes a change of the guest through random founders, until the running ones have applied it.
func (c *switchCluster) commitChange(typ raftpb.ConfChangeType, context []byte) {
	c.changes++
	cc := &raftpb.ConfChange{Id: new(c.changes), Type: &typ, NodeId: new(c.guest), Context: context}
	running := slices.DeleteFunc(c.running(), func(p *process) bool { return p.id == c.guest })
	lags := func(p *process) bool {
		state, _ := p.progress()
		return state.Changes < c.changes
	}

	poll.Until(c.t, fmt.Sprintf("%v is applied", cc), func() bool {
		p := running[c.random.IntN(len(running))]
		c.must(p.node.ProposeConfChange(p.ctx, cc))
		return poll.Within(time.Second, func() bool { return !slices.ContainsFunc(running, lags) })
	})
}

// disturb puts a mixed cluster through a snapshot, a change of members and the death of a leader of kind k.
func (c *switchCluster) disturb(k kind) {
	leader := c.anyOf(k)
	c.makeLeader(leader)
	c.keepsLeader(func() {
		c.awaitService()
		c.sendSnapshotTo(c.anyOf(k.other()))
		time.Sleep(5 * programTick)
	})

	c.kill(leader)
	c.leader()
	c.awaitService()
	c.start(leader.machine, k)
	c.awaitService()

	c.makeLeader(c.anyOf(k))
	c.changeMembers()
	c.awaitService()
}

// switchTo restarts the founders one at a time, in a random order, and disturbs each mixed state.
func (c *switchCluster) switchTo(k kind) {
	for n, i := range c.random.Perm(len(founders)) {
		c.restartAs(founders[i], k)
		if n < len(founders)-1 {
			c.disturb(k)
			c.disturb(k.other())
		}
		c.awaitService()
	}
}

// startOrder makes the configuration changes for which ordered delivery waits, and waits until it is in effect.
func (c *switchCluster) startOrder() {
	c.changeMembers()
	c.changeMembers()

	for _, p := range c.running() {
		poll.NoError(c.t, "all members deliver in order", func() error {
			order := p.node.(*raftdv.Node).State().Order
			if len(order.Members) != len(founders) || !order.Member || order.DeliveredInView == 0 {
				return fmt.Errorf("member %d reports %+v", p.id, order)
			}
			return nil
		})
	}
}

// switchBackAndForth runs rounds that each begin and end with plain raft. The members keep their directories.
func (c *switchCluster) switchBackAndForth(rounds int) {
	defer c.close()
	c.found(plainRaft)
	stop := c.runClients()
	defer stop()

	for range rounds {
		c.switchTo(withNode)
		if c.cfg.OrderedDelivery && c.guest == 0 {
			c.startOrder()
		}
		c.switchTo(plainRaft)
		c.changeMembers() // No Node sees this change, and the next round has guests at other times.
	}
	c.t.Logf("%d writes, %d changes of members", c.history.seen(), c.changes)
}

func testSwitch(t *testing.T, rounds int) {
	for name, setup := range switchSetups {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newSwitchCluster(t, setup).switchBackAndForth(rounds) })
		})
	}
}

func TestClusterSwitchesToNodeAndBackUnderLoad(t *testing.T) { testSwitch(t, 1) }

// failover returns how long a write through a follower takes if the leader fails just before it.
func (c *switchCluster) failover(silent bool) time.Duration {
	c.makeLeader(c.member(1))
	time.Sleep(5 * time.Second) // The members are more patient after their start.
	c.awaitService()

	start := time.Now()
	if silent {
		c.network.Isolate(c.urlOf(1), "http://"+c.addrOf(1))
	} else {
		c.kill(c.member(1))
	}
	poll.Until(c.t, "a write succeeds", func() bool { return c.call(c.member(2), true, time.Second) })
	return time.Since(start)
}

func TestFailoverIsFastOnceAllHaveSwitched(t *testing.T) {
	// measure founds a cluster of kind k, and switches the given members to Node.
	measure := func(cfg raftdv.Config, silent bool, k kind, switched ...uint64) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			c := newSwitchCluster(t, switchSetup{cfg: cfg})
			defer c.close()

			c.found(k)
			for _, id := range switched {
				c.restartAs(id, withNode)
				c.awaitService()
			}
			took = c.failover(silent)
		})
		return took
	}

	for _, silent := range []bool{false, true} {
		without := measure(raftdv.Config{}, silent, withNode)
		switched := measure(raftdv.Config{Fallback: true}, silent, plainRaft, 1, 2, 3)
		mixed := measure(raftdv.Config{Fallback: true}, silent, plainRaft, 1, 2)
		t.Logf("silent %v: %v without Fallback, %v with it, %v with a plain voter", silent, without, switched, mixed)

		// The time varies with the phase of the heartbeats.
		limit := without + raftdv.MinSuspectAfter/2
		if switched > limit {
			t.Errorf("silent %v: failover takes %v with Fallback, want at most %v", silent, switched, limit)
		}
		if mixed <= limit {
			t.Errorf("silent %v: failover takes only %v although a voter is plain", silent, mixed)
		}
	}
}

// awaitRoutes waits until member 1 has the given routes to the members 2 and 3, and the given election mode.
func (c *switchCluster) awaitRoutes(routes []string, mode string) {
	c.t.Helper()
	poll.NoError(c.t, "member 1 has the expected routes", func() error {
		s := c.member(1).node.(*raftdv.Node).State()
		got := []string{s.Peers[0].Route, s.Peers[1].Route}
		if !slices.Equal(got, routes) || s.Elections.Mode != mode {
			return fmt.Errorf("got the routes %v and the mode %s, want %v and %s", got, s.Elections.Mode, routes, mode)
		}
		return nil
	})
}

func TestNodesUseFallbackWhileTheirNetworkIsCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSwitchCluster(t, switchSetups["default"])
		defer c.close()
		c.found(withNode)
		stop := c.runClients()
		defer stop()

		c.network.Isolate(c.urlOf(2))
		c.makeLeader(c.member(2))
		c.awaitRoutes([]string{"fallback", "stream"}, "off")
		c.awaitService()

		c.network.Heal()
		c.awaitRoutes([]string{"stream", "stream"}, "on")
		c.awaitService()

		carried := c.carried.Load()
		time.Sleep(time.Second)
		if more := c.carried.Load() - carried; more != 0 {
			t.Errorf("the program has carried %d messages between connected Nodes", more)
		}
	})
}

func TestBlockedPortOfAllNodesCausesNoElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSwitchCluster(t, switchSetups["default"])
		defer c.close()
		c.found(withNode)
		c.makeLeader(c.member(1))
		c.awaitRoutes([]string{"stream", "stream"}, "on")

		c.keepsLeader(func() {
			c.network.Isolate(c.urlOf(2))
			c.network.Isolate(c.urlOf(3))
			allSwitched := time.After(4 * programTick)
			if !c.call(c.member(1), true, 10*programTick) {
				t.Error("a write has not been committed within an election timeout")
			}

			// Each link falls back on its own, soon after a quarter of the election timeout. The write may
			// have been committed with member 3 while member 2 was still sending to the blocked port.
			<-allSwitched
			c.checkLosesNoCall(c.member(2))
		})
	})
}

func TestProposalsUseFallbackAsSoonAsLeaderDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSwitchCluster(t, switchSetups["default"])
		defer c.close()
		c.found(withNode)
		c.makeLeader(c.member(1))
		c.awaitRoutes([]string{"stream", "stream"}, "on")
		stop := c.runClients()
		defer stop()

		// The leader changes its route within 3s, but the control stream lasts for 5s.
		c.network.Isolate(c.urlOf(2))
		time.Sleep(3 * time.Second)
		if !c.call(c.member(2), true, time.Second) {
			t.Error("a write through member 2 has timed out, although the program's transport reaches the leader")
		}
	})
}

func TestNodeStartsWithDirThatMissedChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSwitchCluster(t, switchSetups["default"])
		defer c.close()
		c.found(withNode)
		c.changeMembers()

		// The configuration returns to one that the directory knows to have been replaced.
		c.restartAs(1, plainRaft)
		c.changeMembers()
		c.outrun(c.member(1).machine)
		c.restartAs(1, withNode)
		c.awaitService()

		c.cfg.Fallback = false
		c.restartAs(1, withNode)
		c.awaitService()
	})
}

func TestOnlyTheLeaderCallsAPlainMemberUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSwitchCluster(t, switchSetups["single loop and all features"])
		defer c.close()
		c.found(plainRaft)
		c.restartAs(1, withNode)
		c.makeLeader(c.member(2))

		check := func(want status.Cause) {
			t.Helper()
			time.Sleep(10 * time.Second)
			if m := c.member(1).node.(*raftdv.Node).State().Health.Members[2]; m.Cause != want || !m.Unmeasured {
				t.Errorf("member 1 reports %+v, want an unmeasured member with the cause %q", m, want)
			}
		}
		check("")
		c.makeLeader(c.member(1))
		check("")
		c.kill(c.member(3))
		check(status.Unreachable)
	})
}

func TestNodeFollowsPlainLeaderWithoutURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSwitchCluster(t, switchSetups["single loop and all features"])
		defer c.close()
		c.found(withNode)
		c.changeMembers()

		// As a Node, the guest dials the others, which remember it when they restart.
		c.restartAs(c.guest, withNode)
		c.awaitService()
		c.restartAs(c.guest, plainRaft)

		c.makeLeader(c.member(c.guest))
		c.keepsLeader(func() {
			c.awaitService()
			c.sendSnapshotTo(c.member(1))
			c.restartAs(2, withNode)
			time.Sleep(5 * time.Second)
			c.awaitService()
		})
	})
}

func TestAuditDoesNotBlameNodeForEntriesOfPlainPredecessor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSwitchCluster(t, switchSetups["single loop and all features"])
		defer c.close() // This checks the findings.
		c.found(plainRaft)
		c.restartAs(2, withNode)

		leader := c.member(1)
		c.makeLeader(leader)
		time.Sleep(time.Second)
		c.awaitService()

		c.kill(leader)
		c.start(leader.machine, withNode)
		time.Sleep(5 * time.Second)
	})
}
