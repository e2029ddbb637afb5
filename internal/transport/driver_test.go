package transport

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap/exp/zapslog"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/raftdv/status"
)

// observeTime is how long a test watches for something that must not happen.
const observeTime = time.Second

func votersOf(ids ...fabric.MemberID) func() Members {
	return func() Members { return Members{Voters: ids} }
}

// startAlone starts member 1 alone. The test simulates its peers, 2 and 3.
func startAlone(t *testing.T, mode ElectionMode) *node {
	return startAloneWith(t, mode, votersOf(1, 2, 3))
}

func startAloneWith(t *testing.T, mode ElectionMode, members func() Members) *node {
	nodes := startNodes(t, nodeOptions{config: Config{Elections: mode, Members: members, PreVote: true, CheckQuorum: true,
		LogPosition: func() (term, lastTerm, lastIndex uint64) { return 5, 5, 10 },
	}})
	for id := types.ID(2); id <= 3; id++ {
		nodes[0].tr.AddPeer(id, []string{"http://127.0.0.1:1"})
	}
	synctest.Wait() // Let the transport notice the new peers.
	return nodes[0]
}

// simulatedPeer is the arbiter of a peer that the test simulates.
type simulatedPeer struct {
	*election.Arbiter
	id      fabric.MemberID
	version uint64
}

func newSimulatedPeer(t *testing.T, id fabric.MemberID) *simulatedPeer {
	a, err := election.New(election.Config{Self: id, PreVote: true, CheckQuorum: true, IdleAfter: 1}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.SetMembers(0, votersOf(1, 2, 3)().internal()); err != nil {
		t.Fatal(err)
	}
	a.SetMode(0, ElectionsOn)
	a.Position(0, 5, 5, 10)
	return &simulatedPeer{a, id, 0}
}

func (a *simulatedPeer) row() *fabric.Row {
	a.version++
	return &fabric.Row{Owner: a.id, Incarnation: 1, Version: a.version, Sections: a.AppendSection(nil)}
}

// lead sets up a cluster in which member 2 is the leader of term 5 and has no writes in progress.
// Members 1 (under test) and 3 follow it.
func lead(t *testing.T, g *driver) (second, third *simulatedPeer) {
	second, third = newSimulatedPeer(t, 2), newSimulatedPeer(t, 3)
	second.Sent(1, []*raftpb.Message{beatMsg(2, 1, 5)})
	second.Advance(2 * time.Second)
	third.Receive(2*time.Second, beatMsg(2, 3, 5))
	g.receive(beatMsg(2, 1, 5))
	for _, a := range []*simulatedPeer{second, third} {
		if err := g.row(a.row()); err != nil {
			t.Fatal(err)
		}
	}
	return second, third
}

// receive passes a message from a simulated peer to the engine.
func (g *driver) receive(m *raftpb.Message) (pass bool) {
	g.input(func(e *engine.Engine, now endpoint.Instant) { pass = e.Receive(now, fabric.MemberID(m.GetFrom()), m) })
	return pass
}

func (g *driver) row(row *fabric.Row) (err error) {
	g.input(func(e *engine.Engine, now endpoint.Instant) { _, err = e.Row(now, row, g.ports.stream().Index, nil) })
	return err
}

// deadline returns the next deadline of the arbiter and the time remaining until
// then.
func (g *driver) deadline() (at, in time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	at = g.engine.Arbiter().Deadline()
	return at, at - time.Since(g.started)
}

// section returns the encoded election state that the member publishes to its peers.
func (g *driver) section() []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.engine.Arbiter().AppendSection(nil)
}

// isUp reports whether the link to the peer is up on the given port.
func (t *Transport) isUp(id types.ID, port int) bool { return t.driver.reach(t.peer(id)).Up[port] }

// linkedWith reports whether this member and the peer are connected without a relay.
func (g *driver) linkedWith(id types.ID) bool { return g.reach(g.peers.get(id)).Direct }

// waitIdle waits until the driver's next deadline is far in the future.
func waitIdle(t *testing.T, g *driver) {
	t.Helper()
	poll.Until(t, "the timer loop is idle", func() bool {
		_, in := g.deadline()
		return in > 600*time.Millisecond
	})
}

