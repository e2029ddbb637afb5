package election

import "testing"

func TestRepeatedCutsOfTheLeadersUplinkKeepFailoverFast(t *testing.T) {
	w, _ := stableWorld()
	for cut := range 3 {
		leader := w.leader()
		for _, n := range w.nodes {
			w.severed[link{from: leader.id, to: n.id}] = true
		}

		follower := w.nodes[int(leader.id)%len(w.nodes)]
		must(follower.rn.Propose([]byte("write")))
		w.pump(follower)
		w.run(w.now+150*ms, nil)
		if next := w.leader(); next == nil || next == leader {
			t.Fatalf("the leader was not replaced within 150ms of cut %d", cut+1)
		}

		// The peers' links time out for lack of acknowledgements, less than a second before the cut ends.
		w.run(w.now+1150*ms, nil)
		for _, n := range w.nodes {
			w.severed[link{from: n.id, to: leader.id}] = true
		}
		w.run(w.now+800*ms, nil)

		clear(w.severed)
		w.run(w.now+500*ms, nil)
	}

	if err := w.err(); err != nil {
		t.Error(err)
	}
}
