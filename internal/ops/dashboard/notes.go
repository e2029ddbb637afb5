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
const minNoteDuration = 3 * PollInterval / 2

// kindSuspicion is the kind of the failure detector's events.
const kindSuspicion survey.Kind = "suspicion"

// A note describes a current or past problem or event.
type note struct {
	title    string      // identifies an ongoing problem even if its text changes
	reported time.Time   // identifies a member's event, by its time on that member's clock
	Kind     survey.Kind `json:"kind"`
	Text     string      `json:"text"`
	Critical bool        `json:"critical"`
	// From and To are Unix times in milliseconds. To is zero while the problem is ongoing, and
	// equals From for an instantaneous event.
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// addInstantNote records something instantaneous that a poll has shown.
func (m *model) addInstantNote(kind survey.Kind, at time.Time, text string) {
	m.notes = append(m.notes, &note{Kind: kind, Text: text, From: at.UnixMilli(), To: at.UnixMilli()})
	m.trimNotes()
}

// addEventNote records a member's event unless it is already recorded.
func (m *model) addEventNote(kind survey.Kind, e *status.Event) {
	text := m.text(e.Member.String() + " reports: " + e.String())
	isSame := func(n *note) bool { return n.Text == text && n.reported.Equal(e.Time) }
	if slices.ContainsFunc(m.notes, isSame) {
		return
	}

	at := m.localTime(e).UnixMilli()
	m.notes = append(m.notes, &note{reported: e.Time, Kind: kind, Text: text, From: at, To: at})
	m.trimNotes()
}

// trimNotes drops the oldest finished notes until at most maxNotes remain.
func (m *model) trimNotes() {
	slices.SortStableFunc(m.notes, func(a, b *note) int { return cmp.Compare(a.From, b.From) })

	extra := len(m.notes) - maxNotes
	m.notes = slices.DeleteFunc(m.notes, func(n *note) bool {
		if n.To == 0 {
			return false
		}
		extra--
		return extra >= 0
	})
}

// track starts a note for each new problem, and ends the notes of problems that are no longer found.
// Findings are not tracked, because the members remember them.
func (m *model) track(now time.Time) {
	ongoing := make(map[string]*note)
	for _, n := range m.notes {
		if n.To == 0 {
			ongoing[n.title] = n
		}
	}

	// Two members may have the same name, and so two problems the same title.
	seen := make(map[string]bool)
	for _, p := range m.current.Problems {
		if p.Kind == survey.KindFinding || seen[p.Title] {
			continue
		}
		seen[p.Title] = true

		if n := ongoing[p.Title]; n != nil {
			n.Text = p.Text()
			delete(ongoing, p.Title)
		} else {
			m.notes = append(m.notes, new(noteOf(&p, now)))
		}
	}

	for _, n := range ongoing {
		n.To = now.UnixMilli()
	}
	m.notes = slices.DeleteFunc(m.notes, func(n *note) bool {
		return ongoing[n.title] == n && n.To-n.From < minNoteDuration.Milliseconds()
	})
	m.trimNotes()
}

func noteOf(p *survey.Problem, from time.Time) note {
	n := note{
		title:    p.Title,
		Kind:     p.Kind,
		Text:     p.Text(),
		Critical: p.Severity == survey.Outage || p.Severity == survey.Critical,
		From:     from.UnixMilli(),
	}
	if p.Past {
		n.To = n.From
	}
	return n
}
