package raftdv

import (
	"context"
	"fmt"
	"io"
	"log"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/testenv"
)

// The timers of raft in these tests: elections of raft's own come late, so that
// one that was arbitrated is told from them by its term and by who won.
const (
	testTick      = 20 * time.Millisecond
	testElection  = 50 // ticks
	testHeartbeat = 5
)

// raftNode is a raft.Node on a transport, with its log in memory.
type raftNode struct {
	*node
	raft    raft.Node
	storage *raft.MemoryStorage
	applied atomic.Uint64
	reached wait.WaitTime
	lead    atomic.Uint64
	disk    sync.Mutex // held by a test to stall the Ready loop
	reads   sync.Map   // by context: who waits for a read index
	mu      sync.Mutex // guards members
	members Members
	done    chan struct{}
	end     context.CancelFunc
}

// startRafts starts members 1 to n, all voters, that know each other.
func startRafts(t *testing.T, n int, mode ElectionMode, stock ...int) []*raftNode {
	t.Helper()
	return startRaftsWith(t, n, mode, nil, stock...)
}

// startRaftsWith is startRafts with other settings of the i-th member.
func startRaftsWith(t *testing.T, n int, mode ElectionMode, tweak func(i int, c *Config), stock ...int) []*raftNode {
	t.Helper()
	var rafts []*raftNode
	var peers []raft.Peer
	var voters []fabric.MemberID
	for i := range n {
		peers = append(peers, raft.Peer{ID: uint64(i + 1)})
		voters = append(voters, fabric.MemberID(i+1))
	}
	for i := range n {
		r := &raftNode{reached: wait.NewTimeList(), storage: raft.NewMemoryStorage(), done: make(chan struct{}), members: Members{Voters: voters, Epoch: 1}}
		o := nodeOptions{config: Config{
			Elections: mode, Members: r.membership, ElectionTimeout: testTick * testElection, PreVote: true, CheckQuorum: true,
			RetryInterval: 50 * time.Millisecond, ViewFile: filepath.Join(t.TempDir(), "view"),
		}}
		if tweak != nil {
			tweak(i, &o.config)
		}
		for _, s := range stock {
			o.stock = o.stock || s == i+1
		}
		r.node = newNode(t, types.ID(i+1), o)
		r.raft = raft.StartNode(&raft.Config{
			ID: uint64(i + 1), ElectionTick: testElection, HeartbeatTick: testHeartbeat, Storage: r.storage, MaxSizePerMsg: 1 << 20,
			MaxInflightMsgs: 256, PreVote: true, CheckQuorum: true, Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
		}, peers)
		r.node.raft.process = func(ctx context.Context, m *raftpb.Message) error { return r.raft.Step(ctx, m) }
		r.node.start(t, o)
		rafts = append(rafts, r)
	}
	for _, r := range rafts {
		for _, o := range rafts {
			if o != r {
				r.tr.AddPeer(o.id, []string{o.url})
			}
		}
		ctx, cancel := context.WithCancel(context.Background())
		r.end = sync.OnceFunc(func() {
			cancel()
			<-r.done
			r.raft.Stop()
			r.stop()
		})
		go r.run(ctx)
		t.Cleanup(r.end)
	}
	return rafts
}

func (r *raftNode) membership() Members {
	applied := r.applied.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	m := r.members
	m.Applied = applied
	return m
}

func (r *raftNode) run(ctx context.Context) {
	defer close(r.done)
	tick := time.NewTicker(testTick)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			r.raft.Tick()
		case rd := <-r.raft.Ready():
			if !raft.IsEmptyHardState(rd.HardState) {
				r.storage.SetHardState(rd.HardState)
			}
			r.disk.Lock()
			r.storage.Append(rd.Entries)
			r.disk.Unlock()
			r.reading(&rd)
			r.tr.Send(rd.Messages)
			for _, e := range rd.CommittedEntries {
				if e.GetType() == raftpb.EntryConfChange {
					var cc raftpb.ConfChange
					if err := proto.Unmarshal(e.GetData(), &cc); err != nil {
						panic(err)
					}
					r.raft.ApplyConfChange(&cc)
				}
				r.applied.Store(e.GetIndex())
			}
			r.reached.Trigger(r.applied.Load())
			r.raft.Advance()
		case <-ctx.Done():
			return
		}
	}
}

func (r *raftNode) status() raft.Status { return r.raft.Status() }

