//go:build e2e

package clusterbench

import (
	"errors"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func trialOf(p Programs, system, fault string) TrialConfig {
	return TrialConfig{Programs: p, System: system, Members: 3, Fault: fault, Heartbeat: 100 * time.Millisecond, Election: time.Second, PreVote: true,
		WarmUp: time.Second, Duration: 4 * time.Second, Rate: 100, Seed: 1}
}

// This test uses real clusters, with a crash on loopback and a link cut in network namespaces.
func TestInjectedLeaderFaultIsFollowedByObservedElection(t *testing.T) {
	p := programs(t)
	for _, c := range []struct{ system, fault string }{{Stock, "crash-leader"}, {DV, "simplex-leader"}} {
		t.Run(c.system+" "+c.fault, func(t *testing.T) {
			r, err := RunTrial(t.Context(), trialOf(p, c.system, c.fault))
			if errors.Is(err, ErrUnavailable) {
				testenv.SkipOrFail(t, err.Error(), testenv.Bridges()...)
			}
			if err != nil {
				t.Fatal(err)
			}
			checkCleanedUp(t, p.Dir)
			t.Logf("%+v", r)
			if r.Elections < 1 || r.Terms < 1 || r.TimeToLeader <= 0 || r.TimeToLeader > 4*time.Second || r.Unavailable <= 0 || r.Acked == 0 || !r.Led {
				t.Errorf("%+v", r)
			}
		})
	}
}

func TestFaultInjectionConfigReportsAllErrors(t *testing.T) {
	c := trialOf(Programs{Stock: "/no/stock", DV: "/no/dv"}, "neither", "nonsense")
	c.Members, c.Heartbeat, c.Rate, c.Duration = 10, 1500*time.Microsecond, 0, time.Hour
	err := c.Validate()
	for _, want := range []string{"/no/stock", "/no/dv", `system "neither"`, `fault "nonsense"`, "10 members", "whole milliseconds", "0 writes", "1h0m0s"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
	c = trialOf(Programs{Stock: "/bin/true", DV: "/bin/true"}, Stock, "chained")
	if c.Members = 2; c.Validate() == nil {
		t.Error("Validate() accepted the chained fault with two members")
	}
}

func TestWatcherCountsEachNewLeaderOnce(t *testing.T) {
	w := newWatcher(&system{leadership: leadership{term: 3}})
	a, b := &cluster.Member{}, &cluster.Member{}
	begin := time.Now()
	say := func(m *cluster.Member, self, term, leader uint64, after time.Duration) {
		st := &clientv3.StatusResponse{Header: &etcdserverpb.ResponseHeader{MemberId: self}, Leader: leader, RaftTerm: term}
		w.note(m, st, begin.Add(after))
	}
	say(a, 1, 3, 1, time.Second) // the leader from before the fault
	if r := w.result(begin); r != (TrialResult{Elections: 0, Terms: 0, TimeToLeader: -1, Led: true}) {
		t.Errorf("result() before the election = %+v", r)
	}
	say(b, 2, 4, 0, 2*time.Second) // a campaign without a winner
	say(b, 2, 5, 2, 3*time.Second)
	say(a, 1, 5, 2, 4*time.Second)
	if r := w.result(begin); r != (TrialResult{Elections: 1, Terms: 2, TimeToLeader: 3 * time.Second, Led: true}) {
		t.Errorf("result() after the election = %+v", r)
	}
	w.note(b, nil, begin.Add(5*time.Second))
	if w.result(begin).Led {
		t.Error("the watcher reports that the cluster has a leader, although the leader does not respond")
	}
}
