package transport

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
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/raftdv/status"
)

// These are raft's timer settings in the tests. The election timeout is long, so that a test can
// tell an election that the transport started from one that raft's own timer started.
const (
	testTick      = 20 * time.Millisecond
	testElection  = 50 // ticks
	testHeartbeat = 5
)

// raftNode is a raft.Node with an in-memory log, running on a transport.
type raftNode struct {
	*node
	raft    raft.Node
	storage *raft.MemoryStorage
	applied atomic.Uint64
	reached wait.WaitTime
	lead    atomic.Uint64
	stalled atomic.Bool // set by a test to stall the Ready loop for good
	reads   sync.Map    // pending read index requests, by request context
	mu      sync.Mutex  // guards members
	members Members
	done    chan struct{}
	end     context.CancelFunc
}

// startRafts starts a cluster of n voters with IDs 1 to n. The members listed in stock use
// rafthttp.
func startRafts(t *testing.T, n int, mode ElectionMode, stock ...int) []*raftNode {
	t.Helper()
	return startRaftsWith(t, n, mode, nil, stock...)
}

// startRaftsWith is like startRafts, but calls tweak to adjust each member's options.
func startRaftsWith(t *testing.T, n int, mode ElectionMode, tweak func(int, *nodeOptions), stock ...int) []*raftNode {
	t.Helper()
	var rafts []*raftNode
	var peers []raft.Peer
	var voters []fabric.MemberID
	for i := range n {
		peers = append(peers, raft.Peer{ID: uint64(i + 1)})
		voters = append(voters, fabric.MemberID(i+1))
	}

	for i := range n {
		r := &raftNode{
			reached: wait.NewTimeList(),
			storage: raft.NewMemoryStorage(),
			done:    make(chan struct{}),
			members: Members{Voters: voters, Epoch: 1},
		}
		o := nodeOptions{config: Config{
			Network:         mesh.Config{RetryInterval: 50 * time.Millisecond},
			Elections:       mode,
			Members:         r.membership,
			ElectionTimeout: testTick * testElection,
			PreVote:         true,
			CheckQuorum:     true,
			ViewFile:        filepath.Join(t.TempDir(), "view"),
		}}
		if tweak != nil {
			tweak(i, &o)
		}
		for _, s := range stock {
			o.stock = o.stock || s == i+1
		}

		r.node = newNode(t, types.ID(i+1), o)
		r.raft = raft.StartNode(&raft.Config{
			ID:              uint64(i + 1),
			ElectionTick:    testElection,
			HeartbeatTick:   testHeartbeat,
			Storage:         r.storage,
			MaxSizePerMsg:   1 << 20,
			MaxInflightMsgs: 256,
			PreVote:         true,
			CheckQuorum:     true,
			Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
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
			if r.stalled.Load() {
				<-ctx.Done()
				return
			}
			r.storage.Append(rd.Entries)
			r.handleReadStates(&rd)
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

// leaderOf waits until all members in alive agree on a leader, and returns it.
func leaderOf(t *testing.T, alive []*raftNode) *raftNode {
	t.Helper()
	var leader *raftNode
	poll.Until(t, "all members agree on a leader", func() bool {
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

// waitArbitrated waits until all members are ready to take part in an arbitrated election.
func waitArbitrated(t *testing.T, alive []*raftNode) {
	t.Helper()
	for _, r := range alive {
		if r.dv == nil {
			continue
		}

		var s status.Member
		t.Cleanup(func() {
			if t.Failed() {
				t.Logf("member %s: %+v, peers %+v", r.id, s.Elections, s.Peers)
			}
		})

		poll.Until(t, fmt.Sprintf("member %s can endorse a nominee and suspects no peer", r.id), func() bool {
			s = r.dv.State()
			mayEndorse := s.Elections.AbstainReason == "" || s.Elections.AbstainReason == "leads"
			ok := s.Elections.Mode == "on" && mayEndorse && s.Elections.HasLeader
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

// When the leader's process exits, the candidate that the survivors agree on wins in one round,
// before raft's own timers fire.
func TestCrashedLeaderIsReplacedInOneRound(t *testing.T) {
	for _, n := range []int{3, 5} {
		peertest.RunVirtual(t, fmt.Sprintf("n=%d", n), func(t *testing.T) {
			for _, problem := range crashLeader(t, n, ElectionsOn) {
				t.Error(problem)
			}
		})
	}
}

// Negative control: with arbitrated elections off, the transport chooses no candidate.
func TestNoCandidateIsChosenWhenElectionStateMachineIsOff(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		wrong := crashLeader(t, 3, ElectionsOff)
		if !slices.ContainsFunc(wrong, func(w string) bool { return strings.Contains(w, "0 nominations of the leader") }) {
			t.Errorf("problems without an arbiter = %q, want a missing nomination", wrong)
		}
	})
}

// crashLeader kills the leader and returns a description of each way in which the outcome differs
// from a one-round election that the transport started.
func crashLeader(t *testing.T, n int, mode ElectionMode) (wrong []string) {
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
		waitArbitrated(t, rafts)
	}
	term := old.status().GetTerm()
	before := markEvents(rafts)

	// A member may have counted the election of the first leader.
	earlierNominations := map[*raftNode]float64{}
	earlierRounds := map[*raftNode]float64{}
	for _, r := range rafts {
		earlierNominations[r] = countOf(t, r, "events_total", "nominated")
		earlierRounds[r] = countOf(t, r, "rounds", "")
	}

	old.kill()
	leader := leaderOf(t, others(rafts, old))
	got := leader.status().GetTerm()
	expect(got == term+1, "term = %d after term %d, want a single round", got, term)

	last := leader.dv.State().Elections.Last
	oneRound := last != nil && last.Rounds == 1 && last.Campaigns == 1 && last.TermRise == 1
	replacedOld := oneRound && last.Nominee == leader.member() && last.Previous == old.member()
	expect(replacedOld && last.Reason == "closed", "unexpected last election: %+v", last)

	told := eventKinds(before)
	for _, want := range []string{"suspected", "started", "endorsed", "nominated", "elected"} {
		expect(told[want], "event %q is missing from %v", want, told)
	}

	nominations := countOf(t, leader, "events_total", "nominated") - earlierNominations[leader]
	rounds := countOf(t, leader, "rounds", "") - earlierRounds[leader]
	expect(nominations == 1, "%v nominations of the leader are counted", nominations)
	expect(rounds == 1, "%v elections are counted, want 1", rounds)
	return wrong
}

// kill stops a member as a signal would. Its connections close without any notice to its peers.
func (r *raftNode) kill() { r.end() }

// eventMarks holds the number of the last event of each member at some point in a test.
type eventMarks map[*Transport]uint64

func markEvents(rafts []*raftNode) eventMarks {
	marks := eventMarks{}
	for _, r := range rafts {
		marks[r.dv] = r.dv.LastEvent()
	}
	return marks
}

// since returns the later events of all members.
func (m eventMarks) since() (all []status.Event) {
	for member, last := range m {
		events, _, _ := member.EventsAfter(last)
		all = append(all, events...)
	}
	return all
}

func eventKinds(after eventMarks) map[string]bool {
	kinds := map[string]bool{}
	events := after.since()
	for _, e := range events {
		if e.Election != nil {
			kinds[e.Election.Kind] = true
		}
	}
	return kinds
}

// countOf sums the member's series of an election metric. For a histogram it sums the sample
// counts.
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
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}

// electionEvents returns two events of the election's winner, won: when it first suspected the old
// leader, and when it was last chosen as the candidate. It considers only events numbered after
// since.
func electionEvents(t *testing.T, won, old *raftNode, since eventMarks) (suspicion, nomination status.ElectionEvent) {
	t.Helper()
	poll.Until(t, "the election of "+won.id.String()+" is reported", func() bool {
		events, missed, _ := won.dv.EventsAfter(since[won.dv])
		if missed > 0 {
			t.Fatalf("%d events are missing", missed)
		}

		suspicion = status.ElectionEvent{}
		nomination = status.ElectionEvent{}
		for _, e := range events {
			if e.Member != won.member() || e.Election == nil {
				continue
			}
			switch e.Election.Kind {
			case election.EventSuspected.String():
				if suspicion.Kind == "" && e.Peer == old.member() {
					suspicion = *e.Election
				}
			case election.EventNominated.String():
				nomination = *e.Election
			case election.EventElected.String():
				if e.Peer == won.member() {
					return true
				}
			}
		}
		return false
	})
	return suspicion, nomination
}

// A silent leader is suspected and replaced in the next term. If the first attempt to elect a
// successor times out, each later attempt uses a higher term than all earlier ones.
func TestSilentLeaderIsReplaced(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRafts(t, 3, ElectionsOn)
		old := leaderOf(t, rafts)
		waitArbitrated(t, rafts)
		term := old.status().GetTerm()
		since := markEvents(rafts)
		old.dv.Pause()
		for _, r := range others(rafts, old) {
			r.dv.CutPeer(old.id)
		}
		rest := others(rafts, old)
		leader := leaderOf(t, rest)
		suspicion, nomination := electionEvents(t, leader, old, since)
		last, now := leader.dv.State().Elections.Last, leader.status().GetTerm()
		if suspicion.Reason != "silence" {
			t.Errorf("the reason for the suspicion is %q, want silence", suspicion.Reason)
		}
		if last == nil || last.Campaigns > nomination.Attempt {
			t.Errorf("the last election is %+v, want one of at most %d campaigns", last, nomination.Attempt)
		}
		if now != nomination.Term+1 {
			t.Errorf("term = %d after a nomination in term %d, want the next term", now, nomination.Term)
		}
		if nomination.Attempt == 1 && now != term+1 {
			t.Errorf("term = %d after the first attempt, want %d", now, term+1)
		}

		// The old leader reconnects and rejoins as a follower.
		old.dv.Resume()
		for _, r := range rest {
			r.dv.MendPeer(old.id)
		}
		if got := leaderOf(t, rafts); got != leader {
			t.Errorf("leader after the old leader reconnected = %s, want %s", got.id, leader.id)
		}
		waitArbitrated(t, rafts)
	})
}

// State reports how long the leader may be silent before it is suspected, which depends on
// ElectionTimeout and SuspectAfter.
func TestLongerElectionTimeoutSlowsLeaderFailureDetection(t *testing.T) {
	const ms = time.Millisecond
	for _, tc := range []struct{ election, suspectAfter, least, most time.Duration }{
		{1000 * ms, 0, MinSuspectAfter, 1000 * ms},
		{5000 * ms, 0, 5000 * ms, 5000 * ms},
		{5000 * ms, MinSuspectAfter, MinSuspectAfter, 1000 * ms},
		{5000 * ms, 2000 * ms, 2000 * ms, 2000 * ms},
		{5000 * ms, time.Hour, 5000 * ms, 5000 * ms},
	} {
		peertest.RunVirtual(t, fmt.Sprint(tc.election, ",", tc.suspectAfter), func(t *testing.T) {
			rafts := startRaftsWith(t, 3, ElectionsOn, func(_ int, o *nodeOptions) {
				o.config.ElectionTimeout = tc.election
				o.config.SuspectAfter = tc.suspectAfter
			})
			waitArbitrated(t, rafts)
			if got := rafts[0].dv.State().Peers[0].SuspectAfter; got < milliseconds(tc.least) || got > milliseconds(tc.most) {
				t.Errorf("a peer is suspected after %v ms, want %v to %v", got, tc.least, tc.most)
			}
		})
	}
}

// Pause must also stop the member's rows, which would show that the leader is
// alive. Only the leader is paused, so the followers would still accept them.
func TestPausedLeaderIsReplaced(t *testing.T) {
	t.Parallel()

	rafts := startRafts(t, 3, ElectionsOn)
	old := leaderOf(t, rafts)
	waitArbitrated(t, rafts)
	old.dv.Pause()
	leaderOf(t, others(rafts, old))
	old.dv.Resume()
	leaderOf(t, rafts)
}

func TestStatusAndMetricsShowCaution(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRafts(t, 3, ElectionsOn)
		old := leaderOf(t, rafts)
		waitArbitrated(t, rafts)
		time.Sleep(5 * time.Second) // The members warm up.

		old.dv.Pause()
		rest := others(rafts, old)
		follower := others(rest, leaderOf(t, rest))[0]
		old.dv.Resume()
		poll.Until(t, "the follower is cautious", func() bool { return follower.dv.State().Elections.Caution != nil })
		time.Sleep(10 * time.Second)

		e := follower.dv.State().Elections
		c := e.Caution
		if want := fabric.MemberID(old.id); c.Member != want {
			t.Errorf("the caution names member %s, want the paused member %s", c.Member, want)
		}
		if c.Pause == 0 {
			t.Error("the caution has Pause = 0, want the length of the pause")
		}
		if c.Remaining == 0 {
			t.Error("the caution has Remaining = 0, want the time until it ends")
		}
		if c.Tolerance != e.LeaderSuspectAfter {
			t.Errorf("the caution has Tolerance = %v ms, want LeaderSuspectAfter, which is %v ms", c.Tolerance, e.LeaderSuspectAfter)
		}
		if got := countOf(t, follower, "events_total", "cautious"); got != 1 {
			t.Errorf("%v events were counted, want 1", got)
		}
		if got := countOf(t, follower, "cautious_seconds", ""); got < 9 || got > 11 {
			t.Errorf("the member has been cautious for %v s, want about 10", got)
		}
		if got := countOf(t, follower, "leader_suspect_after_base_seconds", ""); got != 0.05 {
			t.Errorf("the threshold without caution is %v s, want 0.05", got)
		}
	})
}

func TestStockVoterLeavesElectionsOnIfFabricIsRequired(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		require := func(_ int, o *nodeOptions) { o.config.RequireFabric = true }
		rafts := startRaftsWith(t, 3, ElectionsOn, require, 3)
		leader := leaderOf(t, rafts[:2])
		poll.Until(t, "the leader knows that member 3 is stock", leader.dv.peer(3).isStock)

		leader.dv.membership.refresh()
		if e := leader.dv.State().Elections; e.Mode != "on" || e.ModeReason != "" {
			t.Errorf("the mode is %q for the reason %q, want on", e.Mode, e.ModeReason)
		}
	})
}

// Arbitrated elections are off while a voter runs unmodified rafthttp, and turn on once that member
// is no longer a voter.
func TestUnmodifiedEtcdVoterDisablesElectionStateMachine(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRafts(t, 3, ElectionsOn, 3)
		leaderOf(t, rafts)
		for _, r := range rafts[:2] {
			poll.Until(t, "member "+r.id.String()+" reports the stock voter", func() bool {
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
			poll.Until(t, "member "+r.id.String()+" enables arbitration", func() bool {
				e := r.dv.State().Elections
				return e.Mode == "on" && e.ModeReason == ""
			})
		}
	})
}

// SetElections switches the mode of a running member.
func TestSetElectionsSwitchesMode(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRafts(t, 3, ElectionsObserve)
		old := leaderOf(t, rafts)
		if err := old.dv.SetElections("sometimes"); err == nil {
			t.Error("SetElections(sometimes) = nil, want an error")
		}
		for _, r := range rafts {
			if got := r.dv.State().Elections; got.Mode != "observe" || got.ConfiguredMode != "observe" {
				t.Errorf("initial state = %+v, want mode observe", got)
			}
			if err := r.dv.SetElections("on"); err != nil {
				t.Error(err)
			}
		}
		waitArbitrated(t, rafts)
		for _, r := range rafts {
			if err := r.dv.SetElections("off"); err != nil {
				t.Error(err)
			}
			if got := r.dv.State().Elections; got.Mode != "off" || got.ModeReason != "" {
				t.Errorf("state after SetElections(off) = %+v, want mode off", got)
			}
		}
		term := old.status().GetTerm()
		before := markEvents(rafts)
		old.kill()
		leaderOf(t, others(rafts, old))
		if kinds := eventKinds(before); len(kinds) > 0 {
			t.Errorf("election events %v were reported in mode off (term %d)", kinds, term)
		}
	})
}

