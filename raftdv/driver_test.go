package raftdv

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/internal/testenv"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
)

// noticed is how long a test looks for what must not happen.
const noticed = time.Second

func votersOf(ids ...fabric.MemberID) func() Members {
	return func() Members { return Members{Voters: ids} }
}

// lonely starts member 1, whose peers 2 and 3 are played by the test.
func lonely(t *testing.T, mode ElectionMode) *node { return lonelyAt(t, mode, false) }

func lonelyAt(t *testing.T, mode ElectionMode, young bool) *node {
	nodes := startNodes(t, nodeOptions{young: young, config: Config{Elections: mode, Members: votersOf(1, 2, 3), PreVote: true, CheckQuorum: true,
		LogPosition: func() (term, lastTerm, lastIndex uint64) { return 5, 5, 10 },
	}})
	for id := types.ID(2); id <= 3; id++ {
		nodes[0].tr.AddPeer(id, []string{"http://127.0.0.1:1"})
	}
	return nodes[0]
}

// actor is the arbiter of a member that the test plays.
type actor struct {
	*election.Arbiter
	id      fabric.MemberID
	version uint64
}

func newActor(t *testing.T, id fabric.MemberID) *actor {
	a, err := election.New(election.Config{Self: id, PreVote: true, CheckQuorum: true, IdleAfter: 1}, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.SetMembers(0, votersOf(1, 2, 3)().internal()); err != nil {
		t.Fatal(err)
	}
	a.SetMode(0, ElectionsOn)
	a.Position(0, 5, 5, 10)
	return &actor{a, id, 0}
}

func (a *actor) row() *fabric.Row {
	a.version++
	return &fabric.Row{Owner: a.id, Incarnation: 1, Version: a.version, Sections: a.AppendSection(nil)}
}

// lead has 2 lead term 5, with nothing to do, and 1 and 3 hear of it.
func lead(t *testing.T, g *driver) (second, third *actor) {
	second, third = newActor(t, 2), newActor(t, 3)
	second.Sent(1, []*raftpb.Message{beatMsg(2, 1, 5)})
	second.Advance(2 * time.Second)
	third.Receive(2*time.Second, beatMsg(2, 3, 5))
	g.receive(beatMsg(2, 1, 5))
	for _, a := range []*actor{second, third} {
		if err := g.row(a.row()); err != nil {
			t.Fatal(err)
		}
	}
	return second, third
}

// receive and row give the engine what a played member says.
func (g *driver) receive(m *raftpb.Message) (pass bool) {
	g.input(func(e *engine.Engine, now ordered.Instant) { pass = e.Receive(now, fabric.MemberID(m.GetFrom()), m) })
	return pass
}

func (g *driver) row(row *fabric.Row) (err error) {
	g.input(func(e *engine.Engine, now ordered.Instant) { _, err = e.Row(now, row, g.t.stream().index, nil) })
	return err
}

// deadline is how far away the arbiter's is.
func (g *driver) deadline() (at, in time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	at = g.m.Arbiter().Deadline()
	return at, at - time.Since(g.t.started)
}

// section is what the member says of elections in its row.
func (g *driver) section() []byte {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.m.Arbiter().AppendSection(nil)
}

// isUp reports whether a port reaches the peer.
func (p *peer) isUp(port int) bool { return p.t.driver.reach(p).Up[port] }

// linkedWith reports whether this member and a peer hear each other without relays.
func (g *driver) linkedWith(id types.ID) bool { return g.reach(g.t.peer(id)).Direct }

// asleep waits until the loop waits for something that is far away.
func asleep(t *testing.T, g *driver) {
	t.Helper()
	eventually(t, "the loop sleeps", func() bool {
		_, in := g.deadline()
		return in > 600*time.Millisecond
	})
}

// The loop keeps a deadline that an input moved to an earlier time.
func TestDeadlineMovesForward(t *testing.T) {
	n := lonely(t, ElectionsOff)
	g := &n.dv.driver
	lead(t, g)
	asleep(t, g)
	before := LastEvent()
	if err := n.dv.SetElections(ElectionsOn); err != nil {
		t.Fatal(err)
	}
	next, _ := g.deadline()
	eventually(t, "the loop looks again", func() bool {
		at, _ := g.deadline()
		return at != next
	})
	events, _, _ := EventsAfter(before)
	for _, v := range events {
		if v.Election != nil && v.Election.Kind == "late" && v.Election.Duration > 300 {
			t.Errorf("nobody slept, and the loop was late by %.0f ms", v.Election.Duration)
		}
	}
	g.mu.Lock()
	late := g.record.counts[eventCount{election.EventLate, ""}]
	g.mu.Unlock()
	t.Logf("late %d times", late)
}

// Switched on in a cluster at rest, arbiters suspect nobody.
func TestSwitchedOnAtRest(t *testing.T) {
	rafts := startRafts(t, 3, ElectionsOff)
	leaderOf(t, rafts)
	for range 3 {
		testenv.RetryTiming(t, inTime, func() []string { return switchOn(t, rafts) })
	}
}

// switchOn has arbiters begin for a while, and returns what they say that they should not.
func switchOn(t *testing.T, rafts []*raftNode) (wrong []string) {
	for _, r := range rafts {
		eventually(t, "loops sleep", func() bool {
			_, in := r.dv.driver.deadline()
			return in > 100*time.Millisecond
		})
	}
	before := LastEvent()
	for _, r := range rafts {
		if err := r.dv.SetElections(ElectionsOn); err != nil {
			t.Fatal(err)
		}
	}
	within(noticed/2, func() bool { return eventKinds(before)["suspected"] })
	events, _, _ := EventsAfter(before)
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
	if late > 2*len(rafts) { // some are the machine's
		wrong = append(wrong, fmt.Sprintf("loops were late %d times", late))
	}
	for _, r := range rafts {
		if err := r.dv.SetElections(ElectionsOff); err != nil {
			t.Fatal(err)
		}
	}
	return wrong
}

// E3: no message is held longer than Hold, whatever the loop waited for before.
func TestHeldUntilHold(t *testing.T) {
	n := lonely(t, ElectionsOff)
	g := &n.dv.driver
	second, third := lead(t, g)
	asleep(t, g)
	for _, a := range []*actor{second, third} {
		if err := g.row(a.row()); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.dv.SetElections(ElectionsOn); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	ask := &raftpb.Message{Type: raftpb.MsgPreVote.Enum(), From: new(uint64(3)), To: new(uint64(1)), Term: new(uint64(6)), LogTerm: new(uint64(5)), Index: new(uint64(10))}
	if g.receive(ask) {
		t.Fatal("not held")
	}
	eventually(t, "it is let go", func() bool { return n.dv.State().Elections.HeldMessages == 0 })
	if took := time.Since(began); took > 4*holdLimit {
		t.Errorf("held for %v", took)
	}
}

// A server whose membership is locked for a while still lives: time passes for its
// arbiter, which beats on. No peer sends anything that would move it.
func TestMembersMayBlock(t *testing.T) {
	g := &lonely(t, ElectionsOn).dv.driver
	g.membership.asking.Lock() // as while etcd writes a change of its cluster
	defer g.membership.asking.Unlock()
	g.kick()
	for beat := range 10 {
		was, _ := g.deadline()
		eventually(t, fmt.Sprintf("beat %d of a member that asks who the members are", beat), func() bool {
			at, _ := g.deadline()
			return at != was
		})
	}
}

// within reports whether ok becomes true.
func within(d time.Duration, ok func() bool) bool {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if ok() {
			return true
		}
	}
	return false
}

// A raft that takes nothing for a while is no word on the peers whose messages
// wait for it.
func TestBlockedRaftSuspectsNobody(t *testing.T) {
	rafts := startRafts(t, 3, ElectionsOn)
	testenv.RetryTiming(t, inTime, func() (wrong []string) {
		leader := leaderOf(t, rafts)
		arbitrated(t, rafts)
		gate := make(chan struct{})
		defer close(gate)
		for _, r := range others(rafts, leader) {
			r.node.raft.mu.Lock()
			r.node.raft.process = func(ctx context.Context, m *raftpb.Message) error {
				select {
				case <-gate:
				case <-ctx.Done():
				}
				return r.raft.Step(ctx, m)
			}
			r.node.raft.mu.Unlock()
		}
		before := LastEvent()
		if within(noticed/2, func() bool { return eventKinds(before)["suspected"] }) {
			wrong = append(wrong, "the leader, whose rows and beats wait in the sockets, is suspected")
		}
		return wrong
	})
}

// Metrics may be gathered while a transport starts.
func TestGatherWhileStarting(t *testing.T) {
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

// What was held goes to raft before what came later from the same member.
func TestReleasedBeforeLater(t *testing.T) {
	n := lonely(t, ElectionsOn)
	g := &n.dv.driver
	_, third := lead(t, g)
	eventually(t, "it holds what the leader sends", func() bool {
		n.dv.peer(2).Died() // what passed was a sign of life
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
	entered, gate := make(chan struct{}), make(chan struct{})
	var once sync.Once
	n.raft.mu.Lock()
	n.raft.process = func(_ context.Context, m *raftpb.Message) error {
		if m.GetType() == raftpb.MsgApp && m.GetIndex() == 10 {
			once.Do(func() { close(entered) })
			<-gate
		}
		return nil
	}
	n.raft.mu.Unlock()
	if err := n.dv.SetElections(ElectionsOff); err != nil {
		t.Fatal(err)
	}
	<-entered
	passed := make(chan struct{})
	go func() {
		defer close(passed)
		n.dv.toRaft(t.Context(), appendMsg(2, 1, 12, "second"))
	}()
	overtakes := within(noticed/4, func() bool {
		n.raft.mu.Lock()
		defer n.raft.mu.Unlock()
		return n.raft.has(func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgApp && m.GetIndex() == 11 })
	})
	close(gate)
	<-passed
	if overtakes {
		t.Error("raft got the second append while the first one still waited")
	}
}

// After elections are switched off nobody is told to campaign.
func TestNoCampaignAfterOff(t *testing.T) {
	n := lonely(t, ElectionsOn)
	g := &n.dv.driver
	entered, gate := make(chan struct{}), make(chan struct{})
	n.raft.mu.Lock()
	n.raft.process = func(_ context.Context, m *raftpb.Message) error {
		if m.GetType() == raftpb.MsgHeartbeat {
			close(entered)
			<-gate
		}
		return nil
	}
	n.raft.mu.Unlock()
	now := time.Since(n.dv.started)
	g.hands.add([]engine.ToRaft{{Message: beatMsg(2, 1, 5)}}, now) // one that was held; raft is busy
	<-entered
	campaign := &raftpb.Message{Type: raftpb.MsgTimeoutNow.Enum(), From: new(uint64(1)), To: new(uint64(1)), Term: new(uint64(5))}
	g.hands.add([]engine.ToRaft{{Message: campaign, Campaign: true}}, now)
	if err := n.dv.SetElections(ElectionsOff); err != nil {
		t.Fatal(err)
	}
	close(gate)
	if within(noticed/4, func() bool {
		n.raft.mu.Lock()
		defer n.raft.mu.Unlock()
		return n.raft.has(func(m *raftpb.Message) bool { return m.GetType() == raftpb.MsgTimeoutNow })
	}) {
		t.Error("told to campaign")
	}
}

// stuckCore is a log that takes its time over one line.
type stuckCore struct {
	zapcore.Core
	line     string
	entered  chan struct{}
	gate     chan struct{}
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
		<-c.gate
	}
	return nil
}

// "Send never blocks": nor does it for a log that is slow to say why elections
// are raft's own.
func TestSlowLogHoldsUpNobody(t *testing.T) {
	core := &stuckCore{Core: zapcore.NewNopCore(), line: "elections are raft's own", entered: make(chan struct{}), gate: make(chan struct{})}
	var members atomic.Pointer[Members]
	members.Store(&Members{Voters: []fabric.MemberID{1}})
	tr := &Transport{
		Logger: zap.New(core), ID: 1, ClusterID: testCluster, Raft: newRecorder(), URLs: types.MustNewURLs([]string{"http://127.0.0.1:1"}),
		Config: Config{Elections: ElectionsOn, Fabrics: []string{FabricStream}, Members: func() Members { return *members.Load() }},
	}
	if err := tr.Start(); err != nil {
		t.Fatal(err)
	}
	defer tr.Stop()
	members.Store(&Members{})
	tr.driver.kick()
	<-core.entered
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		tr.Send([]*raftpb.Message{beatMsg(1, 2, 5)})
	}()
	if !within(noticed/4, func() bool { return !open(sent) }) {
		t.Error("Send waits for the log")
	}
	close(core.gate)
	<-sent
}

// Of two that ask for the members at a time, the later answer stays.
func TestRefreshKeepsTheNewest(t *testing.T) {
	var asks atomic.Int32
	var slow atomic.Bool
	entered, gate := make(chan struct{}), make(chan struct{})
	nodes := startNodes(t, nodeOptions{config: Config{Elections: ElectionsOn, Members: func() Members {
		if slow.Load() && asks.Add(1) == 1 {
			close(entered)
			<-gate
			return Members{Voters: []fabric.MemberID{1}} // as it was when asked
		}
		return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{7}}
	}}})
	g := &nodes[0].dv.driver
	slow.Store(true)
	done := make(chan struct{})
	go func() {
		defer close(done)
		g.refresh()
	}()
	<-entered
	again := make(chan struct{})
	go func() {
		defer close(again)
		g.refresh()
	}()
	within(noticed/4, func() bool { return !open(again) }) // it may as well wait for the first
	close(gate)
	<-done
	<-again
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.membership.members.Learners) != 1 {
		t.Error("an old membership replaced the new one")
	}
}

