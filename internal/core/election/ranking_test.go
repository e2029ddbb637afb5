package election

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/placement"
)

func TestLeaderDescribesItsPeersForPlacement(t *testing.T) {
	conf := &raftpb.ConfState{Voters: []uint64{1, 2, 3}, Learners: []uint64{4}}
	w := newWorld(setup{seed: 1, conf: conf, mode: On, preVote: true, checkQuorum: true})
	for _, n := range w.nodes[:2] {
		n.arb.SetReport(placement.Report{})
	}
	leader := w.node(1)
	w.at(ms, func() {
		must(leader.rn.Campaign())
		w.pump(leader)
	})
	w.run(warmUp, nil)

	var v placement.View
	if leader.arb.Describe(&v); v.Term != 0 || leader.arb.Unranked() != 3 {
		t.Errorf("the term is %d, although voter 3 takes no part", v.Term)
	}

	w.node(3).arb.SetReport(placement.Report{})
	w.node(3).arb.SetHealth(Health{CannotApply: true})
	w.run(w.now+time.Second, nil)
	if leader.arb.Describe(&v); v.Term == 0 || len(v.Peers) != 3 {
		t.Fatalf("got %+v, although only a learner takes no part", v)
	}
	for _, p := range v.Peers {
		want := Prospect{Rank: p.Rank, Voter: p.ID != 4, Stalled: p.ID == 3, Match: v.LastIndex, Commit: v.LastIndex}
		if got := leader.arb.Prospect(p.ID); got != want || p.Voter != want.Voter {
			t.Errorf("got %+v and %+v, want %+v", p, got, want)
		}
	}
}