// The timer loop must wake up for a deadline that an input has moved to an earlier time.
func TestTimerLoopWakesForEarlierDeadline(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := startAlone(t, ElectionsOff)
		g := &n.dv.driver
		lead(t, g)
		waitIdle(t, g)
		before := n.dv.LastEvent()
		if err := n.dv.SetElections("on"); err != nil {
			t.Fatal(err)
		}
		next, _ := g.deadline()
		poll.Until(t, "the timer loop runs again", func() bool {
			at, _ := g.deadline()
			return at != next
		})
		events, _, _ := n.dv.EventsAfter(before)
		for _, v := range events {
			if v.Election != nil && v.Election.Kind == "late" && v.Election.Duration > 300 {
				t.Errorf("the timer loop woke up %.0f ms late", v.Election.Duration)
			}
		}
		g.mu.Lock()
		late := n.dv.elections.record.counts[eventCount{election.EventLate, ""}]
		g.mu.Unlock()
		t.Logf("the timer loop was late %d times", late)
	})
}

// Enabling arbitrated elections in an idle cluster must not make any member suspect the leader.
func TestEnablingElectionStateMachineDoesNotSuspectHealthyLeader(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRafts(t, 3, ElectionsOff)
		leaderOf(t, rafts)
		for range 3 {
			for _, problem := range switchOn(t, rafts) {
				t.Error(problem)
			}
		}
	})
}

// switchOn enables arbitrated elections for a while and returns the events that should not have
// occurred in a healthy cluster.
func switchOn(t *testing.T, rafts []*raftNode) (wrong []string) {
	for _, r := range rafts {
		poll.Until(t, "the timer loop is idle", func() bool {
			_, in := r.dv.driver.deadline()
			return in > 100*time.Millisecond
		})
	}
	before := markEvents(rafts)
	for _, r := range rafts {
		if err := r.dv.SetElections("on"); err != nil {
			t.Fatal(err)
		}
	}
	poll.Within(observeTime/2, func() bool { return eventKinds(before)["suspected"] })
	events := before.since()
	late := 0
	for _, e := range events {
		switch {
		case e.Election == nil:
		case e.Election.Kind == "late":
			late++
		case e.Election.Kind == "suspected", e.Election.Kind == "false-suspicion":
			wrong = append(wrong, fmt.Sprintf("member %s: %s", e.Member, e.String()))
		}
	}
	if late > 0 {
		wrong = append(wrong, fmt.Sprintf("the timer loops were late %d times", late))
	}
	for _, r := range rafts {
		if err := r.dv.SetElections("off"); err != nil {
			t.Fatal(err)
		}
	}
	return wrong
}

// The arbiter must not withhold a message from raft for longer than an election timeout, even if
// the timer loop was waiting for a later deadline (invariant E3).
func TestWithheldMessageReachesRaftWithinTimeLimit(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := startAlone(t, ElectionsOff)
		g := &n.dv.driver
		second, third := lead(t, g)
		waitIdle(t, g)
		for _, a := range []*simulatedPeer{second, third} {
			if err := g.row(a.row()); err != nil {
				t.Fatal(err)
			}
		}
		if err := n.dv.SetElections("on"); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		ask := &raftpb.Message{
			Type:    raftpb.MsgPreVote.Enum(),
			From:    new(uint64(3)),
			To:      new(uint64(1)),
			Term:    new(uint64(6)),
			LogTerm: new(uint64(5)),
			Index:   new(uint64(10)),
		}
		if g.receive(ask) {
			t.Fatal("the pre-vote request was not held")
		}
		poll.Until(t, "the request is released", func() bool { return n.dv.State().Elections.HeldMessages == 0 })
		if took := time.Since(began); took > engine.DefaultElectionTimeout*11/10 {
			t.Errorf("the request was held for %v", took)
		}
	})
}

// The transport must keep sending its heartbeats while Config.Members blocks. No peer sends
// anything in this test, so only the timer can trigger them.
func TestHeartbeatsContinueWhileMembershipCallbackBlocks(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var blocked atomic.Bool
		tr := startAloneWith(t, ElectionsOn, func() Members {
			if blocked.Load() {
				<-t.Context().Done()
			}
			return Members{Voters: []fabric.MemberID{1, 2, 3}}
		}).dv
		g := &tr.driver
		synctest.Wait()

		blocked.Store(true) // The callback blocks while etcd applies a membership change.
		tr.membership.refreshSoon()
		for beat := range 10 {
			was, _ := g.deadline()
			poll.Until(t, fmt.Sprintf("heartbeat %d is sent while Config.Members is blocked", beat), func() bool {
				at, _ := g.deadline()
				return at != was
			})
		}
	})
}