// What raft refuses says nothing to the arbiter: a member that was removed cannot
// raise its term, and so have a working leader suspected.
func TestRemovedMemberIsNotHeard(t *testing.T) {
	n := lonely(t, ElectionsOn)
	lead(t, &n.dv.driver)
	n.raft.mu.Lock()
	n.raft.removed[9] = true
	n.raft.process = func(_ context.Context, m *raftpb.Message) error {
		if m.GetFrom() == 9 {
			return errRefusedByTest // as EtcdServer.Process does
		}
		return nil
	}
	n.raft.mu.Unlock()
	before := n.dv.State().Elections
	vote := &raftpb.Message{
		Type: raftpb.MsgVote.Enum(), From: new(uint64(9)), To: new(uint64(1)), Term: new(uint64(70)),
		LogTerm: new(uint64(5)), Index: new(uint64(10)), Context: []byte("CampaignTransfer"),
	}
	n.dv.peer(2).Died() // else it is held back for the leader's sake
	eventually(t, "it has asked the others for long enough", func() bool { return time.Since(n.dv.started) > defaultElectionTimeout })
	if err := (innerRaft{n.dv}).Process(t.Context(), vote); err == nil {
		t.Fatal("raft took it, or it is held")
	}
	if after := n.dv.State().Elections; after.Term != before.Term {
		t.Errorf("the arbiter knows term %d, of a campaign of %s, after %d", after.Term, after.LeaderOrCandidate, before.Term)
	}
}

