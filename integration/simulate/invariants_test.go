package simulate

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/sweep"
)

var (
	testSeeds = flag.Int("seeds", sweep.Size(1, 2), "number of seeds for each cluster size")
	elections = flag.String("elections", "on", "election mode: off, observe or on")
	firstSeed = flag.Uint64("first-seed", 1, "first seed")
)

var testMembers = sweep.Size([]int{3, 5}, []int{3, 5, 7})

// run calls Run and fails the test on error.
func run(t testing.TB, cfg Config) *Report {
	t.Helper()
	r, err := Run(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// invariants lists the IDs that TestInvariantsHoldAndInjectedBugsAreCaught reports on. Each ID is the name
// of a check or the prefix of several.
var invariants = []string{
	"F1", "F2", "F3", "R1",
	"E1", "E2", "E3", "E4", "E6", "E7", "E8",
	"B1", "B2", "O1", "O2", "O3", "O6", "O7", "O8", "O9", "V1", "V2",
	"C1", "C2", "C3", "C4", "C7", "Q1", "Q2", "L1", "X1", "X4",
	"H1", "H4", "H11", "I1", "A2", "health", "raft", "linearizable",
}

func of(check, id string) bool { return check == id || strings.HasPrefix(check, id+":") }

// evidence describes how often the runs exercised an invariant.
func (s *Summary) evidence(id string) (what string, ok bool) {
	var all Report
	inside := 0
	outside := 0
	for _, z := range s.sizes {
		inside += total(z.Inside)
		outside += total(z.Outside)
		all.EarlyCommits += z.EarlyCommits
		all.QuorumReads += z.QuorumReads
		all.GatheredReads += z.GatheredReads
		all.Confirmations += z.Confirmations
		all.Retries += z.Retries + z.DropRetries
		all.OrderedPuts += z.OrderedPuts
		all.Rollbacks += z.Rollbacks - z.UnsafeRollbacks // Those end a run before its final checks.
		all.Elections += z.Elections
		all.PlacementTransfers += z.PlacementTransfers
		all.Held += z.Held
		all.Endorsements += z.Endorsements
		all.Views += z.Views
		all.SyntheticFrames += z.SyntheticFrames
		all.OrderedMessages += z.OrderedMessages
		all.BypassEpisodes += z.BypassEpisodes
		all.Delivered += z.Delivered
		all.Relayed += z.Relayed
	}

	switch id {
	case "E1":
		return fmt.Sprintf("%d elections inside its assumption and %d outside", inside, outside), true
	case "E2":
		return fmt.Sprintf("%d elections", all.Elections), true
	case "E3":
		return fmt.Sprintf("%d messages held", all.Held), true
	case "E4":
		return fmt.Sprintf("%d endorsements", all.Endorsements), true
	case "E7", "E8":
		return fmt.Sprintf("%d transfers for placement", all.PlacementTransfers), true
	case "B1", "V1", "V2":
		return fmt.Sprintf("%d views installed", all.Views), true
	case "C1", "C2", "C3", "C4", "C7":
		return fmt.Sprintf("%d commits known early", all.EarlyCommits), true
	case "H1", "H4", "H11":
		return fmt.Sprintf("%d disk rollbacks", all.Rollbacks), true
	case "L1":
		return fmt.Sprintf("%d confirmations", all.Confirmations), true
	case "X1":
		return fmt.Sprintf("%d retries", all.Retries), true
	case "X4":
		return fmt.Sprintf("%d puts of Nodes", all.OrderedPuts), true
	case "Q2":
		return fmt.Sprintf("%d reads that shared a request", all.GatheredReads), true
	case "Q1":
		return fmt.Sprintf("%d quorum reads", all.QuorumReads), true
	case "B2", "O1", "O2", "O3", "O6", "O7":
		return fmt.Sprintf("%d deliveries with %d synthetic frames", all.Delivered, all.SyntheticFrames), true
	case "O8":
		return fmt.Sprintf("%d episodes of bypassing", all.BypassEpisodes), true
	case "O9":
		return fmt.Sprintf("%d ordered messages", all.OrderedMessages), true
	}
	return "", false
}
