package engine

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/placement"
)

// successionCommit is the commit index of a succession's leader.
const successionCommit = 5000

// A condition describes a member of a succession. The zero value is a healthy voter that has caught up.
type condition struct {
	local    health.Local
	data     datacheck.Local
	priority int
	syncTime time.Duration
	lag      uint64
	oldTerm  bool // it has no entry of the leader's term
	learner  bool
	barred   bool
	silent   bool
	deaf     bool // it hears no other member
	stock    bool
	noHealth bool
}

// A succession is a cluster in which member 1 leads term 5. The engines exchange their real rows.
type succession struct {
	leader     *testEngine
	engines    []*testEngine
	conditions []condition
	status     *raft.Status
}

// newSuccession returns a cluster of members in the given conditions, which has just elected its leader.
func newSuccession(t *testing.T, conditions ...condition) *succession {
	s := &succession{conditions: conditions, status: new(raft.Status)}
	s.status.RaftState = raft.StateLeader
	s.status.HardState = &raftpb.HardState{Term: new(uint64(5)), Commit: new(uint64(successionCommit))}
	s.status.Progress = map[uint64]tracker.Progress{}

	var members election.Members
	for i, c := range conditions {
		if id := fabric.MemberID(i + 1); c.learner {
			members.Learners = append(members.Learners, id)
		} else {
			members.Voters = append(members.Voters, id)
		}
		members.Stock = members.Stock || c.stock
	}

	for i, c := range conditions {
		self := fabric.MemberID(i + 1)
		e := newTestEngine(t, self, func(cfg *Config) {
			arbitrated(cfg)
			Timers{ElectionTimeout: time.Second}.applyToElections(cfg.Elections)
			cfg.RaftTimeout = time.Second
			cfg.DataCheck = true
			cfg.Placement = &placement.Config{Priority: c.priority, ElectionTimeout: time.Second}
			if !c.noHealth {
				cfg.Health = &health.Config{Self: self, ElectionTimeout: time.Second, Transfers: true}
			}
		}, without(slices.Concat(members.Voters, members.Learners), self)...)

		progress := tracker.Progress{State: tracker.StateReplicate, Match: successionCommit - c.lag, IsLearner: c.learner}
		lastTerm := uint64(5)
		if c.oldTerm {
			progress.State = tracker.StateProbe
			lastTerm--
		}
		s.status.Progress[uint64(self)] = progress

		e.Position(5, lastTerm, progress.Match)
		e.Configured(e.now(), members)
		if err := e.SetMembers(e.now(), members); err != nil {
			t.Fatal(err)
		}
		e.SetMode(e.now(), election.On)
		s.engines = append(s.engines, e)
	}
	s.leader = s.engines[0]
	return s
}

// run lets d pass, and returns the successors for which the leader has asked its raft.
func (s *succession) run(d time.Duration) (asked []uint64) {
	for range d / (10 * ms) {
		for i, e := range s.engines {
			e.at += 10 * ms
			c := &s.conditions[i]
			c.local.Disk.Syncs++
			c.local.Disk.SyncTime += c.syncTime
			if !c.noHealth {
				e.Health.Update(e.now(), &c.local)
			}
			e.DataCheck.Update(e.now(), c.data)
			e.Advance(e.now())
		}
		for i := range s.engines {
			s.publish(i)
		}

		for _, m := range s.leader.Take().Raft {
			if m.GetType() == raftpb.MsgTransferLeader && m.GetTerm() == 5 {
				asked = append(asked, m.GetFrom())
			}
		}
	}
	return asked
}

// publish exchanges heartbeats between the leader and the member with the given index, and delivers its rows.
func (s *succession) publish(i int) {
	e := s.engines[i]
	c := s.conditions[i]
	id := e.cfg.Self
	if c.silent {
		return
	}

	if e != s.leader {
		heartbeat := message(raftpb.MsgHeartbeat, 1, uint64(id), 0)
		if !c.deaf {
			e.Receive(e.now(), 1, heartbeat)
		}
		heartbeat.Commit = new(uint64(successionCommit))
		s.leader.send(heartbeat)
		s.leader.Receive(e.now(), id, message(raftpb.MsgHeartbeatResp, uint64(id), 1, 0))
		s.leader.peers.get(id).barred = c.barred
	}

	e.outbox.broadcast = true
	rows, _ := e.published()
	for j, to := range s.engines {
		if to == e || c.stock || s.conditions[j].deaf {
			continue
		}
		if _, err := to.Row(to.now(), &rows[len(rows)-1], udp, nil); err != nil {
			e.t.Fatal(err)
		}
	}
}