// The rounds of an election that nobody saw to its end are not those of the next
// one.
func TestRoundsEndWithTheMode(t *testing.T) {
	n := lonely(t, ElectionsOn)
	g := &n.dv.driver
	lead(t, g)
	note := func(v election.Event) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.happened(&v)
	}
	note(election.Event{Kind: election.EventStarted, Member: 2, Term: 5})
	note(election.Event{Kind: election.EventRound, Member: 3, Term: 6})
	for _, m := range []ElectionMode{ElectionsOff, ElectionsOn} { // meanwhile 3 is elected, and nothing is told
		if err := n.dv.SetElections(m); err != nil {
			t.Fatal(err)
		}
	}
	note(election.Event{Kind: election.EventStarted, Member: 3, Term: 6})
	note(election.Event{Kind: election.EventRound, Member: 2, Term: 7})
	note(election.Event{Kind: election.EventElected, Member: 2, Term: 7, Took: time.Millisecond})
	if last := n.dv.State().Elections.Last; last == nil || last.Rounds != 1 {
		t.Errorf("an election of one round is remembered as %+v", last)
	}
}

// The membership is asked for as often while elections are off: that is what
// switches them on.
func TestMembersAreAskedWhileOff(t *testing.T) {
	var asked atomic.Int32
	nodes := startNodes(t, nodeOptions{config: Config{Elections: ElectionsOn, Members: func() (m Members) {
		asked.Add(1)
		return m
	}}})
	asleep(t, &nodes[0].dv.driver)
	before := asked.Load()
	if !within(2*membersEvery, func() bool { return asked.Load() > before }) {
		t.Errorf("not asked within %v", 2*membersEvery)
	}
}

