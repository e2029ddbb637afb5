package groupsim

import (
	"flag"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/groups"
)

// defaultSeeds is enough for every kind of fault and event to occur.
const defaultSeeds = 20

var testSeeds = flag.Int("seeds", defaultSeeds, "number of seeds to run")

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
		"proposals committed", "reads answered", "snapshots installed", "replicas moved", "replicas returned", "frames dropped",
		"crashes during a write", "commit indexes lost", "majorities checked under lasting faults", "failover elections of 1 rounds",
	}
	for _, kind := range faultKinds {
		want = append(want, "fault: "+kind.name)
	}
	for _, event := range want {
		if counts[event] == 0 && *testSeeds >= defaultSeeds {
			t.Errorf("the runs had no %q", event)
		}
	}
}

func TestHashDependsOnlyOnSeed(t *testing.T) {
	var timeline strings.Builder
	plain, traced := Run(Config{Seed: 1}), Run(Config{Seed: 1, Trace: &timeline, TraceGroup: 1})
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

// only returns the named kinds of faults.
func only(names ...string) []faultKind {
	return slices.DeleteFunc(slices.Clone(faultKinds), func(k faultKind) bool { return !slices.Contains(names, k.name) })
}

func TestCheckersCatchPlantedBugs(t *testing.T) {
	const maxSeeds = 300
	for _, test := range []struct {
		name, check string
		cfg         Config
	}{
		{"the replicas disagree about the voters", checkElection, Config{plant: splitBrain}},
		{"a restart forgets entries", checkComplete, Config{plant: forgetEntries, faults: only("power loss")}},
		{"messages are sent before the write", checkDurable, Config{bug: groups.BugEarlyMessages}},
		{"a host stores a different entry", checkLog, Config{plant: alterEntry}},
		{"a snapshot has the wrong state", checkState, Config{plant: alterSnapshot}},
		{"the leader appends repeated proposals", checkAtMostOnce, Config{bug: groups.BugNoDeduplication}},
		{"a proposal is retried too early", checkAtMostOnce, Config{bug: groups.BugEagerRetry}},
		{"reads use the local state", checkReads, Config{plant: readLocally}},
		{"the leader sleeps too early", checkLive, Config{bug: groups.BugEarlySleep}},
		{"a status is sent only once", checkLive, Config{bug: groups.BugNoStatusResend, faults: only("frame loss everywhere", "exit")}},
		{"timeouts ignore slow disks", checkLive, Config{Seed: 40, bug: groups.BugFixedTimeouts, faults: only("overloaded disks everywhere", "exit")}},
		{"an empty learner is promoted", checkLive, Config{bug: groups.BugEmptyVoter}},
		{"leaders never sleep", checkQuiet, Config{bug: groups.BugNoSleep}},
		{"a host keeps reading", checkQuiet, Config{plant: keepBusy}},
		{"every replica campaigns", checkRounds, Config{bug: groups.BugNoNominee, faults: only()}},
		{"one host takes all groups", checkSpread, Config{plant: favorHost, faults: only()}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			// Another checker may notice the bug first, so several seeds are tried. A test of a rare bug begins
			// at a seed that is known to show it.
			others := map[string]int{}
			for range maxSeeds {
				if r := Run(test.cfg); r.Failure != nil && r.Failure.Check == test.check {
					t.Log(r)
					if r := Run(Config{Seed: r.Seed, faults: test.cfg.faults}); r.Failure != nil {
						t.Errorf("the seed also fails without the bug: %v", r)
					}
					return
				} else if r.Failure != nil {
					others[r.Failure.Check]++
				}
				test.cfg.Seed++
			}
			t.Errorf("the check %q passed in %d seeds; other failures: %v", test.check, maxSeeds, others)
		})
	}
}
