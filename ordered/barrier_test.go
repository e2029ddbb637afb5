package ordered_test

import (
	"context"
	"fmt"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/ordered"
)

// withParties runs a test with three parties of Example_barrier, in virtual time. The function pause cuts
// the third party off for a while.
func withParties(t *testing.T, test func(t *testing.T, parties []*party, pause func(time.Duration))) {
	synctest.Test(t, func(t *testing.T) {
		var network memnet.Network
		urls := map[fabric.MemberID]string{}
		for id := fabric.MemberID(1); id <= 3; id++ {
			urls[id] = fmt.Sprintf("http://127.0.0.%d:1", id)
		}

		var parties []*party
		for id := fabric.MemberID(1); id <= 3; id++ {
			listener, dial, err := network.Attach(urls[id])
			if err != nil {
				t.Fatal(err)
			}

			cfg := ordered.Config{
				ID:      id,
				Dir:     t.TempDir(),
				Network: mesh.Config{Peers: urls, Listener: listener, Dial: dial},
			}
			if id == 1 {
				exitOn(ordered.Found(cfg))
			}
			p := openParty(t.Context(), cfg)
			defer p.group.Close()
			if id != 1 {
				exitOn(parties[0].group.AddVoter(t.Context(), id, ""))
			}
			parties = append(parties, p)
		}

		for _, p := range parties {
			p.await(t.Context(), func(t tally) bool { return len(t.Members) == 3 })
		}
		test(t, parties, func(d time.Duration) {
			network.Isolate(urls[3])
			time.AfterFunc(d, network.Heal)
		})
	})
}

// finishPhase lets each party send the phase as its result, and arrive.
func finishPhase(ctx context.Context, phase int, parties ...*party) {
	for _, p := range parties {
		p.send(ctx, step{Phase: phase, Result: phase})
		p.send(ctx, step{Phase: phase, Arrival: true})
	}
}

// wantResults waits until a phase has passed at a party, and checks its results.
func wantResults(ctx context.Context, t *testing.T, p *party, phase int, want map[fabric.MemberID]int) {
	t.Helper()
	got := p.await(ctx, func(t tally) bool { return t.Passed >= phase })
	if got.Passed != phase || !maps.Equal(got.Results, want) {
		t.Errorf("phase %d has passed with %v, want phase %d with %v", got.Passed, got.Results, phase, want)
	}
}

func TestBarrierExampleCountsARepeatedResultOnceAndInItsOwnPhase(t *testing.T) {
	withParties(t, func(t *testing.T, parties []*party, _ func(time.Duration)) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		first, second, third := parties[0], parties[1], parties[2]

		finishPhase(ctx, 1, third, third, first, second)
		wantResults(ctx, t, first, 1, map[fabric.MemberID]int{1: 1, 2: 1, 3: 1})

		finishPhase(ctx, 1, third)
		finishPhase(ctx, 2, first, second)
		third.send(ctx, step{Phase: 2, Arrival: true})
		wantResults(ctx, t, first, 2, map[fabric.MemberID]int{1: 2, 2: 2})
	})
}

func TestBarrierExampleLetsAnExcludedPartyReturn(t *testing.T) {
	withParties(t, func(t *testing.T, parties []*party, pause func(time.Duration)) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		first, second, third := parties[0], parties[1], parties[2]

		pause(5 * time.Second)
		returned := make(chan struct{})
		go func() {
			defer close(returned)
			finishPhase(ctx, 1, third)
		}()
		finishPhase(ctx, 1, first, second)
		<-returned
		wantResults(ctx, t, third, 1, map[fabric.MemberID]int{1: 1, 2: 1})

		finishPhase(ctx, 2, third, first, second)
		wantResults(ctx, t, third, 2, map[fabric.MemberID]int{1: 2, 2: 2, 3: 2})
	})
}