// stuckPort is a port whose Publish takes until free is closed.
type stuckPort struct {
	fabric.Port
	entered chan struct{} // holds one
	free    chan struct{}
	rows    chan fabric.Row // without sections; holds a few; nil: nobody looks
}

func newStuckPort() *stuckPort {
	return &stuckPort{entered: make(chan struct{}, 1), free: make(chan struct{}), rows: make(chan fabric.Row, 16)}
}

// newIdlePort is one that takes everything, and brings nothing.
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

// bareTransport is one whose only fabric is port, which reaches these peers.
func bareTransport(t *testing.T, cfg Config, port fabric.Port, peers ...types.ID) *Transport {
	tr := &Transport{ID: 1, incarnation: 1, started: time.Now(), lg: zap.NewNop(), cfg: cfg.withDefaults()}
	tr.cfg.grown = true
	tr.ctx, tr.cancel = context.WithCancel(context.Background())
	tr.ports = []*fabricPort{{name: FabricStream, port: port, caps: fabric.Capabilities{MaxFrame: 1 << 20}}}
	if err := tr.local.Start(bootstrap.Config{ID: tr.ID, Logger: tr.lg}); err != nil {
		t.Fatal(err)
	}
	if err := tr.driver.init(tr); err != nil {
		t.Fatal(err)
	}
	tr.metrics = tr.newMetrics()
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

// reach adds a peer that the only fabric reaches.
func (t *Transport) reach(id types.ID) {
	p := newPeer(t, id, types.MustNewURLs([]string{"http://127.0.0.1:1"}))
	t.driver.input(func(m *engine.Engine, now ordered.Instant) { m.AddPeer(now, p.member, true) })
	t.peers.add(p)
	p.speak(bootstrap.Process{Incarnation: 1, Newest: 1, Features: bootstrap.AllFeatures})
	t.driver.input(func(m *engine.Engine, now ordered.Instant) { m.Link(now, p.member, 0, true) })
}

// returns fails the test if f does not return.
func returns(t *testing.T, what string, f func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { f(); close(done) }()
	select {
	case <-done:
	case <-time.After(patience):
		t.Fatal(what)
	}
}

// TestRowsWaitForNoSocket: while a port takes its time with the row, raft goes on to send, and what it says comes
// with the next row.
func TestRowsWaitForNoSocket(t *testing.T) {
	port := newStuckPort()
	tr := bareTransport(t, Config{}, port, 2)
	release := sync.OnceFunc(func() { close(port.free) })
	defer release()
	tr.driver.start()
	say := func(index uint64) { tr.Send([]*raftpb.Message{acceptMsg(1, 2, 5, index)}) }
	go say(1)
	<-port.entered
	returns(t, "raft waits for a port", func() { say(2); say(3) })
	release()
	if first, second := <-port.rows, <-port.rows; first.Version != 1 || second.Version != 2 {
		t.Errorf("versions %d and %d", first.Version, second.Version)
	}
	eventually(t, "nobody waits for the row", func() bool {
		tr.driver.mu.Lock()
		defer tr.driver.mu.Unlock()
		return !tr.driver.publishing && tr.driver.m.Rows() == 0
	})
	say(4)
	if row := <-port.rows; row.Version != 3 {
		t.Errorf("version %d", row.Version)
	}
}

// TestRaftOrdersNothing: what is to be done for the sake of views and their order waits for ports, and raft's goroutine
// does not.
func TestRaftOrdersNothing(t *testing.T) {
	port := newStuckPort()
	tr := bareTransport(t, Config{
		ViewFile: filepath.Join(t.TempDir(), "view"),
		Members: func() Members {
			return Members{Voters: []fabric.MemberID{1}, Learners: []fabric.MemberID{3}, Epoch: 1}
		},
	}, port)
	defer close(port.free)
	g := &tr.driver
	tr.wg.Go(g.save)
	tr.wg.Go(g.publishRest)
	g.refresh()
	eventually(t, "a view of one", func() bool {
		g.input(func(m *engine.Engine, now ordered.Instant) { m.Advance(now) })
		s := State{}
		g.describeOrder(&s)
		return s.Order.Member
	})
	tr.reach(2)
	eventually(t, "the next row is due", func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return g.m.Endpoint().Deadline() <= time.Since(tr.started)
	})
	returns(t, "raft waits for a port", func() {
		tr.Send([]*raftpb.Message{{Type: raftpb.MsgVote.Enum(), From: new(uint64(1)), To: new(uint64(2)), Term: new(uint64(5))}})
	})
	<-port.entered // somebody else does it
}

