package election

import (
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A planted bug changes an arbiter after every input, or what drives it. The check for it has to
// catch it.
var plantedBugs = []struct {
	name   string
	how    error
	voters int
	plant  func(*electionRun)
}{
	{"endorses by its lower bound only, and takes others' upper bounds for settled", errE1, 5, func(k *electionRun) {
		k.unequal, k.plan = true, nil
		k.setup.tamper = func(a *Arbiter) {
			a.position.lower = entry{a.position.lower.term, 5}
			a.position.upper, a.position.pending, a.position.overflow = a.position.lower, nil, entry{}
		}
	}},
	{"does not check whether the nominee is behind", errE1, 5, func(k *electionRun) {
		k.unequal, k.plan = true, nil
		k.setup.tamper = forgetLogs
	}},
	{"endorses twice in an attempt", errE4, 5, func(k *electionRun) {
		k.setup.tamper = func(a *Arbiter) {
			if a.endorsing && a.endorsement.nominee != a.cfg.Self {
				a.endorsing, a.excluded = false, append(a.excluded, a.endorsement.nominee)
				a.endorsement.attempt--
			}
		}
	}},
	{"endorses right after a restart", errE4, 4, func(k *electionRun) {
		k.plan = []crash{{at: atEndorsed}, {at: atEndorsed}}
		k.restartDelay = time.Millisecond
		k.setup.tamper = func(a *Arbiter) { a.startedAt = -time.Hour }
	}},
	{"is nominated by itself alone", errE1, 5, func(k *electionRun) {
		k.plan = nil
		k.setup.tamper = func(a *Arbiter) {
			if a.fenced {
				a.members.Voters = []fabric.MemberID{a.cfg.Self}
			}
		}
	}},
	{"gives up its nominee at once", errE1, 5, func(k *electionRun) {
		k.plan = nil
		k.setup.tamper = func(a *Arbiter) { a.cfg.AttemptTimeout = time.Millisecond }
	}},
	{"endorses anew while its last word is out", errE1, 7, func(k *electionRun) {
		k.plan, k.setup.lossy = nil, true
		k.setup.tamper = forgetEndorsement
	}},
	{"takes its word back as soon as anything happens", errAttempts, 5, func(k *electionRun) {
		k.setup.tamper = func(a *Arbiter) { a.endorsing = false }
	}},
	{"holds without bound", errE3, 3, func(k *electionRun) {
		k.plan, k.slow, k.setup.synchronizedTicks = nil, true, true
		k.setup.tamper = func(a *Arbiter) {
			for i := range a.held {
				a.held[i].until = endless
			}
		}
	}},
	{"restarts with an empty disk", errE2, 3, func(k *electionRun) {
		k.setup.loseDisk, k.skipBoundCheck = true, true
		k.plan = []crash{{at: atFirstGrant}}
	}},
	{"lets every pre-vote pass", errE1, 7, func(k *electionRun) {
		k.slow, k.plan, k.setup.neverHold, k.setup.synchronizedTicks = true, nil, true, true
		k.setup.tamper = func(a *Arbiter) { a.pledgedTo, a.preCandidate = 0, preCandidate{} }
	}},
}

// forgetEndorsement is a bug: a member endorses again while its last endorsement still binds.
func forgetEndorsement(a *Arbiter) {
	if a.endorsing && a.now > a.endorsedAt+time.Millisecond {
		a.endorsing, a.excluded = false, append(a.excluded, a.endorsement.nominee)
	}
}

// forgetLogs is a bug: all logs look the same.
func forgetLogs(a *Arbiter) {
	for _, p := range a.peers {
		p.row.lower, p.row.upper = entry{}, entry{}
	}
	a.position.lower, a.position.upper, a.position.pending, a.position.overflow = entry{}, entry{}, nil, entry{}
}

// TestCheckersCatchPlantedBugs: every check can fail.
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
			t.Errorf("not caught as %v in %d elections", b.how, most)
		})
	}
}
