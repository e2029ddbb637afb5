package groupsim

import (
	"flag"
	"runtime"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/sweep"
)

// effectiveSeeds is enough for every kind of fault and event to occur.
const effectiveSeeds = 6

var testSeeds = flag.Int("seeds", sweep.Size(effectiveSeeds, 20), "number of seeds to run")

func TestInvariantsHoldUnderAllFaults(t *testing.T) {
	counts := Counts{}
	err := RunMany(t.Context(), Config{Seed: 1}, *testSeeds, runtime.GOMAXPROCS(0), func(r *Report) {
		counts.Add(r.Counts)
		if r.Failure != nil {
			t.Error(r)
		}
	})
	if err != nil {
		t.Fatal(err)
	}

	want := []string{
		"proposals committed", "reads answered", "snapshots installed", "replicas moved", "replicas returned",
		"frames dropped", "crashes during a write", "commit indexes lost", "majorities checked under lasting faults",
		"failover elections of 1 campaigns", "removals reported", "snapshots requested", "replicas created on a message",
		"groups checked without a majority", "balance checks",
	}
	for _, kind := range faultKinds {
		want = append(want, "fault: "+kind.name)
	}
	for _, event := range want {
		if counts[event] == 0 && *testSeeds >= effectiveSeeds {
			t.Errorf("the runs had no %q", event)
		}
	}
}

func TestElectionTakesAtMostThreeRoundsWhenTwoNomineesFail(t *testing.T) {
	counts := Counts{}
	seeds := max(*testSeeds/5, 4) // Each seed has 50 elections.
	err := RunMany(t.Context(), Config{Seed: 1, failedNominees: 2}, seeds, runtime.GOMAXPROCS(0), func(r *Report) {
		counts.Add(r.Counts)
		if r.Failure != nil {
			t.Errorf("seed %d: %s: %s", r.Seed, r.Failure.Check, r.Failure.Message)
		}
	})
	if err != nil {
		t.Fatal(err)
	}

	if counts["failover elections of 3 campaigns"] == 0 {
		t.Error("no election needed three campaigns, so the nominees did not fail in time")
	}
}

func TestHashDependsOnlyOnSeed(t *testing.T) {
	var timeline strings.Builder
	plain := Run(Config{Seed: 1})
	traced := Run(Config{Seed: 1, Trace: &timeline, TraceGroup: 1})
	if plain.Hash != traced.Hash {
		t.Errorf("two runs of one seed have the hashes %x and %x", plain.Hash, traced.Hash)
	}
	if !strings.Contains(timeline.String(), "group 1: raft: ") {
		t.Error("the timeline lacks raft's log")
	}
	if Run(Config{Seed: 2}).Hash == plain.Hash {
		t.Error("different seeds have the same hash")
	}
}