// A peer must not be suspected while its messages are waiting for a blocked local raft.
func TestPeerIsNotSuspectedWhileLocalRaftIsBlocked(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRafts(t, 3, ElectionsOn)
		leader := leaderOf(t, rafts)
		waitArbitrated(t, rafts)
		unblock := make(chan struct{})
		defer close(unblock)
		for _, r := range others(rafts, leader) {
			r.node.raft.mu.Lock()
			r.node.raft.process = func(ctx context.Context, m *raftpb.Message) error {
				select {
				case <-unblock:
				case <-ctx.Done():
				}
				return r.raft.Step(ctx, m)
			}
			r.node.raft.mu.Unlock()
		}
		before := markEvents(rafts)
		if poll.Within(observeTime/2, func() bool { return eventKinds(before)["suspected"] }) {
			t.Error("the leader was suspected although its rows and heartbeats were waiting to be read")
		}
	})
}

// Gathering metrics concurrently with Start must be safe.
func TestMetricsCanBeGatheredDuringStart(t *testing.T) {
	var wg sync.WaitGroup
	var over atomic.Bool
	wg.Go(func() {
		for !over.Load() {
			if _, err := prometheus.DefaultGatherer.Gather(); err != nil {
				t.Error(err)
			}
		}
	})
	for range 30 {
		n := newNode(t, 1, nodeOptions{})
		n.start(t, nodeOptions{config: Config{Members: votersOf(1)}})
		n.stop()
	}
	over.Store(true)
	wg.Wait()
}

// A message that the arbiter has withheld must reach raft before later messages from
// the same peer.
func TestWithheldMessagesReachRaftBeforeLaterOnes(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := startAlone(t, ElectionsOn)
		g := &n.dv.driver
		_, third := lead(t, g)
		poll.Until(t, "the leader's messages are held", func() bool {
			// Delivering the message cleared the suspicion of the leader, so report the leader dead
			// again.
			n.dv.control(2).Died()
			now := 3*time.Second + time.Since(n.dv.started)
			third.version++
			third.Row(now, &fabric.Row{Owner: 1, Incarnation: 1, Version: third.version, Sections: g.section()})
			third.Down(now, 2)
			third.Advance(now)
			if err := g.row(third.row()); err != nil {
				t.Fatal(err)
			}
			s := n.dv.State().Elections
			return s.InProgress && !g.receive(appendMsg(2, 1, 11, "first"))
		})
		entered, unblock := make(chan struct{}), make(chan struct{})
		var once sync.Once
		n.raft.mu.Lock()
		n.raft.process = func(_ context.Context, m *raftpb.Message) error {
			if m.GetType() == raftpb.MsgApp && m.GetIndex() == 10 {
				once.Do(func() { close(entered) })
				<-unblock
			}
			return nil
		}
		n.raft.mu.Unlock()
		if err := n.dv.SetElections("off"); err != nil {
			t.Fatal(err)
		}
		<-entered
		passed := make(chan struct{})
		go func() {
			defer close(passed)
			n.dv.stepper.step(t.Context(), appendMsg(2, 1, 12, "second"))
		}()
		overtakes := poll.Within(observeTime/4, func() bool {
			n.raft.mu.Lock()
			defer n.raft.mu.Unlock()
			return n.raft.has(func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp && m.GetIndex() == 11 })
		})
		close(unblock)
		<-passed
		if overtakes {
			t.Error("raft received the second append before the first")
		}
	})
}

