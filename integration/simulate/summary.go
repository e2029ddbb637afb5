package simulate

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
)

// A Summary aggregates reports by cluster size.
type Summary struct {
	sizes map[int]*sizeSummary
}

type sizeSummary struct {
	Report           // totals over all seeds
	seeds, failed    int
	seedsByMaxRounds map[int]int // number of seeds by their Report.MaxRounds
	failuresOf       map[string]int
	firstOfFailure   map[string]uint64
}

func newSummary() *Summary { return &Summary{sizes: map[int]*sizeSummary{}} }

func total(of map[string]int) (n int) {
	for _, k := range of {
		n += k
	}
	return n
}

func addCounts(to, from map[string]int) {
	for what, n := range from {
		to[what] += n
	}
}

// Failed returns the number of failed runs.
func (s *Summary) Failed() (n int) {
	for _, z := range s.sizes {
		n += z.failed
	}
	return n
}

func (s *Summary) add(r *Report) {
	z := s.sizes[r.Members]
	if z == nil {
		z = &sizeSummary{
			seedsByMaxRounds: map[int]int{},
			failuresOf:       map[string]int{},
			firstOfFailure:   map[string]uint64{},
		}
		z.Faults = map[string]int{}
		z.Inside = map[string]int{}
		z.Outside = map[string]int{}
		z.OutsideWhy = map[string]int{}
		z.Members = r.Members
		s.sizes[r.Members] = z
	}

	z.seeds++
	z.Simulated += r.Simulated
	z.Wall += r.Wall
	z.Events += r.Events
	addCounts(z.Faults, r.Faults)

	addCounts(z.Inside, r.Inside)
	addCounts(z.Outside, r.Outside)
	addCounts(z.OutsideWhy, r.OutsideWhy)
	z.InsideTime += r.InsideTime
	z.Failovers += r.Failovers
	z.FailoverTime += r.FailoverTime
	z.MaxFailoverTime = max(z.MaxFailoverTime, r.MaxFailoverTime)
	z.Held += r.Held
	z.Endorsements += r.Endorsements
	z.HealthTransfers += r.HealthTransfers
	z.PlacementTransfers += r.PlacementTransfers

	z.Rollbacks += r.Rollbacks
	z.Recovered += r.Recovered
	z.RollbackExits += r.RollbackExits
	z.ForgottenWrites += r.ForgottenWrites
	z.UnsafeRollbacks += r.UnsafeRollbacks

	z.EarlyCommits += r.EarlyCommits
	z.QuorumReads += r.QuorumReads
	z.GatheredReads += r.GatheredReads
	z.Confirmations += r.Confirmations
	z.Retries += r.Retries
	z.DropRetries += r.DropRetries
	z.Batches += r.Batches
	z.OrderedPuts += r.OrderedPuts
	z.RefusedPuts += r.RefusedPuts
	z.HeldAttempts += r.HeldAttempts

	z.Views += r.Views
	z.SyntheticFrames += r.SyntheticFrames
	z.OrderedMessages += r.OrderedMessages
	z.BypassEpisodes += r.BypassEpisodes
	z.Delivered += r.Delivered
	z.Relayed += r.Relayed

	z.Elections += r.Elections
	z.Rounds += r.Rounds
	z.GaveUp += r.GaveUp
	z.TermRise += r.TermRise
	z.Acked += r.Acked
	z.Reads += r.Reads
	z.Messages += r.Messages
	z.FromRows += r.FromRows
	z.Snapshots += r.Snapshots
	z.Reconfigs += r.Reconfigs
	z.Restarts += r.Restarts
	z.seedsByMaxRounds[r.MaxRounds]++

	if !r.Failed() {
		return
	}
	z.failed++
	check := r.Failures[0].Check
	z.failuresOf[check]++
	if z.failuresOf[check] == 1 {
		z.firstOfFailure[check] = r.Seed
	}
}

// Write prints the summary in human-readable form.
func (s *Summary) Write(w io.Writer) {
	for _, members := range slices.Sorted(maps.Keys(s.sizes)) {
		z := s.sizes[members]
		fmt.Fprintf(w, "%d members: %d seeds, %d failed; %v simulated in %v\n",
			members, z.seeds, z.failed, z.Simulated.Round(time.Second), z.Wall.Round(time.Millisecond))
		fmt.Fprintf(w, "  faults      %d:", z.faultsInjected())
		for i, kind := range slices.Sorted(maps.Keys(z.Faults)) {
			if i > 0 {
				fmt.Fprint(w, ",")
			}
			fmt.Fprintf(w, " %s %d", kind, z.Faults[kind])
		}

		fmt.Fprintf(w, "\n  elections   %d in %d rounds, %d given up, term +%d; seeds by their longest election:",
			z.Elections, z.Rounds, z.GaveUp, z.TermRise)
		for _, n := range slices.Sorted(maps.Keys(z.seedsByMaxRounds)) {
			fmt.Fprintf(w, " %d×%d", z.seedsByMaxRounds[n], n)
		}
		fmt.Fprintf(w, "\n  inside E1's assumption: %s (%v on average); outside: %s (%s)",
			counts(z.Inside), mean(z.InsideTime, total(z.Inside)), counts(z.Outside), counts(z.OutsideWhy))
		fmt.Fprintf(w, "\n  failovers   %d, %v on average, at most %v; %d endorsements, %d messages held",
			z.Failovers, mean(z.FailoverTime, z.Failovers), z.MaxFailoverTime.Round(time.Millisecond),
			z.Endorsements, z.Held)
		if z.Rollbacks > 0 {
			fmt.Fprintf(w, "\n  rollbacks   %s", z.describeRollbacks())
		}

		fmt.Fprintf(w, "\n  work        %d puts, %d gets, %d raft messages, %d reconstructed from rows; "+
			"%d restarts, %d snapshots, %d configurations\n",
			z.Acked, z.Reads, z.Messages, z.FromRows, z.Restarts, z.Snapshots, z.Reconfigs)
		z.writeTransfers(w)
		if s := z.Wall.Seconds(); s > 0 {
			fmt.Fprintf(w, "  speed       %.2f M fabric events/s, %.0f k raft messages/s\n",
				float64(z.Events)/s/1e6, float64(z.Messages)/s/1e3)
		}

		for _, check := range slices.Sorted(maps.Keys(z.failuresOf)) {
			fmt.Fprintf(w, "  FAILED      %s: %d seeds, the first is %d\n",
				check, z.failuresOf[check], z.firstOfFailure[check])
		}
	}
}
