package demo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/core/engine"
)

const (
	maxRounds = 3
	// electionMembers leaves a majority after the crashes of the leader and two nominees.
	electionMembers = 7
	electionTrials  = 5
	attackSeed      = 1
)

// showElections simulates elections in which up to two nominees crash.
func (r *run) showElections(ctx context.Context) error {
	r.heading("2. Elections in at most three rounds (simulated: %d members, the worst of %d trials)",
		electionMembers, electionTrials)

	stories := []string{"The leader crashes:", "So does the first nominee:", "So does the second:"}
	for nominees, story := range stories {
		var rounds int
		var termRise uint64
		var slowest time.Duration
		for seed := range uint64(electionTrials) {
			result, err := simulateElection(engine.Defaults(), nominees, seed)
			if err := errors.Join(err, context.Cause(ctx)); err != nil {
				return err
			}
			rounds = max(rounds, result.Rounds)
			termRise = max(termRise, result.Terms)
			slowest = max(slowest, result.TimeToLeader)
		}
		r.detail("%-26s a new leader in round %d (term +%d), after %d ms",
			story, rounds, termRise, slowest.Milliseconds())
	}

	r.detail("A round is a term in which vote requests were delivered. Stock raft usually needs one too,")
	r.detail("but first waits for its timeout. The bound does not hold under heavy packet loss.")
	return nil
}

// simulateElection crashes the leader, and then the given number of nominees when they ask for votes. It
// fails unless a leader is elected within maxRounds delivered campaigns, which is stricter than as many rounds.
func simulateElection(options engine.Options, nominees int, seed uint64) (*simulate.LabResult, error) {
	link, err := sim.ModelByName("ethernet")
	if err != nil {
		return nil, err
	}

	faults := timeline.Timeline{{Fault: timeline.Crash, Target: timeline.Leader}}
	if nominees > 0 {
		faults = append(faults, timeline.Step{Fault: timeline.Crash, Target: timeline.Nominee, Count: nominees})
	}

	cfg := simulate.Config{Seed: seed, Members: electionMembers, Duration: 500 * time.Millisecond, Options: options}
	result, err := simulate.RunLab(cfg, simulate.Lab{
		Link:        link,
		Heartbeat:   100 * time.Millisecond,
		Election:    time.Second,
		PreVote:     true,
		CheckQuorum: true,
		RowAcks:     true,
		Retransmit:  true,
		Timeline:    faults,
		WarmUp:      200 * time.Millisecond,
		Rate:        20,
		Size:        simulate.MinWriteSize,
	})
	switch {
	case err != nil:
		return nil, err
	case len(result.Failures) > 0:
		return nil, fmt.Errorf("the simulated election failed a check: %v", result.Failures)
	case !result.HasLeader:
		return nil, fmt.Errorf("the simulated election found no leader within %v", cfg.Duration)
	case timeline.Missed(result.Faults) > 0:
		return nil, fmt.Errorf("%d crashes of the simulated election did not happen", timeline.Missed(result.Faults))
	case result.GaveUp > 0:
		return nil, errors.New("the arbiter gave up the simulated election")
	case result.DeliveredCampaigns > maxRounds:
		return nil, fmt.Errorf("the simulated election took %d campaigns, want at most %d",
			result.DeliveredCampaigns, maxRounds)
	}
	return result, nil
}

// showAttack simulates a leader that equivocates.
func (r *run) showAttack(ctx context.Context) error {
	r.heading("3. A Byzantine member is identified (simulated: %d members, --dv-audit=strict)", minMembers)
	outcome, err := simulateAttack("two-logs")
	if err != nil {
		return err
	}

	exposed := outcome.Found[audit.Exposed]
	r.detail("The leader sends different entries to its followers.")
	r.detail("After %d ms, %d of %d honest members hold evidence, and none of them is accused:",
		slices.Max(exposed).Milliseconds(), len(exposed), outcome.Honest)
	r.detail("%q (%d bytes, signatures verified)", outcome.Evidence, len(outcome.Evidence.Bytes()))
	r.detail("Strict audit is not the default, and some other attacks are missed.")
	return context.Cause(ctx)
}

// simulateAttack runs the named attack. It fails unless all honest members expose the attacker with valid evidence.
func simulateAttack(name string) (*byzantine.Outcome, error) {
	attack, err := byzantine.Find(name)
	if err != nil {
		return nil, err
	}

	const strict = true
	outcome, err := simulate.Attack(attack, minMembers, strict, attackSeed)
	if err != nil {
		return nil, err
	}
	if !outcome.Is(audit.Exposed) {
		return nil, fmt.Errorf("the attacker was not exposed to all honest members: %v", outcome)
	}

	// Parsing checks that both statements are signed, and that they contradict each other.
	if _, err := audit.ParseEvidence(outcome.Evidence.Bytes()); err != nil {
		return nil, fmt.Errorf("verify the evidence: %w", err)
	}
	return outcome, nil
}