// A queued MsgTimeoutNow must be discarded if elections are switched off before raft receives it.
func TestQueuedCampaignIsDroppedWhenElectionStateMachineIsDisabled(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := startAlone(t, ElectionsOn)
		entered, unblock := make(chan struct{}), make(chan struct{})
		n.raft.mu.Lock()
		n.raft.process = func(_ context.Context, m *raftpb.Message) error {
			if m.GetType() == raftpb.MsgHeartbeat {
				close(entered)
				<-unblock
			}
			return nil
		}
		n.raft.mu.Unlock()
		now := time.Since(n.dv.started)
		// Queue a message on which raft blocks, so that later ones stay in the queue.
		n.dv.stepper.released.add([]engine.ToRaft{{Message: beatMsg(2, 1, 5)}}, now)
		<-entered
		campaign := &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(uint64(1)), To: new(uint64(1)), Term: new(uint64(5))}
		n.dv.stepper.released.add([]engine.ToRaft{{Message: campaign, Campaign: true}}, now)
		if err := n.dv.SetElections("off"); err != nil {
			t.Fatal(err)
		}
		close(unblock)
		if poll.Within(observeTime/4, func() bool {
			n.raft.mu.Lock()
			defer n.raft.mu.Unlock()
			return n.raft.has(func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgTimeoutNow })
		}) {
			t.Error("raft received MsgTimeoutNow after elections were switched off")
		}
	})
}

// stuckCore is a log core that blocks on the first occurrence of one message until unblock is closed.
type stuckCore struct {
	zapcore.Core
	line     string
	entered  chan struct{}
	unblock  chan struct{}
	happened atomic.Bool
}

func (c *stuckCore) Enabled(zapcore.Level) bool        { return true }
func (c *stuckCore) With([]zapcore.Field) zapcore.Core { return c }
func (c *stuckCore) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	return ce.AddCore(e, c)
}
func (c *stuckCore) Write(e zapcore.Entry, _ []zapcore.Field) error {
	if e.Message == c.line && !c.happened.Swap(true) {
		close(c.entered)
		<-c.unblock
	}
	return nil
}

// Send must not block while the logger is blocked on a message about the election mode.
func TestSlowLoggerDoesNotBlockSend(t *testing.T) {
	core := &stuckCore{
		Core:    zapcore.NewNopCore(),
		line:    "fast elections are disabled, so raft uses its own timers",
		entered: make(chan struct{}),
		unblock: make(chan struct{}),
	}
	var members atomic.Pointer[Members]
	members.Store(&Members{Voters: []fabric.MemberID{1}})
	tr := &Transport{
		ID: 1, ClusterID: testCluster, Raft: newRecorder(), URLs: types.MustNewURLs([]string{"http://127.0.0.1:1"}),
		Config: Config{
			Network:   mesh.Config{Fabrics: []string{mesh.FabricStream}, Logger: slog.New(zapslog.NewHandler(core))},
			Elections: ElectionsOn,
			Members:   func() Members { return *members.Load() },
		},
	}
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	defer tr.Stop()
	members.Store(&Members{})
	tr.membership.refreshSoon()
	<-core.entered
	defer close(core.unblock)

	mustReturn(t, "Send blocked on the logger", func() { tr.Send([]*raftpb.Message{beatMsg(1, 2, 5)}) })
}

// When two goroutines refresh the membership concurrently, the later result must win.
func TestConcurrentRefreshKeepsNewestMembership(t *testing.T) {
	t.Parallel()

	var asks atomic.Int32
	var slow atomic.Bool
	entered, unblock := make(chan struct{}), make(chan struct{})
	nodes := startNodes(t, nodeOptions{config: Config{Elections: ElectionsOn, Members: func() Members {
		if slow.Load() && asks.Add(1) == 1 {
			close(entered)
			<-unblock
			return Members{Voters: []fabric.MemberID{1}} // the stale result
		}
		return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{7}}
	}}})
	g := &nodes[0].dv.driver
	slow.Store(true)
	done := make(chan struct{})
	go func() {
		defer close(done)
		nodes[0].dv.membership.refresh()
	}()
	<-entered
	again := make(chan struct{})
	go func() {
		defer close(again)
		nodes[0].dv.membership.refresh()
	}()
	// Wait only briefly, because the second refresh may legitimately be blocked by the first.
	poll.Within(observeTime/4, func() bool { return !open(again) })
	close(unblock)
	<-done
	<-again
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(nodes[0].dv.membership.members.Learners) != 1 {
		t.Error("a stale membership replaced the newer one")
	}
}

