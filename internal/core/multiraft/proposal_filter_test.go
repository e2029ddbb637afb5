package multiraft

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// A proposal that the filter wrongly excluded would stay outstanding after its commit, and be committed again in
// the next term (M2).
func TestFilterCountsExactlyTheOutstandingProposals(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	var q requests
	var want []string

	for range 5000 {
		// There are few values, so many proposals are equal.
		data := fmt.Sprint(rng.IntN(40))
		switch rng.IntN(8) {
		case 0:
			q.dropProposals(func(p proposal) bool { return string(p.data) == data })
			want = slices.DeleteFunc(want, func(s string) bool { return s == data })
		case 1, 2, 3:
			q.committed(&raftpb.Entry{Term: new(uint64(2)), Data: []byte(data)})
			if i := slices.Index(want, data); i >= 0 {
				want = slices.Delete(want, i, i+1)
			}
		default:
			q.addProposal(proposal{attempt: attempt{term: 2, data: []byte(data)}})
			want = append(want, data)
		}

		if !slices.EqualFunc(q.proposals, want, func(p proposal, s string) bool { return string(p.data) == s }) {
			t.Fatalf("%d proposals are outstanding, want %q", len(q.proposals), want)
		}

		recounted := proposalFilter{}
		for _, p := range q.proposals {
			recounted.add(&p)
		}
		if q.filter != nil && !maps.Equal(q.filter, recounted) {
			t.Fatalf("filter = %v, want %v", q.filter, recounted)
		}
	}

	if !q.filter.excludes([]byte("another host's")) {
		t.Error("the filter does not exclude an entry that was never proposed")
	}
}

func TestBacklogsOfSeveralHostsCommitOnceAcrossAFailover(t *testing.T) {
	const backlog = 4 * maxUnfiltered
	c := newCluster(t, 1)
	leader, follower := c.roles(1)

	proposeOnAll := func(prefix string) {
		for i := range backlog {
			for _, id := range hostIDs {
				c.propose(id, 1, fmt.Sprint(prefix, id, "/", i))
			}
		}
	}
	proposeOnAll("committed")
	c.run(0)

	proposeOnAll("retried")
	c.hosts[leader].down = true
	c.run(10 * DefaultHeartbeat)

	applied := c.hosts[follower].applied[1]
	distinct := slices.Compact(slices.Sorted(slices.Values(applied)))
	if want := (3 + 2) * backlog; len(applied) != want || len(distinct) != want {
		t.Errorf("applied %d entries, of which %d are distinct, want %d", len(applied), len(distinct), want)
	}
}
