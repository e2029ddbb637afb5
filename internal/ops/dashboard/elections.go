package dashboard

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// maxSteps bounds the number of events that are kept for one election.
const maxSteps = 32

// An Election describes one election as seen by a single member, so that all its times come from
// one clock. Times are in milliseconds.
type Election struct {
	At       int64  `json:"at"` // when the election ended
	Term     uint64 `json:"term"`
	Leader   string `json:"leader"`
	Previous string `json:"previous"`
	// Transfer is set if the previous leader has handed over, and Motive then says why, if that is known. Any other
	// election with a previous leader counts as a failover.
	Transfer bool   `json:"transfer"`
	Motive   string `json:"motive"`
	// Reason is why the previous leader was suspected.
	Reason string `json:"reason"`
	// Detection is the time from the last message of the previous leader to the start of the
	// election, and Duration is the time from then until a leader was elected. Both are zero if the
	// election was not measured, as with stock members or after a leadership transfer.
	Detection float64 `json:"detection"`
	Duration  float64 `json:"duration"`
	Rounds    int     `json:"rounds"`
	TermRise  uint64  `json:"rise"` // 0 if it is unknown
	// Outage is for how long there is known to have been no leader, or zero if the members have measured as much. They
	// measure less if they were paused or have restarted. LowerBound is set if they may have, and nothing says by how
	// much: the dashboard has seen no member at all, or one that took part had been cut off until then.
	Outage     float64        `json:"outage"`
	LowerBound bool           `json:"lowerBound"`
	Reporter   string         `json:"reporter"`
	Steps      []electionStep `json:"steps"`
}

// An electionStep is an event during an election. At is the number of milliseconds since the last
// message of the previous leader.
type electionStep struct {
	At    float64 `json:"at"`
	Round bool    `json:"round"` // whether this is the first campaign for its term
	Text  string  `json:"text"`
}

func summarizeElection(e *status.LastElection) *Election {
	return &Election{
		At:        e.Ended.UnixMilli(),
		Term:      e.Term,
		Leader:    optionalID(e.Leader),
		Previous:  optionalID(e.Previous),
		Reason:    survey.Clip(e.Reason, survey.MaxName),
		Detection: sanitize(e.Detection),
		Duration:  sanitize(e.Duration),
		Rounds:    e.Rounds,
		TermRise:  e.TermRise,
	}
}

// recordElection keeps the best report of each term's election.
func (m *Model) recordElection(a *Election) {
	// The names are filled in now, so that they outlast the removal of a member.
	a.Leader = m.text(a.Leader)
	a.Previous = m.text(a.Previous)
	a.Reporter = m.text(a.Reporter)
	for i := range a.Steps {
		a.Steps[i].Text = m.text(a.Steps[i].Text)
	}

	i, found := slices.BinarySearchFunc(m.elections, a.Term, func(e *Election, term uint64) int {
		return cmp.Compare(e.Term, term)
	})
	if !found {
		m.elections = keepLast(slices.Insert(m.elections, i, a), maxElections)
		return
	}

	old := m.elections[i]
	if compareReports(a, old) > 0 {
		m.elections[i] = a
	}
	if !a.measured() {
		a.Transfer = old.Transfer
		a.Motive = old.Motive
	}

	// Only the worse report may know the previous leader, and what has happened before the election.
	best := m.elections[i]
	best.Previous = cmp.Or(best.Previous, old.Previous, a.Previous)
	best.Outage = max(old.Outage, a.Outage)
	best.LowerBound = old.LowerBound || a.LowerBound
}

// markTransfers marks the elections that the members report as transfers. One that was measured is none, because a
// majority has suspected the leader, whatever that had intended.
func (m *Model) markTransfers() {
	for _, x := range m.current.Members {
		if x.State == nil {
			continue
		}

		for _, t := range x.State.Transfers {
			for _, e := range m.elections {
				if e.Term == t.Term && e.Leader == m.text(t.To.String()) && !e.measured() {
					e.Transfer = true
					e.Previous = m.text(t.From.String())
					e.Motive = cmp.Or(e.Motive, m.text(motive(&t)))
				}
			}
		}
	}
}

// motive returns a clause that says why leadership was transferred, or "" if t does not say.
func motive(t *status.Transfer) string {
	switch t.Reason {
	case engine.ForOperator:
		return "an operator asked for it"
	case engine.ForShutdown:
		return t.From.String() + " was shutting down"
	case engine.ForPriority:
		return t.To.String() + " has a higher priority"
	case engine.ForDistance:
		return t.To.String() + " is nearer to a majority"
	case engine.ForHealth:
		return fmt.Sprintf("%s was impaired (%s)", t.From, t.Cause)
	}
	return t.Reason
}