// A message that raft rejects must not affect the transport's arbiter. Otherwise a
// removed member could raise that state machine's term and make it suspect a healthy leader.
func TestRemovedMemberCannotRaiseElectionStateMachineTerm(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := startAlone(t, ElectionsOn)
		lead(t, &n.dv.driver)
		n.raft.mu.Lock()
		n.raft.removed[9] = true
		n.raft.process = func(_ context.Context, m *raftpb.Message) error {
			if m.GetFrom() == 9 {
				return errRefusedByTest // EtcdServer.Process also rejects messages from removed members.
			}
			return nil
		}
		n.raft.mu.Unlock()
		before := n.dv.State().Elections
		vote := &raftpb.Message{
			Type: raftpb.MsgVote.Enum(), From: new(uint64(9)), To: new(uint64(1)), Term: new(uint64(70)),
			LogTerm: new(uint64(5)), Index: new(uint64(10)), Context: []byte("CampaignTransfer"),
		}
		// Report the leader dead, because vote requests are withheld from raft while the leader seems
		// alive.
		n.dv.control(2).Died()
		poll.Until(t, "one election timeout has passed since the start", func() bool {
			return time.Since(n.dv.started) > engine.DefaultElectionTimeout
		})
		if err := n.dv.stepper.step(t.Context(), vote); err == nil {
			t.Fatal("step() = nil, want the vote request to reach raft and be rejected")
		}
		if after := n.dv.State().Elections; after.Term != before.Term {
			t.Errorf("the arbiter moved to term %d (candidate %s) from term %d", after.Term, after.LeaderOrCandidate, before.Term)
		}
	})
}

func TestCampaignsForOneTermAreOneRound(t *testing.T) {
	var r electionRecord
	r.init()

	for _, v := range []election.Event{
		{Kind: election.EventElected, Member: 1, Term: 5},
		{Kind: election.EventCampaign, Member: 2, Term: 6},
		{Kind: election.EventCampaign, Member: 3, Term: 6},
		{Kind: election.EventStarted, Member: 3, Term: 6},
		{Kind: election.EventCampaign, Member: 2, Term: 9},
		{Kind: election.EventElected, Member: 2, Term: 9, Took: time.Millisecond},
	} {
		r.add(&v, time.Time{})
	}

	if got := r.last; got.Rounds != 2 || got.Campaigns != 3 || got.TermRise != 4 {
		t.Errorf("last election = %+v, want 2 rounds, 3 campaigns and a term rise of 4", got)
	}
}

// Rounds of an election that was interrupted by a mode change must not be counted toward the next
// election.
func TestElectionModeChangeResetsRoundCount(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		n := startAlone(t, ElectionsOn)
		g := &n.dv.driver
		lead(t, g)
		note := func(v election.Event) {
			g.mu.Lock()
			defer g.mu.Unlock()
			n.dv.elections.handle(&v)
		}
		note(election.Event{Kind: election.EventStarted, Member: 2, Term: 5})
		note(election.Event{Kind: election.EventCampaign, Member: 3, Term: 6})
		// Switch elections off and on again, so that this member misses the end of the election that
		// member 3 wins.
		for _, m := range []ElectionMode{ElectionsOff, ElectionsOn} {
			if err := n.dv.SetElections(m.String()); err != nil {
				t.Fatal(err)
			}
		}
		note(election.Event{Kind: election.EventStarted, Member: 3, Term: 6})
		note(election.Event{Kind: election.EventCampaign, Member: 2, Term: 7})
		note(election.Event{Kind: election.EventElected, Member: 2, Term: 7, Took: time.Millisecond})
		if last := n.dv.State().Elections.Last; last == nil || last.Rounds != 1 || last.TermRise != 1 {
			t.Errorf("last election = %+v, want one round that raises the term by 1", last)
		}
	})
}

// Config.Members must be polled while arbitrated elections are off, because they can only be turned
// on once the membership is known.
func TestMembershipIsPolledWhileElectionStateMachineIsOff(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		var asked atomic.Int32
		nodes := startNodes(t, nodeOptions{config: Config{Elections: ElectionsOn, Members: func() (m Members) {
			asked.Add(1)
			return m
		}}})
		waitIdle(t, &nodes[0].dv.driver)
		const interval = 500 * time.Millisecond
		before := asked.Load()
		if !poll.Within(interval, func() bool { return asked.Load() > before }) {
			t.Errorf("Config.Members was not called within %v", interval)
		}
	})
}