// leaderOf waits until one member leads and all of alive know it.
func leaderOf(t *testing.T, alive []*raftNode) *raftNode {
	t.Helper()
	var leader *raftNode
	eventually(t, "a leader that all know", func() bool {
		leader = nil
		for _, r := range alive {
			if r.status().RaftState == raft.StateLeader {
				leader = r
			}
		}
		for _, r := range alive {
			if leader == nil || r.status().Lead != uint64(leader.id) {
				return false
			}
		}
		return true
	})
	return leader
}

// arbitrated waits until all members would take part in an election.
func arbitrated(t *testing.T, alive []*raftNode) {
	t.Helper()
	for _, r := range alive {
		if r.dv == nil {
			continue
		}
		var s State
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("member %s: %+v, peers %+v", r.id, s.Elections, s.Peers)
			}
		})
		eventually(t, fmt.Sprintf("member %s could endorse, and hears all others", r.id), func() bool {
			s = r.dv.State()
			ok := s.Elections.Mode == "on" && (s.Elections.AbstainReason == "" || s.Elections.AbstainReason == "leads") && s.Elections.HasLeader
			for _, p := range s.Peers {
				ok = ok && !p.Suspected && p.ElectionMode == "on"
			}
			return ok
		})
	}
}

func others(rafts []*raftNode, not *raftNode) (rest []*raftNode) {
	for _, r := range rafts {
		if r != not {
			rest = append(rest, r)
		}
	}
	return rest
}

// inTime is how late the members of a test may be run that are to elect somebody
// within the time that is given them: a third of the shortest suspect-after.
const inTime = 20 * time.Millisecond

// A leader whose process ends is succeeded by the member that was nominated, in
// one round, and before raft's own timers would have it so.
func TestLeaderEnds(t *testing.T) {
	for _, n := range []int{3, 5} {
		t.Run(fmt.Sprintf("n=%d", n), func(t *testing.T) {
			testenv.RetryTiming(t, inTime, func() []string { return leaderEnds(t, n, ElectionsOn) })
		})
	}
}

// The control: without an arbiter nobody is nominated.
func TestLeaderEndsUnarbitrated(t *testing.T) {
	wrong := leaderEnds(t, 3, ElectionsOff)
	if !slices.ContainsFunc(wrong, func(w string) bool { return strings.Contains(w, "0 nominations of the leader") }) {
		t.Errorf("without arbiters: %q", wrong)
	}
}

// leaderEnds kills a leader, and says what is wrong with its succession.
func leaderEnds(t *testing.T, n int, mode ElectionMode) (wrong []string) {
	expect := func(ok bool, format string, args ...any) {
		if !ok {
			wrong = append(wrong, fmt.Sprintf(format, args...))
		}
	}
	rafts := startRafts(t, n, mode)
	defer func() {
		for _, r := range rafts {
			r.end()
		}
	}()
	old := leaderOf(t, rafts)
	if mode == ElectionsOn {
		arbitrated(t, rafts)
	}
	term := old.status().GetTerm()
	before := LastEvent()
	old.kill()
	leader := leaderOf(t, others(rafts, old))
	got := leader.status().GetTerm()
	expect(got == term+1, "term %d after %d: not one round", got, term)
	last := leader.dv.State().Elections.Last
	expect(last != nil && last.Rounds == 1 && last.Nominee == leader.id.String() && last.Previous == old.id.String() && last.Reason == "closed", "the leader remembers %+v", last)
	told := eventKinds(before)
	for _, want := range []string{"suspected", "started", "endorsed", "nominated", "elected"} {
		expect(told[want], "no event %q was told: %v", want, told)
	}
	nominations, rounds := countOf(t, leader, "events_total", "nominated"), countOf(t, leader, "rounds", "")
	expect(nominations == 1, "%v nominations of the leader are counted", nominations)
	expect(rounds == 1, "%v elections are counted", rounds)
	return wrong
}

// kill ends a member as a signal does: its connections are closed, nothing is
// said.
func (r *raftNode) kill() { r.end() }

func eventKinds(after uint64) map[string]bool {
	kinds := map[string]bool{}
	events, _, _ := EventsAfter(after)
	for _, e := range events {
		if e.Election != nil {
			kinds[e.Election.Kind] = true
		}
	}
	return kinds
}

