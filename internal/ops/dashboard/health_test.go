package dashboard

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

// withHealth makes every member report that all members are healthy.
func (s *fixture) withHealth() *fixture {
	for i, r := range s.answers {
		r.state.Member = memberID(i)
		r.state.Health = &status.Health{Term: 2, Leader: memberID(0)}
		for j := range s.answers {
			r.state.Health.Members = append(r.state.Health.Members, status.MemberHealth{Member: memberID(j)})
		}
	}
	return s
}

// setCause makes the given reporters say that a member has a cause.
func (s *fixture) setCause(member int, cause status.Cause, reporters ...int) {
	for _, i := range reporters {
		s.answers[i].state.Health.Members[member].Cause = cause
	}
}

// describeHealth summarizes the verdict and the ongoing problems.
func describeHealth(v *View) string {
	all := []string{fmt.Sprintf("%s, %d of %d, tolerates %d", v.Verdict, v.Replicating, v.Voters, v.Tolerates)}
	for _, n := range v.Notes {
		if n.To == 0 && n.Kind != kindSuspicion {
			all = append(all, n.Text)
		}
	}
	return strings.Join(all, " | ")
}

func TestVerdictAndCausesAreShownWithinTwoSeconds(t *testing.T) {
	for _, c := range []struct {
		name string
		do   func(*fixture)
		want string
	}{{
		name: "all members are healthy",
		do:   func(s *fixture) { s.withHealth() },
		want: "healthy, 3 of 3, tolerates 1",
	}, {
		name: "the leader's disk is slow",
		do:   func(s *fixture) { s.withHealth().setCause(0, status.DiskSlow, 0, 1, 2) },
		want: "degraded, 3 of 3, tolerates 1 | m0: disk slow",
	}, {
		name: "a follower's disk hangs, and its last report says that it is healthy",
		do: func(s *fixture) {
			s.withHealth().runFor(tickInterval)
			s.setCause(2, status.DiskHung, 0, 1)
			s.answers[2] = nil
		},
		want: "degraded, 2 of 3, tolerates 0 | m2: disk hung",
	}, {
		name: "two disks hang",
		do: func(s *fixture) {
			s.withHealth()
			s.setCause(1, status.DiskHung, 0, 1, 2)
			s.setCause(2, status.DiskHung, 0, 1, 2)
		},
		want: "unavailable, 1 of 3, tolerates 0 | m1: disk hung | m2: disk hung",
	}, {
		name: "a member is cut off",
		do: func(s *fixture) {
			s.withHealth().setCause(2, status.CutOff, 2)
			for i := range 2 {
				s.setCause(2, status.Unreachable, i)
				s.setCause(i, status.Unreachable, 2)
				s.peer(2, i).ActiveSince = nil
			}
		},
		want: "degraded, 2 of 3, tolerates 0 | m2: cut off",
	}, {
		name: "only a member that is cut off responds",
		do: func(s *fixture) {
			s.withHealth().setCause(0, status.CutOff, 0)
			s.setCause(1, status.Unreachable, 0)
			s.setCause(2, status.Unreachable, 0)
			s.fail(1)
			s.fail(2)
		},
		want: "unavailable, 0 of 3, tolerates 0 | Only members that are cut off respond, and the others may still work" +
			" | m0: cut off | m1: unreachable | m2: unreachable",
	}, {
		name: "etcd has an alarm",
		do:   func(s *fixture) { s.withHealth().answers[0].status.Errors = []string{"NOSPACE"} },
		want: "degraded, 3 of 3, tolerates 1 | Alarm: NOSPACE",
	}, {
		name: "no member reports health",
		do:   func(*fixture) {},
		want: "healthy, 3 of 3, tolerates 1",
	}, {
		name: "no member reports health, and a follower is down",
		do:   func(s *fixture) { s.kill(2) },
		want: "degraded, 2 of 3, tolerates 0 | m2 is down",
	}, {
		name: "no member reports health, and the leader is down",
		do:   func(s *fixture) { s.kill(0) },
		want: "unavailable, 2 of 3, tolerates 0 | No leader: writes are blocked | m0 is down",
	}} {
		s := newFixture()
		c.do(s)
		if got := describeHealth(s.runFor(2 * time.Second).currentView()); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.name, got, c.want)
		}
	}
}

func TestPeersDescribeMemberThatDoesNotRespond(t *testing.T) {
	s := newFixture().withHealth()
	for _, r := range s.answers {
		r.state.Health.Members[1].Cause = "a later cause"
		r.state.Health.Members[2] = status.MemberHealth{
			Member:   memberID(2),
			Cause:    status.DiskSlow,
			Sync:     300,
			Lag:      7,
			Draining: true,
		}
	}
	s.fail(2)
	v := s.runFor(PollInterval).currentView()

	want := healthView{
		Cause:      status.DiskSlow,
		Detail:     "syncs take 300 ms",
		Advice:     status.DiskSlow.Advice(),
		Runbook:    status.DiskSlow.Runbook(),
		Replicates: true,
		Measured:   true,
		Sync:       300,
		Lag:        7,
		Draining:   true,
	}
	if got := v.Members[2].Health; got == nil || *got != want {
		t.Errorf("the health of m2 is %+v, want %+v", got, want)
	}

	if got := v.Members[1].Health; got.Cause != "a later cause" || got.Runbook != "" {
		t.Errorf("the health of m1 is %+v, want its unknown cause without a link", got)
	}
}
