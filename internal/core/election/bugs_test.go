package election

import (
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// plantedBugs lists deliberate faults and the invariant that each must violate. A bug modifies
// either the arbiter's state after every input or the simulation around it.
var plantedBugs = []struct {
	name   string
	how    error
	voters int
	plant  func(*electionRun)
}{
	{"treats uncertain log positions as exact", errE1, 5, func(k *electionRun) {
		k.unequal, k.plan = true, nil
		k.setup.tamper = func(a *Arbiter) {
			a.raft.position.lower = entry{a.raft.position.lower.term, 5}
			a.raft.position.upper, a.raft.position.pending = a.raft.position.lower, nil
		}
	}},
	{"does not check whether the nominee's log is behind", errE1, 5, func(k *electionRun) {
		k.unequal, k.plan = true, nil
		k.setup.tamper = forgetLogs
	}},
	{"endorses twice in an attempt", errE4, 5, func(k *electionRun) {
		k.setup.tamper = func(a *Arbiter) {
			if a.endorser.binding && a.endorser.last.nominee != a.cfg.Self {
				a.endorser.binding, a.endorser.excluded = false, append(a.endorser.excluded, a.endorser.last.nominee)
				a.endorser.last.attempt--
			}
		}
	}},
	{"endorses right after a restart", errE4, 4, func(k *electionRun) {
		k.plan = []crash{{at: atEndorsed}, {at: atEndorsed}}
		k.restartDelay = time.Millisecond
		k.setup.tamper = func(a *Arbiter) { a.startedAt = -time.Hour }
	}},
	{"campaigns with only its own endorsement", errE1, 5, func(k *electionRun) {
		k.plan = nil
		k.setup.tamper = func(a *Arbiter) {
			if a.contest.fenced {
				a.roster.members.Voters = []fabric.MemberID{a.cfg.Self}
			}
		}
	}},
	{"abandons its nominee immediately", errE1, 5, func(k *electionRun) {
		k.plan = nil
		k.setup.tamper = func(a *Arbiter) { a.cfg.ElectionTimeout = 2 * time.Millisecond }
	}},
	{"endorses again while its last endorsement is binding", errE1, 7, func(k *electionRun) {
		k.plan, k.setup.lossy = nil, true
		k.setup.tamper = forgetEndorsement
	}},
	{"withdraws its endorsement after every input", errAttempts, 5, func(k *electionRun) {
		k.setup.tamper = func(a *Arbiter) { a.endorser.binding = false }
	}},
	{"holds messages forever", errE3, 3, func(k *electionRun) {
		k.plan, k.slow, k.setup.synchronizedTicks = nil, true, true
		k.setup.tamper = func(a *Arbiter) {
			a.cfg.ElectionTimeout = 100 * time.Millisecond
			for i := range a.filter.held {
				a.filter.held[i].until = endless
			}
		}
	}},
	{"restarts with an empty disk", errE2, 3, func(k *electionRun) {
		k.setup.loseDisk, k.skipBoundCheck = true, true
		k.plan = []crash{{at: atFirstGrant}}
	}},
	{"lets every pre-vote pass", errE1, 7, func(k *electionRun) {
		k.slow, k.plan, k.setup.neverHold, k.setup.synchronizedTicks = true, nil, true, true
		k.setup.tamper = func(a *Arbiter) { a.pledge.to, a.preVotes.best = 0, preCandidate{} }
	}},
}

// forgetEndorsement plants a bug that makes a member endorse a new nominee while its endorsement
// of the last one is still binding.
func forgetEndorsement(a *Arbiter) {
	if a.endorser.binding && a.now > a.endorser.givenAt+time.Millisecond {
		a.endorser.binding, a.endorser.excluded = false, append(a.endorser.excluded, a.endorser.last.nominee)
	}
}

// forgetLogs plants a bug that makes all logs look equal.
func forgetLogs(a *Arbiter) {
	for _, p := range a.roster.peers {
		p.row.lower, p.row.upper = entry{}, entry{}
	}
	a.raft.position.lower, a.raft.position.upper, a.raft.position.pending = entry{}, entry{}, nil
}

func TestCheckersCatchPlantedBugs(t *testing.T) {
	const most = 1500
	for _, b := range plantedBugs {
		t.Run(b.name, func(t *testing.T) {
			for seed := range uint64(most) {
				k := scenario(seed, b.voters, On)
				b.plant(&k)
				if _, err := k.run(); errors.Is(err, b.how) {
					t.Logf("seed %d: %v", seed, err)
					return
				}
			}
			t.Errorf("the bug did not violate %v in %d elections", b.how, most)
		})
	}
}
