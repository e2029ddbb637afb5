package replica

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/raftdv/dv/raftdv/replica"
)

// These begin the descriptions of violations.
const (
	notLinearizable = "the history is not linearizable"
	statesDiffer    = "states differ"
	appliedTwice    = "a command has two indexes"
	refusedApplied  = "a refused command was applied"
	termsOverlap    = "a confined command follows a later term"
	backupIsStale   = "a backup lacks an acknowledged command"
)

// A ledger records what all state machines have applied, and what clients were told. It checks the promises that a
// history does not show. Its methods are safe for concurrent use.
type ledger struct {
	mu         sync.Mutex
	states     map[uint64]string // by the index of their last command
	indexes    map[swap]uint64
	results    map[int]int // by the value that the command writes
	refusals   map[swap]error
	leaders    map[uint64]uint64 // for each term, the index of the state that Lead has returned with
	latest     uint64            // the highest index of an acknowledged command
	violations []string
}

func newLedger() *ledger {
	return &ledger{
		states:   map[uint64]string{},
		indexes:  map[swap]uint64{},
		results:  map[int]int{},
		refusals: map[swap]error{},
		leaders:  map[uint64]uint64{},
	}
}

// violate records a violation. The caller must hold mu.
func (l *ledger) violate(kind, format string, args ...any) {
	l.violations = append(l.violations, kind+": "+fmt.Sprintf(format, args...))
}

// applied records that a machine has applied command with the given result, and has reached the state s.
func (l *ledger) applied(command swap, result int, s state) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if index, ok := l.indexes[command]; ok && index != s.Index {
		l.violate(appliedTwice, "%+v has %d and %d", command, index, s.Index)
	}
	l.indexes[command] = s.Index
	l.results[command.Value] = result
	l.compare(s)
}

// compare checks that s equals all other states with its index. The caller must hold mu.
func (l *ledger) compare(s state) {
	got := fmt.Sprintf("%+v", s)
	if want, ok := l.states[s.Index]; !ok {
		l.states[s.Index] = got
	} else if got != want {
		l.violate(statesDiffer, "%s and %s", want, got)
	}
}

// opened checks the state of a member that has just started, which a snapshot may soon replace. committed is the index
// that its durable machine must have reached, or 0.
func (l *ledger) opened(s state, committed uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if s.Index < committed {
		l.violate(statesDiffer, "a member starts at index %d, but has committed %d", s.Index, committed)
	}
	l.compare(s)
}

// answered records the error with which the proposal of command has returned.
func (l *ledger) answered(command swap, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if err == nil {
		l.latest = max(l.latest, l.indexes[command])
	} else if !errors.Is(err, replica.ErrUnknownOutcome) {
		l.refusals[command] = err
	}
}

// leads records the index of a member's state after Lead has returned term.
func (l *ledger) leads(term, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if _, ok := l.leaders[term]; !ok {
		l.leaders[term] = index
	}
}

// acknowledged returns the highest index of an acknowledged command.
func (l *ledger) acknowledged() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.latest
}

// backedUp checks the state in a backup, which has begun after the given index was acknowledged.
func (l *ledger) backedUp(s state, acknowledged uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if s.Index < acknowledged {
		l.violate(backupIsStale, "it ends at index %d, before %d", s.Index, acknowledged)
	}
	l.compare(s)
}

// check returns all violations so far.
func (l *ledger) check() []string {
	l.mu.Lock()
	defer l.mu.Unlock()

	for command, index := range l.indexes {
		if err := l.refusals[command]; err != nil {
			l.violate(refusedApplied, "%+v has the index %d despite %q", command, index, err)
		}

		// A leader proposes only after Lead, so this also puts the confined commands in the order of their terms.
		for term, seen := range l.leaders {
			if command.Term != 0 && command.Term < term && index > seen {
				l.violate(termsOverlap, "%+v has the index %d, but term %d has begun after %d", command, index, term, seen)
			}
		}
	}
	return slices.Clone(l.violations)
}
