package dashboard

import (
	"cmp"
	"slices"
	"time"

	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// minNoteDuration is the duration below which a problem is not kept in the history. Short ones are normal,
// because members are not polled at exactly the same time and a starting member needs a moment to connect.
// That does not apply to findings and critical problems.
const minNoteDuration = 3 * PollInterval / 2

const (
	// kindSuspicion is the kind of the failure detector's events.
	kindSuspicion survey.Kind = "suspicion"
	// kindGap is the kind of a time during which nothing was observed.
	kindGap survey.Kind = "gap"
)

const gapText = "the cluster was not observed"

// A note is an entry of the history: a current or past problem, or an event.
type note struct {
	problem  survey.Problem // its title identifies an ongoing problem even if the text changes
	worst    survey.Problem // the problem at its worst
	reported time.Time      // identifies a member's event, by its time on that member's clock
	Kind     survey.Kind    `json:"kind"`
	// Text describes a problem as it was last seen, and as it was at its worst once it has ended. Until then, Worst
	// has the detail of a worse reading, if there was one.
	Text  string `json:"text"`
	Worst string `json:"worst"`
	// These fields are those of the problem, if there is one.
	Severity survey.Severity `json:"severity"`
	Warns    bool            `json:"warns"`
	Advice   string          `json:"advice"`
	Runbook  string          `json:"runbook"`
	// From and To are Unix times in milliseconds. To is zero until the problem is seen to have ended, and
	// equals From for an instantaneous event.
	From int64 `json:"from"`
	To   int64 `json:"to"`
	// Unobserved is set if nothing has shown, for some time after Seen, whether the problem persisted. It may
	// have ended at any time between Seen and To.
	Unobserved bool  `json:"unobserved"`
	Seen       int64 `json:"seen"`
	// Interrupted is set if there was such a time before Seen.
	Interrupted bool `json:"interrupted"`
	// Became is the title of the problem that this one has turned into, instead of being resolved. Worsened is set if
	// that is more severe.
	Became   string `json:"became"`
	Worsened bool   `json:"worsened"`
}

func (m *Model) addNote(n *note) {
	m.notes = append(m.notes, n)
	m.trimNotes()
}

// addInstantNote records something instantaneous that a poll has shown.
func (m *Model) addInstantNote(kind survey.Kind, at time.Time, text string) {
	m.addNote(&note{Kind: kind, Text: text, From: at.UnixMilli(), To: at.UnixMilli()})
}

// addEventNote records a member's event unless it is already recorded.
func (m *Model) addEventNote(kind survey.Kind, e *status.Event) {
	text := m.text(e.Member.String() + " reports: " + e.String())
	isSame := func(n *note) bool { return n.Text == text && n.reported.Equal(e.Time) }
	if slices.ContainsFunc(m.notes, isSame) {
		return
	}

	at := m.localTime(e).UnixMilli()
	m.addNote(&note{reported: e.Time, Kind: kind, Text: text, From: at, To: at})
}

// trimNotes drops the oldest notes, except those of current problems, until at most maxNotes remain.
func (m *Model) trimNotes() {
	slices.SortStableFunc(m.notes, func(a, b *note) int { return cmp.Compare(a.From, b.From) })

	extra := len(m.notes) - maxNotes
	m.notes = slices.DeleteFunc(m.notes, func(n *note) bool {
		if n.To == 0 && !n.Unobserved {
			return false
		}
		extra--
		return extra >= 0
	})
}

// track starts a note for each new problem, and ends the notes of the problems that are seen to be over.
func (m *Model) track(now time.Time) {
	open := make(map[string]*note)
	for _, n := range m.notes {
		if n.To == 0 {
			open[n.problem.Title] = n
		}
	}

	// Two members may have the same name, and so two problems the same title.
	shown := make(map[string]bool)
	var begun []survey.Problem
	for _, p := range m.current.Problems {
		if p.Past || shown[p.Title] {
			continue
		}
		shown[p.Title] = true

		if n := open[p.Title]; n != nil {
			n.update(p, now)
		} else {
			begun = append(begun, p)
			m.notes = append(m.notes, new(noteOf(p, now)))
		}
	}

	m.notes = slices.DeleteFunc(m.notes, func(n *note) bool {
		return n.To == 0 && !shown[n.problem.Title] && !m.settle(n, begun, now)
	})

	for _, p := range m.current.Problems {
		if p.Past && !m.hasNoted(&p) {
			m.notes = append(m.notes, new(noteOf(p, now)))
		}
	}
	m.trimNotes()
}

// update records that the problem of an open note is seen again.
func (n *note) update(p survey.Problem, now time.Time) {
	next := noteOf(p, now)
	next.From = n.From
	next.Interrupted = n.Interrupted || n.Unobserved || !isRecent(time.UnixMilli(n.Seen), now)

	if n.worst.IsWorseThan(&p) {
		next.worst = n.worst
		if n.worst.Detail != p.Detail {
			next.Worst = n.worst.Detail
		}
	}
	*n = next
}

// end closes a note, which describes its problem at its worst from then on.
func (n *note) end(now time.Time) {
	n.To = now.UnixMilli()
	n.Text = n.worst.Text()
	n.Severity = n.worst.Severity
	n.Worst = ""
}

// hasNoted reports whether the history covers a past problem. The time of that problem varies a little between
// rounds, because each converts it from a member's clock.
func (m *Model) hasNoted(p *survey.Problem) bool {
	return slices.ContainsFunc(m.notes, func(n *note) bool {
		return n.problem.Title == p.Title && (n.To == 0 || n.To >= p.Time.Add(-maxAge).UnixMilli())
	})
}

// settle updates the note of a problem that the current assessment lacks, and reports whether it is worth keeping.
// begun lists the problems that are new in that assessment, the most severe first.
func (m *Model) settle(n *note, begun []survey.Problem, now time.Time) (keep bool) {
	next := slices.IndexFunc(begun, func(p survey.Problem) bool { return p.Continues(&n.problem) })
	if next >= 0 {
		n.Became = begun[next].Title
		n.Worsened = survey.CompareSeverity(begun[next].Severity, n.Severity) > 0
	}

	seen := time.UnixMilli(n.Seen)
	isOver := next >= 0 || m.current.Refutes(&n.problem)
	n.Unobserved = !isOver || !isRecent(seen, now)
	if isOver {
		n.end(now)
	}

	if n.Kind == survey.KindFinding || n.Severity == survey.Critical {
		return true
	}
	lasted := seen.Sub(time.UnixMilli(n.From)) + min(now.Sub(seen), PollInterval)
	return lasted >= minNoteDuration
}

// noteOf returns the note for a problem that is seen at the given time.
func noteOf(p survey.Problem, now time.Time) note {
	n := note{
		problem:  p,
		worst:    p,
		Kind:     p.Kind,
		Text:     p.Text(),
		Severity: p.Severity,
		Warns:    p.Warns(),
		Advice:   p.Advice,
		Runbook:  p.Runbook,
		From:     now.UnixMilli(),
		Seen:     now.UnixMilli(),
	}
	if !p.Time.IsZero() {
		n.From = p.Time.UnixMilli()
	}
	if p.Past {
		n.To = n.From
	}
	return n
}