// stuckPort is a port whose Publish blocks until free is closed.
type stuckPort struct {
	fabric.Port
	entered chan struct{} // signaled when Publish is called
	free    chan struct{}
	rows    chan fabric.Row // if not nil, receives each row record, with Sections removed
}

func newStuckPort() *stuckPort {
	return &stuckPort{entered: make(chan struct{}, 1), free: make(chan struct{}), rows: make(chan fabric.Row, 16)}
}

// newIdlePort returns a port that accepts everything and delivers nothing.
func newIdlePort() *stuckPort {
	p := newStuckPort()
	p.rows = nil
	close(p.free)
	return p
}

func (p *stuckPort) Now() fabric.Time {
	return fabric.Time{Nanos: time.Now().UnixNano(), Logical: true}
}

func (p *stuckPort) Send([]fabric.Outgoing) error { return nil }

func (p *stuckPort) Publish(row fabric.Row, _ []fabric.MemberID) error {
	select {
	case p.entered <- struct{}{}:
	default:
	}
	<-p.free
	if row.Sections = nil; p.rows != nil {
		p.rows <- row
	}
	return nil
}

// bareTransport returns a transport whose only fabric is port, connected to the given peers. It
// starts none of its workers.
func bareTransport(t *testing.T, cfg Config, port fabric.Port, peers ...types.ID) *Transport {
	tr := &Transport{ID: 1, Config: cfg}
	tr.assemble()
	tr.incarnation = 1
	tr.cfg.skipWarmUp = true
	tr.cfg.Network.Fabrics = []string{mesh.FabricStream}
	tr.cfg.Network.DisableRelays = true
	if err := tr.startFallback(); err != nil {
		t.Fatal(err)
	}
	if err := tr.openLinks(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tr.links.Close)
	tr.ports.list = []*network.Fabric{{Name: mesh.FabricStream, Port: port, MaxFrame: 1 << 20}}
	if err := tr.initEngine(); err != nil {
		t.Fatal(err)
	}
	if err := tr.startMetrics(); err != nil {
		panic(err)
	}
	for _, id := range peers {
		tr.reach(id)
	}
	t.Cleanup(func() {
		tr.cancel()
		tr.wg.Wait()
		for _, p := range tr.peers.all() {
			p.metrics.Close()
		}
		tr.metrics.Close()
	})
	return tr
}

// reach adds a peer and marks its link on the only fabric as up.
func (t *Transport) reach(id types.ID) {
	p := t.newPeer(id, types.MustNewURLs([]string{"http://127.0.0.1:1"}))
	t.driver.input(func(m *engine.Engine, now endpoint.Instant) { m.AddPeer(now, p.member, true) })
	t.peers.add(p)
	t.newControlHandler(p).setProcess(network.Process{Incarnation: 1, Newest: 1, Features: allFeatures})
	t.driver.input(func(m *engine.Engine, now endpoint.Instant) { m.Link(now, p.member, 0, true) })
}

// mustReturn fails the test with the message what if f does not return.
func mustReturn(t *testing.T, what string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { f(); close(done) }()
	select {
	case <-done:
	case <-time.After(poll.Timeout):
		t.Fatal(what)
	}
}

// Send must not block while a port is blocked in Publish. Raft acks that are sent in the meantime
// are included in the next row that Publish broadcasts.
func TestBlockedPublishDoesNotBlockSend(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		port := newStuckPort()
		tr := bareTransport(t, Config{}, port, 2)
		release := sync.OnceFunc(func() { close(port.free) })
		defer release()
		tr.startWorkers()
		log := func(index uint64) { tr.Send([]*raftpb.Message{acceptMsg(1, 2, 5, index)}) }
		go log(1)
		<-port.entered
		mustReturn(t, "Send blocked on the port", func() { log(2); log(3) })
		release()
		if first, second := <-port.rows, <-port.rows; first.Version != 1 || second.Version != 2 {
			t.Errorf("row versions = %d and %d, want 1 and 2", first.Version, second.Version)
		}
		poll.Until(t, "all rows are published", func() bool {
			tr.driver.mu.Lock()
			defer tr.driver.mu.Unlock()
			return !tr.driver.rows.active && tr.driver.engine.Outbox.Rows() == 0
		})
		log(4)
		if row := <-port.rows; row.Version != 3 {
			t.Errorf("row version = %d, want 3", row.Version)
		}
	})
}