// TestLinksAtOnce: whatever fabrics say of a peer at the same time, what is believed of it in the end is true.
func TestLinksAtOnce(t *testing.T) {
	n := startNodes(t, nodeOptions{config: Config{Fabrics: []string{FabricUDP, FabricStream}}})[0]
	n.tr.AddPeer(2, []string{"http://127.0.0.1:1"}) // nobody is there
	p := n.dv.peer(2)
	for i := range 10000 {
		var wg sync.WaitGroup
		for k, r := range n.dv.ports[:2] {
			wg.Go(func() { p.linkChanged(r, fabric.LinkState{Up: (i+k)%2 == 0}) })
		}
		wg.Wait()
		if _, off := p.rafthttp.since.Get(); off || p.route.Load() != int32(i%2) {
			t.Fatalf("round %d: messages go by %s, and the peer counts as reached over rafthttp alone: %v", i, p.routeName(), off)
		}
	}
}

// Advance is called when Deadline has come, also when an input has moved the deadline
// to an earlier time than the one that the loop sleeps for.
func TestDeadlineThatMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members := Members{Voters: []fabric.MemberID{1, 2, 3}}
		tr := bareTransport(t, Config{ElectionTimeout: time.Second, Elections: ElectionsOn, Members: func() Members { return members }, PreVote: true, CheckQuorum: true,
			LogPosition: func() (term, lastTerm, lastIndex uint64) { return 5, 5, 10 }}, newIdlePort(), 2, 3)
		g := &tr.driver
		g.refresh()
		tr.wg.Go(g.run)
		tr.wg.Go(g.publishRest)
		for range 200 { // past the first five Patiences
			g.receive(beatMsg(2, 1, 5))
			time.Sleep(time.Millisecond)
		}
		late := time.Duration(0)
		tr.peer(2).Died()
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
			t.Errorf("Advance comes %v after Deadline", late)
		}
	})
}