// In observe mode the transport reports which candidate it would choose, but never starts a
// campaign.
func TestObserveOnlyElectionModeStartsNoCampaign(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRafts(t, 3, ElectionsObserve)
		old := leaderOf(t, rafts)
		poll.Until(t, "all members can endorse a nominee", func() bool {
			for _, r := range rafts {
				if why := r.dv.State().Elections.AbstainReason; why != "" && why != "leads" {
					return false
				}
			}
			return true
		})
		before := markEvents(rafts)
		old.kill()
		leaderOf(t, others(rafts, old))
		kinds := eventKinds(before)
		if !kinds["suspected"] || !kinds["started"] {
			t.Errorf("events = %v, want suspected and started", kinds)
		}
		for _, r := range others(rafts, old) {
			r.node.raft.mu.Lock()
			for _, m := range r.node.raft.got {
				if m.GetType() == raftpb.MsgTimeoutNow {
					t.Errorf("member %s received MsgTimeoutNow", r.id)
				}
			}
			r.node.raft.mu.Unlock()
		}
	})
}

func TestElectionStateMachineRequiresMembershipCallback(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		if err := (Config{Elections: ElectionsOn}).Validate(); err == nil || !strings.Contains(err.Error(), "Config.Members") {
			t.Errorf("Validate() = %v, want an error about Config.Members", err)
		}
		if err := (Config{Elections: 7, Members: func() (m Members) { return m }}).Validate(); err == nil ||
			!strings.Contains(err.Error(), "off, observe or on") {
			t.Errorf("Validate() = %v, want an error about the mode", err)
		}
		nodes := startNodes(t, nodeOptions{})
		if nodes[0].dv.State().Elections != nil {
			t.Error("State().Elections is set without Config.Members")
		}
		if err := nodes[0].dv.SetElections("on"); err == nil {
			t.Error("SetElections(on) = nil without Config.Members, want an error")
		}
		if err := nodes[0].dv.SetElections("off"); err != nil {
			t.Error(err)
		}
	})
}

