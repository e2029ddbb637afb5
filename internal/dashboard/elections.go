package dashboard

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/raftdv"
)

// maxSteps bounds what is kept of one election.
const maxSteps = 32

// An Election is what one member says of an election, so that all its times are of one clock. Times are in milliseconds.
type Election struct {
	At       int64  `json:"at"` // when it ended
	Term     uint64 `json:"term"`
	Leader   string `json:"leader"`
	Previous string `json:"lost"`
	// Reason is why Lost was suspected.
	Reason string `json:"reason"`
	// Detection is from the last sign of Lost to the start, Took from there to a leader. Both are 0 where no arbiter has
	// measured it: with stock members, and after a handover.
	Detection float64        `json:"detection"`
	Duration  float64        `json:"took"`
	Rounds    int            `json:"rounds"`
	Reporter  string         `json:"witness"`
	Steps     []electionStep `json:"steps"`
}

// An event is a step of an election, At so long after the last sign of the old leader.
type electionStep struct {
	At    float64 `json:"at"`
	Round bool    `json:"round"`
	Text  string  `json:"text"`
}

func summarizeElection(e *raftdv.LastElection) *Election {
	return &Election{
		At: e.Ended.UnixMilli(), Term: e.Term, Leader: clip(e.Leader, maxName), Previous: clip(e.Previous, maxName), Reason: clip(e.Reason, maxName),
		Detection: sanitize(e.Detection), Duration: sanitize(e.Duration), Rounds: e.Rounds,
	}
}

// recordElection keeps the best account of each term: one that was measured, with all its rounds, with steps, by the winner.
func (m *model) recordElection(a *Election) {
	quality := func(a *Election) []bool {
		return []bool{a.Duration+a.Detection > 0, a.Reporter != "", a.Reporter == a.Leader}
	}
	i, found := slices.BinarySearchFunc(m.elections, a.Term, func(e *Election, term uint64) int { return cmp.Compare(e.Term, term) })
	if !found {
		m.elections = keepLast(slices.Insert(m.elections, i, a), maxElections)
		return
	}
	old := m.elections[i]
	if cmp.Or(cmp.Compare(a.Rounds, old.Rounds), slices.CompareFunc(quality(a), quality(old), compareBool)) > 0 {
		m.elections[i] = a
	}
	m.elections[i].Previous = cmp.Or(m.elections[i].Previous, old.Previous, a.Previous)
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}

// A witness follows the events of one member.
type electionTracker struct {
	events     []raftdv.Event // since the last leader
	leaderTerm uint64         // its term
}

// observe takes an event of an election, and returns the account that it ends, if any.
func (w *electionTracker) observe(e *raftdv.Event) *Election {
	switch e.Election.Kind {
	case election.EventLate.String(), election.EventAttemptTimeout.String():
		return nil
	case election.EventRound.String():
		if e.Election.Term <= w.leaderTerm { // a row tells who leads before the vote requests arrive
			return nil
		}
	}
	if w.events = keepLast(append(w.events, *e), maxSteps); e.Election.Kind != election.EventElected.String() {
		return nil
	}
	events := w.events
	w.events, w.leaderTerm = nil, e.Election.Term
	a := summarizeElection(&raftdv.LastElection{Ended: e.Time, Term: e.Election.Term, Leader: e.Peer, Detection: e.Election.Detection, Duration: e.Election.Duration})
	a.Reporter = clip(e.Member, maxName)
	switch {
	case a.Detection+a.Duration > 0:
		a.addSteps(events, e.Time)
	case e.Peer != e.Member: // it may hear of a leader that was elected long ago
		return nil
	}
	return a
}

func (a *Election) addSteps(events []raftdv.Event, end time.Time) {
	for _, e := range events {
		at := a.Detection + a.Duration - float64(end.Sub(e.Time))/float64(time.Millisecond)
		if at < 0 { // before the last sign of the old leader: it came to nothing
			continue
		}
		s := electionStep{At: at, Text: clip(e.String(), maxText)}
		switch e.Election.Kind {
		case election.EventSuspected.String():
			a.Reason = clip(e.Election.Reason, maxName)
		case election.EventStarted.String():
			a.Previous = clip(e.Peer, maxName)
		case election.EventElected.String():
			s.Text = a.Leader + " leads"
		case election.EventRound.String():
			if slices.ContainsFunc(a.Steps, func(o electionStep) bool { return o.Text == s.Text }) {
				continue
			}
			s.Round = true
			a.Rounds++
		}
		a.Steps = append(a.Steps, s)
	}
}
