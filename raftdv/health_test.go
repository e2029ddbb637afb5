package raftdv

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// settleTime is long enough for any cause to begin or end.
const settleTime = 10 * time.Second

// assess returns what "raftdv status" concludes from the states of the given members, once they have settled.
func (c *testCluster) assess(ids ...uint64) *survey.Assessment {
	time.Sleep(settleTime)
	return c.assessNow(ids...)
}

func (c *testCluster) assessNow(ids ...uint64) *survey.Assessment {
	var e survey.Evidence
	for _, id := range ids {
		e.Answers = append(e.Answers, survey.Answer{States: []status.Member{c.members[id].State()}})
	}
	return survey.Assess(e)
}

// checkVerdict checks the verdict, and which of the members 1 to 3 may stop.
func checkVerdict(t *testing.T, a *survey.Assessment, want survey.Verdict, mayStop [3]bool) {
	t.Helper()
	if a.Verdict != want || (want == survey.Healthy && len(a.Problems) > 0) {
		t.Errorf("the group is %s, want %s; its problems are %+v", a.Verdict, want, a.Problems)
	}
	for i, want := range mayStop {
		if err := a.CheckStop(fmt.Sprint(i + 1)); (err == nil) != want {
			t.Errorf("the group is %s, and CheckStop(%d) = %v, want ok = %v", a.Verdict, i+1, err, want)
		}
	}
}

func TestVerdictFollowsTheLossOfVoters(t *testing.T) {
	for name, cfg := range map[string]Config{
		"defaults":               {},
		"without fast elections": {DisableFastElections: true},
		"with all options":       {OrderedDelivery: true, Audit: true, EarlyCommit: true, QuorumReads: true, PlaceLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, 3, cfg)
				checkVerdict(t, c.assess(1, 2, 3), survey.Healthy, [3]bool{true, true, true})
				checkVerdict(t, c.assess(2), survey.Healthy, [3]bool{true, true, true})

				c.members[1].stop()
				checkVerdict(t, c.assess(2, 3), survey.Degraded, [3]bool{true, false, false})
				checkVerdict(t, c.assess(2), survey.Degraded, [3]bool{true, false, false})

				c.members[3].stop()
				checkVerdict(t, c.assess(2), survey.Unavailable, [3]bool{})

				c.run(c.members[1], RestartNode)
				c.run(c.members[3], RestartNode)
				checkVerdict(t, c.assess(1, 2, 3), survey.Healthy, [3]bool{true, true, true})
			})
		})
	}
}

func TestMemberThatHasJustStoppedDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		time.Sleep(settleTime)
		c.members[3].stop()
		synctest.Wait()
		checkVerdict(t, c.assessNow(1, 2), survey.Degraded, [3]bool{false, false, true})
	})
}

func TestMemberWhoseProgramHoldsAReadyDoesNotCount(t *testing.T) {
	anyReady := func(raft.Ready) bool { return true }
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 3, Config{})
		stallDisks(anyReady, c.members[2])
		c.write(1, "a")
		checkVerdict(t, c.assess(1, 2, 3), survey.Degraded, [3]bool{false, true, false})

		// Nothing is committed any more, so no member lags.
		stallDisks(anyReady, c.members[3])
		must(t, c.members[1].Propose(t.Context(), []byte("b")))
		checkVerdict(t, c.assess(1, 2, 3), survey.Unavailable, [3]bool{})
	})
}

func TestSlowProgramKeepsItsLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, Config{})
		c.syncTime = 300 * time.Millisecond
		c.start(3)

		before := c.members[1].Status().GetTerm()
		for i := range 30 {
			c.write(1, fmt.Sprint(i))
		}
		if s := c.members[1].Status(); s.RaftState != raft.StateLeader || s.GetTerm() != before {
			t.Errorf("member 1 is %v in term %d, but led term %d", s.RaftState, s.GetTerm(), before)
		}
		checkVerdict(t, c.assess(1, 2, 3), survey.Healthy, [3]bool{true, true, true})
	})
}

func TestNoMemberMayStopInAJointConfiguration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, 4, Config{})
		must(t, c.members[1].ProposeConfChange(t.Context(), &raftpb.ConfChangeV2{
			Transition: raftpb.ConfChangeTransitionJointExplicit.Enum(),
			Changes:    []*raftpb.ConfChangeSingle{{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(4))}},
		}))
		time.Sleep(settleTime)
		c.members[4].stop()

		// The new voters could spare a member, but the old ones could not.
		a := c.assess(1, 2, 3)
		checkVerdict(t, a, survey.Degraded, [3]bool{})
		if err := a.CheckStop("3"); errors.Is(err, survey.ErrFinal) {
			t.Errorf("CheckStop returns %q, although the change may end", err)
		}

		must(t, c.members[1].ProposeConfChange(t.Context(), new(raftpb.ConfChangeV2)))
		checkVerdict(t, c.assess(1, 2, 3), survey.Healthy, [3]bool{true, true, true})
	})
}