// Arbitration stays off if raft's election timeout is too short for an arbitrated election to
// finish first.
func TestShortElectionTimeoutDisablesElectionStateMachine(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{config: Config{
			Elections: ElectionsOn, ElectionTimeout: 100 * time.Millisecond,
			Members: func() Members { return Members{Voters: []fabric.MemberID{1}} },
		}})
		e := nodes[0].dv.State().Elections
		if e.Mode != "off" || !strings.Contains(e.ModeReason, "100ms is below 300ms") {
			t.Errorf("%+v", e)
		}
	})
}

// A voter that has long been reachable only over rafthttp disables arbitrated elections, as
// unmodified etcd does. A voter whose other links have only just failed does not, because it may
// have crashed.
func TestVoterReachableOnlyOverRafthttpDisablesElectionStateMachine(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		nodes := startNodes(t, nodeOptions{config: Config{Network: mesh.Config{RetryInterval: time.Hour}}}, nodeOptions{})
		onRoute(t, mesh.FabricStream, nodes...)
		p := nodes[0].dv.peer(2)
		poll.Until(t, "keep-alives arrive", p.links.Connected)
		if p.isFallbackOnly() {
			t.Error("a peer on a fabric counts as rafthttp-only")
		}
		p.noFabricSince.Set(time.Now())
		if p.isFallbackOnly() {
			t.Error("a peer that has just lost its fabrics counts as rafthttp-only")
		}
		p.noFabricSince.Set(time.Now().Add(-2 * time.Hour))
		if !p.isFallbackOnly() {
			t.Error("a peer that only rafthttp has reached for two hours does not count as rafthttp-only")
		}
		m := election.Members{Voters: []fabric.MemberID{1, 2}}
		if why := nodes[0].dv.membership.unsupportedVoter(&m); !strings.Contains(why, "voter 2 is reached over rafthttp only") {
			t.Errorf("reason = %q, want rafthttp-only voter 2", why)
		}
		m.Voters = []fabric.MemberID{1, 9}
		if why := nodes[0].dv.membership.unsupportedVoter(&m); !strings.Contains(why, "voter 9 is not a peer") {
			t.Errorf("reason = %q, want unknown voter 9", why)
		}
	})
}