// successors returns the peers that may take over, from the inputs that the trigger has.
func (s *succession) successors(why trigger) []fabric.MemberID {
	var status *raft.Status
	if why == forHealth || why == forShutdown {
		status = s.status
	}
	return s.leader.Successors.choose(why, s.leader.peers.ids(), status)
}

var (
	suspectData = datacheck.Local{Suspect: true}
	damagedData = datacheck.Local{Damaged: []datacheck.Record{{}}}
	unfitData   = datacheck.Local{Damaged: damagedData.Damaged, Resumed: datacheck.Standing{DamageConfirmed: true}}
)

func TestEachTriggerTreatsEachConditionByTheRule(t *testing.T) {
	damaged := health.Local{Damaged: true}

	// Member 2 has the condition, and would otherwise come before the healthy member 3. The columns are health,
	// placement, stall, shutdown and operator. The operator ranks nobody, so "may" stands for any place.
	for name, tc := range map[string]struct {
		condition
		want string
	}{
		"healthy":            {condition{}, "first first first first may"},
		"low priority":       {condition{priority: -1}, "last last last last may"},
		"a little behind":    {condition{lag: maxSuccessorLag, priority: 1}, "first first last first may"},
		"equal but behind":   {condition{lag: 1}, "last last last first may"},
		"far behind":         {condition{lag: maxSuccessorLag + 1, priority: 1}, "never first never last may"},
		"no entry of term":   {condition{oldTerm: true, priority: 1}, "never first never last may"},
		"no health":          {condition{noHealth: true}, "first never first first may"},
		"stock":              {condition{stock: true}, "first never never first may"},
		"hears no majority":  {condition{deaf: true}, "last never last last may"},
		"suspect data":       {condition{data: suspectData}, "never never last last may"},
		"stopping":           {condition{local: health.Local{Stopping: true}}, "last never last last may"},
		"cannot apply":       {condition{local: health.Local{Locked: true}}, "never never never last may"},
		"defragmenting":      {condition{local: health.Local{Defragmenting: true}}, "never never never last may"},
		"damaged":            {condition{local: damaged, data: damagedData}, "never never never last may"},
		"silent":             {condition{silent: true}, "never never never last may"},
		"barred":             {condition{barred: true}, "never never never last may"},
		"learner":            {condition{learner: true}, "never never never never may"},
		"unfit":              {condition{local: damaged, data: unfitData}, "never never never never never"},
		"unfit, no health":   {condition{noHealth: true, data: unfitData}, "never never never never never"},
		"stock, barred":      {condition{stock: true, barred: true}, "never never never last may"},
		"stock, far behind":  {condition{stock: true, lag: maxSuccessorLag + 1}, "never never never last may"},
		"stock, not running": {condition{stock: true, silent: true}, "never never never last may"},
	} {
		s := newSuccession(t, condition{}, tc.condition, condition{})
		s.run(300 * ms)

		var got []string
		for why := range forOperator {
			switch ids := s.successors(why); slices.Index(ids, 2) {
			case -1:
				got = append(got, "never")
			case 0:
				got = append(got, "first")
			default:
				got = append(got, "last")
			}
		}
		if s.leader.Successors.OperatorMayChoose(2) {
			got = append(got, "may")
		} else {
			got = append(got, "never")
		}

		if got := strings.Join(got, " "); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestSlowDiskExcludesAPeerFromPlacementUnlessTheLeaderHasOneToo(t *testing.T) {
	slow := condition{syncTime: 2 * health.SlowSync}
	slowFavorite := condition{syncTime: slow.syncTime, priority: 1}

	for name, tc := range map[string]struct {
		leader    condition
		placement []fabric.MemberID
	}{
		"fast leader": {condition{}, []fabric.MemberID{3}},
		"slow leader": {slow, []fabric.MemberID{3, 2}},
	} {
		// Member 4 keeps a majority from being healthier, so that no member is impaired.
		s := newSuccession(t, tc.leader, slowFavorite, condition{}, condition{silent: true})
		s.run(2 * time.Second)

		if got := s.successors(forPlacement); !slices.Equal(got, tc.placement) {
			t.Errorf("%s: placement has the successors %v, want %v", name, got, tc.placement)
		}
		if got, want := s.successors(forHealth), []fabric.MemberID{3, 2}; !slices.Equal(got, want) {
			t.Errorf("%s: health has the successors %v, want %v", name, got, want)
		}
	}
}

func TestStoppingLeaderPrefersSoundDataToABetterRank(t *testing.T) {
	s := newSuccession(t, condition{}, condition{data: suspectData, priority: 1}, condition{})
	s.run(300 * ms)

	got := s.leader.Successors.ForShutdown([]fabric.MemberID{2, 3}, s.status)
	if want := []fabric.MemberID{3, 2}; !slices.Equal(got, want) {
		t.Errorf("got the successors %v, want %v", got, want)
	}
}

func TestStoppingLeaderTriesEveryVoterThatIsNotUnfitInTheOrderOfTheObjections(t *testing.T) {
	s := newSuccession(t,
		condition{},
		condition{data: unfitData},
		condition{barred: true},
		condition{silent: true},
		condition{local: health.Local{Locked: true}},
		condition{local: health.Local{Stopping: true}},
		condition{data: suspectData},
		condition{lag: maxSuccessorLag + 1},
		condition{priority: -1},
	)
	s.run(300 * ms)

	got := s.leader.Successors.ForShutdown(s.leader.peers.ids(), s.status)
	if want := []fabric.MemberID{9, 8, 7, 6, 5, 4, 3}; !slices.Equal(got, want) {
		t.Errorf("got the successors %v, want %v", got, want)
	}
}

func TestMembersThatStopTogetherKeepTheCallersOrder(t *testing.T) {
	stopping := condition{local: health.Local{Stopping: true}}
	s := newSuccession(t, stopping, stopping, stopping)
	s.run(300 * ms)

	want := []fabric.MemberID{3, 2}
	if got := s.leader.Successors.ForShutdown(want, s.status); !slices.Equal(got, want) {
		t.Errorf("got the successors %v, want %v", got, want)
	}
}

func TestStoppingLeaderFindsSuccessorsWithAllFeaturesOff(t *testing.T) {
	status := &raft.Status{Progress: map[uint64]tracker.Progress{3: {State: tracker.StateReplicate, Match: 1}}}
	e := newTestEngine(t, 1, nil, 2, 3)

	got := e.Successors.ForShutdown([]fabric.MemberID{2, 3, 4}, status)
	if want := []fabric.MemberID{3, 2, 4}; !slices.Equal(got, want) {
		t.Errorf("got the successors %v, want %v", got, want)
	}
	if !e.Successors.OperatorMayChoose(4) {
		t.Error("the operator may not choose an unknown member, which is for etcd to refuse")
	}
}

func TestNewLeaderThatCannotApplyAsksOnceForAPeerThatMayTakeOver(t *testing.T) {
	locked := condition{local: health.Local{Locked: true}}

	t.Run("the best peer", func(t *testing.T) {
		s := newSuccession(t, locked, condition{data: suspectData}, condition{})
		if got := s.run(time.Second); !slices.Equal(got, []uint64{3}) {
			t.Errorf("raft was asked for transfers to %v, want one to member 3", got)
		}
	})

	t.Run("a peer recovers", func(t *testing.T) {
		s := newSuccession(t, locked, locked, locked)
		early := s.run(time.Second)
		s.conditions[2] = condition{}
		if got := s.run(500 * ms); len(early) > 0 || !slices.Equal(got, []uint64{3}) {
			t.Errorf("raft was asked for transfers to %v and then %v, want only a later one to member 3", early, got)
		}
	})

	t.Run("another transfer is requested", func(t *testing.T) {
		s := newSuccession(t, locked, condition{}, condition{})
		s.leader.Transfers.BeginRequest(s.leader.now(), 3, true)
		if got := s.run(time.Second); len(got) > 0 {
			t.Errorf("raft was asked for transfers to %v, want none", got)
		}
	})
}

func TestPlannerSeesOnlyPeersThatMayTakeOverAsFit(t *testing.T) {
	s := newSuccession(t, condition{}, condition{data: suspectData}, condition{lag: 1})
	s.run(300 * ms)

	peers := s.leader.Placement.Peers()
	if len(peers) != 2 || peers[0].Fit || !peers[1].Fit || peers[1].Match != successionCommit-1 {
		t.Errorf("got %+v, want only member 3 to be fit, and to lack one entry", peers)
	}
}