// Publishing the member's state to its peers for ordered delivery may block on a port, so Send must
// not do it on raft's goroutine.
func TestSendLeavesOrderedDeliveryBroadcastsToAnotherGoroutine(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		port := newStuckPort()
		tr := bareTransport(t, Config{
			Delivery: DeliveryOrdered, ViewFile: filepath.Join(t.TempDir(), "view"),
			Members: func() Members {
				return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{3}, Epoch: 1}
			},
		}, port)
		defer close(port.free)
		g := &tr.driver
		tr.wg.Go(tr.files.run)
		tr.wg.Go(g.runPublisher)
		tr.membership.refresh()
		poll.Until(t, "a view with one member is installed", func() bool {
			g.input(func(m *engine.Engine, now endpoint.Instant) { m.Advance(now) })
			s := status.Member{}
			g.input(func(*engine.Engine, endpoint.Instant) { tr.orderer.describe(&s) })
			return s.Order.Member
		})
		port.rows = nil
		reached := make(chan struct{})
		go func() {
			defer close(reached)
			tr.reach(2)
		}()
		poll.Until(t, "the rows that announce the new link are published", func() bool {
			select {
			case port.free <- struct{}{}:
				return false
			default:
			}
			select {
			case <-reached:
			default:
				return false
			}
			g.mu.Lock()
			defer g.mu.Unlock()
			return !g.rows.active
		})
		<-port.entered
		poll.Until(t, "the next row is due", func() bool {
			g.mu.Lock()
			defer g.mu.Unlock()
			return g.engine.Endpoint().Deadline() <= time.Since(tr.started)
		})
		mustReturn(t, "Send blocked on the port", func() {
			tr.Send([]*raftpb.Message{{Type: raftpb.MsgVote.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(5))}})
		})
		<-port.entered // Another goroutine publishes the member's state.
	})
}

// When several fabrics report link changes concurrently, the final route must match the final link
// states.
func TestConcurrentLinkChangesLeaveCorrectRoute(t *testing.T) {
	n := startNodes(t, nodeOptions{config: Config{Network: mesh.Config{Fabrics: []string{mesh.FabricUDP, mesh.FabricStream}}}})[0]
	n.tr.AddPeer(2, []string{"http://127.0.0.1:1"}) // No server listens there.
	p := n.dv.peer(2)
	for i := range 10000 {
		var wg sync.WaitGroup
		for k, r := range n.dv.ports.list[:2] {
			wg.Go(func() { n.dv.router.linkChanged(p, r, fabric.LinkState{Up: (i+k)%2 == 0}) })
		}
		wg.Wait()
		if _, off := p.noFabricSince.Get(); off || p.route.Load() != int32(i%2) {
			t.Fatalf("round %d: route = %s, marked as without a fabric = %v", i, p.routeName(), off)
		}
	}
}

// The engine's Advance method must be called on time, even if an input moves the deadline earlier
// while the timer loop is waiting.
func TestEngineTimerFiresOnTimeAfterDeadlineMovesEarlier(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		members := Members{Voters: []fabric.MemberID{1, 2, 3}}
		tr := bareTransport(t, Config{ElectionTimeout: time.Second, Elections: ElectionsOn,
			Members: func() Members { return members }, PreVote: true, CheckQuorum: true,
			LogPosition: func() (term, lastTerm, lastIndex uint64) { return 5, 5, 10 }}, newIdlePort(), 2, 3)
		g := &tr.driver
		tr.membership.refresh()
		tr.wg.Go(g.run)
		tr.wg.Go(g.runPublisher)
		for range 200 { // Wait until the first five attempts to elect a leader have timed out.
			g.receive(beatMsg(2, 1, 5))
			time.Sleep(time.Millisecond)
		}
		late := time.Duration(0)
		tr.control(2).Died()
		for range 200 {
			time.Sleep(time.Millisecond)
			synctest.Wait()
			if _, in := g.deadline(); in < 0 {
				late = max(late, -in)
			}
		}
		tr.cancel()
		tr.wg.Wait()
		if late > time.Millisecond {
			t.Errorf("Advance was called %v after the deadline", late)
		}
	})
}