// rafthttp considers a partitioned peer active for five seconds. That must not disable fast elections.
func TestPartitionedVoterDoesNotCountAsReachedOverRafthttp(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		const retryInterval = time.Second
		o := nodeOptions{config: Config{Network: mesh.Config{RetryInterval: retryInterval}}}
		nodes := startUnconnected(t, o, nodeOptions{stock: true})
		a, b := nodes[0], nodes[1]
		hole := newProxy(t, b)
		a.tr.AddPeer(b.id, []string{"http://" + hole.addr})
		b.tr.AddPeer(a.id, []string{a.url})

		p := a.dv.peer(b.id)
		poll.Until(t, "the peer counts as rafthttp-only", func() bool {
			b.tr.Send([]*raftpb.Message{beatMsg(b.id, a.id, 1)})
			return p.isFallbackOnly()
		})

		hole.cut()
		time.Sleep(2 * retryInterval)
		if p.fallback.ActiveSince().IsZero() {
			t.Fatal("rafthttp has already noticed the partition")
		}
		if p.isFallbackOnly() {
			t.Error("a partitioned peer counts as rafthttp-only")
		}
	})
}

// State must keep reporting why arbitrated elections are off across repeated membership polls, for
// as long as the cause remains.
func TestReasonForDisabledElectionStateMachineSurvivesMembershipRefresh(t *testing.T) {
	var many []fabric.MemberID
	for i := range election.MaxMembers + 1 {
		many = append(many, fabric.MemberID(i+1))
	}
	for want, voters := range map[string][]fabric.MemberID{"too many members": many, "voters are not known": nil} {
		peertest.RunVirtual(t, want, func(t *testing.T) {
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
				nodes[0].dv.membership.refresh()
				if got := nodes[0].dv.State().Elections; got.Mode != "off" || !strings.Contains(got.ModeReason, want) {
					t.Errorf("state = %+v, want mode off with the reason", got)
				}
			}
		})
	}
}