// countOf adds up series of the member's election metrics: counters, or how
// often a histogram observed.
func countOf(t *testing.T, r *raftNode, name, event string) (sum float64) {
	t.Helper()
	families, err := prometheus.DefaultGatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() != "raftdv_election_"+name {
			continue
		}
		for _, m := range f.GetMetric() {
			labels := map[string]string{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			if labels["local"] == r.id.String() && labels["event"] == event {
				sum += m.GetCounter().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}

// course is what a member told of the election that it won: why it suspected the old
// leader first, and its last nomination. since is the event before it began.
func course(t *testing.T, won, old *raftNode, since uint64) (suspicion, nomination ElectionEvent) {
	t.Helper()
	eventually(t, "the election of "+won.id.String()+" is told", func() bool {
		events, missed, _ := happened.after(since)
		if missed > 0 {
			t.Fatalf("%d events are missing", missed)
		}
		suspicion, nomination = ElectionEvent{}, ElectionEvent{}
		for _, e := range events {
			if e.Member != won.id.String() || e.Election == nil {
				continue
			}
			switch e.Election.Kind {
			case election.EventSuspected.String():
				if suspicion.Kind == "" && e.Peer == old.id.String() {
					suspicion = *e.Election
				}
			case election.EventNominated.String():
				nomination = *e.Election
			case election.EventElected.String():
				if e.Peer == won.id.String() {
					return true
				}
			}
		}
		return false
	})
	return suspicion, nomination
}

// A member that says nothing any more is suspected by silence, and replaced in the next
// term. On a busy machine the first attempt may have no time: later ones are for terms above those of
// all before them.
func TestLeaderIsSilent(t *testing.T) {
	rafts := startRafts(t, 3, ElectionsOn)
	old := leaderOf(t, rafts)
	arbitrated(t, rafts)
	term := old.status().GetTerm()
	happened.mu.Lock()
	since := happened.last
	happened.mu.Unlock()
	old.dv.Pause()
	for _, r := range others(rafts, old) {
		r.dv.CutPeer(old.id)
	}
	rest := others(rafts, old)
	leader := leaderOf(t, rest)
	suspicion, nomination := course(t, leader, old, since)
	last, now := leader.dv.State().Elections.Last, leader.status().GetTerm()
	if suspicion.Reason != "silence" || last == nil || last.Rounds > nomination.Attempt || now != nomination.Term+1 || nomination.Attempt == 1 && now != term+1 {
		t.Errorf("term %d after %d; %+v; %+v; %+v", now, term, suspicion, nomination, last)
	}
	// It comes back, and is heard again.
	old.dv.Resume()
	for _, r := range rest {
		r.dv.MendPeer(old.id)
	}
	if got := leaderOf(t, rafts); got != leader {
		t.Errorf("%s leads after the old leader came back, not %s", got.id, leader.id)
	}
	arbitrated(t, rafts)
}

// The status shows the threshold that results from the election timeout and SuspectAfter.
func TestRaisedElectionTimeoutRaisesSuspectAfter(t *testing.T) {
	const ms = time.Millisecond
	for _, tc := range []struct{ election, suspectAfter, least, most time.Duration }{
		{1000 * ms, 0, MinSuspectAfter, 1000 * ms},
		{5000 * ms, 0, 5000 * ms, 5000 * ms},
		{5000 * ms, MinSuspectAfter, MinSuspectAfter, 1000 * ms},
		{5000 * ms, 2000 * ms, 2000 * ms, 2000 * ms},
		{5000 * ms, time.Hour, 5000 * ms, 5000 * ms},
	} {
		t.Run(fmt.Sprint(tc.election, ",", tc.suspectAfter), func(t *testing.T) {
			rafts := startRaftsWith(t, 3, ElectionsOn, func(_ int, c *Config) { c.ElectionTimeout, c.SuspectAfter = tc.election, tc.suspectAfter })
			arbitrated(t, rafts)
			if got := rafts[0].dv.State().Peers[0].SuspectAfter; got < milliseconds(tc.least) || got > milliseconds(tc.most) {
				t.Errorf("a peer is suspected after %v ms, want %v to %v", got, tc.least, tc.most)
			}
		})
	}
}

// A paused leader's rows must not show it to be alive: only it is paused here,
// the others listen.
func TestPauseWithholdsRows(t *testing.T) {
	rafts := startRafts(t, 3, ElectionsOn)
	old := leaderOf(t, rafts)
	arbitrated(t, rafts)
	old.dv.Pause()
	leaderOf(t, others(rafts, old))
	old.dv.Resume()
	leaderOf(t, rafts)
}

// With a stock voter elections are raft's own, and are arbitrated once it is
// gone from the configuration.
func TestStockVoter(t *testing.T) {
	rafts := startRafts(t, 3, ElectionsOn, 3)
	leaderOf(t, rafts)
	for _, r := range rafts[:2] {
		eventually(t, "member "+r.id.String()+" names the stock voter", func() bool {
			e := r.dv.State().Elections
			return e.Mode == "off" && e.ConfiguredMode == "on" && strings.Contains(e.ModeReason, "voter 3 speaks rafthttp only")
		})
	}
	for _, r := range rafts[:2] {
		r.mu.Lock()
		r.members = Members{Voters: []fabric.MemberID{1, 2}, Learners: []fabric.MemberID{3}}
		r.mu.Unlock()
	}
	for _, r := range rafts[:2] {
		eventually(t, "member "+r.id.String()+" arbitrates", func() bool {
			e := r.dv.State().Elections
			return e.Mode == "on" && e.ModeReason == ""
		})
	}
}

// The mode can be switched while elections go on.
func TestSetElections(t *testing.T) {
	rafts := startRafts(t, 3, ElectionsObserve)
	old := leaderOf(t, rafts)
	if err := old.dv.SetElections(ElectionMode(9)); err == nil {
		t.Error("mode 9 is taken")
	}
	for _, r := range rafts {
		if got := r.dv.State().Elections; got.Mode != "observe" || got.ConfiguredMode != "observe" {
			t.Errorf("starts with %+v", got)
		}
		if err := r.dv.SetElections(ElectionsOn); err != nil {
			t.Error(err)
		}
	}
	arbitrated(t, rafts)
	for _, r := range rafts {
		if err := r.dv.SetElections(ElectionsOff); err != nil {
			t.Error(err)
		}
		if got := r.dv.State().Elections; got.Mode != "off" || got.ModeReason != "" {
			t.Errorf("switched off: %+v", got)
		}
	}
	term := old.status().GetTerm()
	before := LastEvent()
	old.kill()
	leaderOf(t, others(rafts, old))
	if kinds := eventKinds(before); len(kinds) > 0 {
		t.Errorf("switched off it still tells %v (term %d)", kinds, term)
	}
}

// In observe mode everything is decided and nothing is done.
func TestObserveTouchesNothing(t *testing.T) {
	rafts := startRafts(t, 3, ElectionsObserve)
	old := leaderOf(t, rafts)
	eventually(t, "all could endorse", func() bool {
		for _, r := range rafts {
			if why := r.dv.State().Elections.AbstainReason; why != "" && why != "leads" {
				return false
			}
		}
		return true
	})
	before := LastEvent()
	old.kill()
	leaderOf(t, others(rafts, old))
	kinds := eventKinds(before)
	if !kinds["suspected"] || !kinds["started"] {
		t.Errorf("it tells %v only", kinds)
	}
	for _, r := range others(rafts, old) {
		r.node.raft.mu.Lock()
		for _, m := range r.node.raft.got {
			if m.GetType() == raftpb.MsgTimeoutNow {
				t.Errorf("member %s was told to campaign", r.id)
			}
		}
		r.node.raft.mu.Unlock()
	}
}

func TestElectionsNeedMembers(t *testing.T) {
	if err := (Config{Elections: ElectionsOn}).Validate(); err == nil || !strings.Contains(err.Error(), "Config.Members") {
		t.Errorf("got %v", err)
	}
	if err := (Config{Elections: 7, Members: func() (m Members) { return m }}).Validate(); err == nil || !strings.Contains(err.Error(), "off, observe or on") {
		t.Errorf("got %v", err)
	}
	nodes := startNodes(t, nodeOptions{})
	if nodes[0].dv.State().Elections != nil {
		t.Error("a transport that nobody tells the members has a state of elections")
	}
	if err := nodes[0].dv.SetElections(ElectionsOn); err == nil {
		t.Error("it can be switched on")
	}
	if err := nodes[0].dv.SetElections(ElectionsOff); err != nil {
		t.Error(err)
	}
}

// raft's own timers must leave time for an election that is arbitrated.
func TestShortElectionTimeout(t *testing.T) {
	nodes := startNodes(t, nodeOptions{config: Config{
		Elections: ElectionsOn, ElectionTimeout: 100 * time.Millisecond,
		Members: func() Members { return Members{Voters: []fabric.MemberID{1}} },
	}})
	e := nodes[0].dv.State().Elections
	if e.Mode != "off" || !strings.Contains(e.ModeReason, "100ms is below 300ms") {
		t.Errorf("%+v", e)
	}
}

// A voter that only rafthttp reaches for a while is as good as stock; one that has
// just lost its fabrics may have died.
func TestOverRafthttp(t *testing.T) {
	nodes := startNodes(t, nodeOptions{config: Config{RetryInterval: time.Hour}}, nodeOptions{})
	onRoute(t, FabricUDP, nodes...)
	p := nodes[0].dv.peer(2)
	eventually(t, "rafthttp reaches it as well", func() bool { return !nodes[0].dv.inner.ActiveSince(2).IsZero() })
	if p.overRafthttp() {
		t.Error("a peer on a fabric")
	}
	p.rafthttp.since.Set(time.Now())
	if p.overRafthttp() {
		t.Error("a peer that has just lost its fabric")
	}
	p.rafthttp.since.Set(time.Now().Add(-2 * time.Hour))
	if !p.overRafthttp() {
		t.Error("a peer without a fabric for two hours, which rafthttp reaches, is not counted as stock")
	}
	m := election.Members{Voters: []fabric.MemberID{1, 2}}
	if why := nodes[0].dv.driver.stock(&m); !strings.Contains(why, "voter 2 is reached over rafthttp only") {
		t.Errorf("got %q", why)
	}
	m.Voters = []fabric.MemberID{1, 9}
	if why := nodes[0].dv.driver.stock(&m); !strings.Contains(why, "voter 9 is no peer") {
		t.Errorf("got %q", why)
	}
}

// A voter that is cut off is not as good as stock, though rafthttp takes it for active: elections among the others stay fast.
func TestSilentVoter(t *testing.T) {
	o := nodeOptions{config: Config{RetryInterval: time.Hour, ControlTimeout: 500 * time.Millisecond}}
	nodes := startStrangers(t, o, o)
	hole := newBlackhole(t, nodes[1].listener.Addr().String())
	nodes[0].tr.AddPeer(2, []string{"http://" + hole.Addr().String()})
	nodes[1].tr.AddPeer(1, []string{nodes[0].url})
	onRoute(t, FabricUDP, nodes...)
	tr, p := nodes[0].dv, nodes[0].dv.peer(2)
	eventually(t, "rafthttp reaches it as well", func() bool { return !tr.inner.ActiveSince(2).IsZero() })
	close(hole.swallow)
	eventually(t, "it is silent, and no voter like stock", func() bool {
		p.rafthttp.since.Set(time.Now().Add(-2 * time.Hour))
		return !p.connected() && !tr.inner.ActiveSince(2).IsZero() && !p.overRafthttp()
	})
	if err := (innerRaft{tr}).Process(t.Context(), beatMsg(2, 1, 1)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "one that is heard by rafthttp is", func() bool {
		p.rafthttp.since.Set(time.Now().Add(-2 * time.Hour))
		return p.overRafthttp()
	})
}

// A reason holds for as long as what it names, however often it is asked for.
func TestReasonsStay(t *testing.T) {
	var many []fabric.MemberID
	for i := range election.MaxMembers + 1 {
		many = append(many, fabric.MemberID(i+1))
	}
	for want, voters := range map[string][]fabric.MemberID{"too many members": many, "nobody is known to vote": nil} {
		t.Run(want, func(t *testing.T) {
			var now atomic.Pointer[Members]
			now.Store(&Members{Voters: []fabric.MemberID{1}})
			nodes := startNodes(t, nodeOptions{config: Config{
				Elections: ElectionsOn, Members: func() Members { return *now.Load() },
			}})
			for _, id := range voters[min(1, len(voters)):] {
				nodes[0].tr.AddPeer(types.ID(id), []string{"http://127.0.0.1:1"})
			}
			now.Store(&Members{Voters: voters})
			for range 3 {
				nodes[0].dv.driver.refresh()
				if got := nodes[0].dv.State().Elections; got.Mode != "off" || !strings.Contains(got.ModeReason, want) {
					t.Errorf("got %+v", got)
				}
			}
		})
	}
}