// compareReports orders two reports of one election by quality. It prefers the report with the most
// rounds, then one with timings, then one with steps, then the winner's own.
func compareReports(a, b *Election) int {
	return cmp.Or(
		cmp.Compare(a.Rounds, b.Rounds),
		compareBool(a.measured(), b.measured()),
		compareBool(a.Reporter != "", b.Reporter != ""),
		compareBool(a.Reporter == a.Leader, b.Reporter == b.Leader),
	)
}

func (a *Election) measured() bool {
	return a.Detection+a.Duration > 0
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

// An electionTracker assembles elections from the events of one member.
type electionTracker struct {
	events     []status.Event  // since the last leader was elected
	leaderTerm uint64          // term of the last leader
	leader     fabric.MemberID // the last leader

	// ledUntil is when the member last worked, if it was that leader and has stepped down.
	ledUntil time.Time
	// cutOff is set while the member hears no majority, and rejoined is when that last ended.
	cutOff   bool
	rejoined time.Time
}

// observeHealth processes a health event.
func (w *electionTracker) observeHealth(e *status.Event) {
	if e.Peer != e.Member {
		return
	}

	if w.cutOff {
		w.rejoined = e.Time
	}
	w.cutOff = e.Health.Cause == status.CutOff
}

// observe processes an election event. It returns the election that the event completes, or nil.
func (w *electionTracker) observe(e *status.Event) *Election {
	switch e.Election.Kind {
	case election.EventLate.String():
		return nil
	case election.EventCampaign.String():
		// Ignore events of an election that is already decided. They can arrive late, because a
		// member may learn of the winner before the vote requests reach it.
		if e.Election.Term <= w.leaderTerm {
			return nil
		}
	case election.EventSuspected.String():
		if w.leader == e.Member && w.ledUntil.IsZero() && e.Election.Reason == election.ReasonLost {
			w.ledUntil = e.Time.Add(-milliseconds(e.Election.Duration))
		}
	}

	w.events = keepLast(append(w.events, *e), maxSteps)
	if e.Election.Kind != election.EventElected.String() {
		return nil
	}

	before := *w
	w.events = nil
	w.ledUntil = time.Time{}
	w.leaderTerm = e.Election.Term
	w.leader = e.Peer

	a := summarizeElection(&status.LastElection{
		Ended:     e.Time,
		Term:      e.Election.Term,
		Leader:    e.Peer,
		Detection: e.Election.Detection,
		Duration:  e.Election.Duration,
		TermRise:  e.Election.TermRise,
	})
	a.Reporter = optionalID(e.Member)

	switch {
	case a.measured():
		a.addSteps(before.events, e.Time)
	case e.Peer != e.Member:
		// Ignore this event, because a member that has just started reports the current leader as
		// elected even if that election took place long ago.
		return nil
	}

	a.addPrelude(&before, e.Time)
	return a
}

// addPrelude adds what the reporter has seen before the election began. The members that end a loss of the quorum
// measure only from their return.
func (a *Election) addPrelude(before *electionTracker, end time.Time) {
	began := end.Add(-milliseconds(a.Detection + a.Duration))
	a.LowerBound = before.cutOff || before.rejoined.After(began)
	if !before.ledUntil.IsZero() {
		a.Outage = float64(end.Sub(before.ledUntil).Milliseconds())
	}

	if a.LowerBound || a.Outage > 0 {
		a.Previous = cmp.Or(a.Previous, optionalID(before.leader))
	}
}

func milliseconds(ms float64) time.Duration {
	return time.Duration(sanitize(ms) * float64(time.Millisecond))
}

func (a *Election) addSteps(events []status.Event, end time.Time) {
	rounds := map[uint64]bool{} // by term
	for _, e := range events {
		at := a.Detection + a.Duration - float64(end.Sub(e.Time))/float64(time.Millisecond)
		if at < 0 {
			// The previous leader was still alive after this event, so it did not lead to this election.
			continue
		}

		s := electionStep{At: at, Text: survey.Clip(e.String(), survey.MaxText)}
		switch e.Election.Kind {
		case election.EventSuspected.String():
			a.Reason = survey.Clip(e.Election.Reason, survey.MaxName)
		case election.EventStarted.String():
			a.Previous = optionalID(e.Peer)
		case election.EventElected.String():
			s.Text = a.Leader + " becomes leader"
		case election.EventCampaign.String():
			// The text names the candidate and the term, so an equal text is the same campaign.
			if slices.ContainsFunc(a.Steps, func(o electionStep) bool { return o.Text == s.Text }) {
				continue
			}
			s.Round = !rounds[e.Election.Term]
			rounds[e.Election.Term] = true
		}
		a.Steps = append(a.Steps, s)
	}
	a.Rounds = len(rounds)
}
