package storm

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/simulate"
)

// This file arranges the log of a trial in rows, with a lane for each member.

const (
	// maxLaneRows bounds the rows of events that are drawn for a trial.
	maxLaneRows = 30
	// maxKeptInjections bounds the injections of each step that are drawn in addition to those rows.
	maxKeptInjections = 5
	// rowSpan bounds the time between the first and the last event of a row.
	rowSpan = 25 * time.Millisecond
)

// The states of a lane are raft's roles, and stopped.
const (
	follower = iota
	preCandidate
	candidate
	leader
	stopped
)

var (
	laneStates = []measure.Legend{
		follower:     {Name: "follower", Colour: 5},
		preCandidate: {Name: "pre-candidate", Colour: 4},
		candidate:    {Name: "candidate", Colour: 1},
		leader:       {Name: "leader", Colour: 2},
		stopped:      {Name: "stopped", Colour: 6},
	}
	stateAfter = map[string]int{
		simulate.BecameFollower:     follower,
		simulate.BecamePreCandidate: preCandidate,
		simulate.BecameCandidate:    candidate,
		simulate.BecameLeader:       leader,
	}
)

// An eventRow is a row of the diagram, with what is needed to add events to it.
type eventRow struct {
	measure.LaneRow
	at   time.Duration
	what string // what its events have in common: a phrase of the log, or the text of a fault
	kept bool   // the row is never omitted
}

// A laneBuilder turns events into rows. Consecutive events of one kind share a row.
type laneBuilder struct {
	states []int // by member
	begun  map[*timeline.Injection]time.Duration
	struck map[int]int // the number of injections so far, by the index of their step
	rows   []eventRow
}

// laneRows returns the rows that show the log of a trial.
func laneRows(members int, log []simulate.LabEvent) []measure.LaneRow {
	start := slices.IndexFunc(log, func(e simulate.LabEvent) bool { return e.Fault != nil || e.At > 0 })
	if start < 0 {
		start = len(log)
	}

	b := laneBuilder{
		states: make([]int, members),
		begun:  map[*timeline.Injection]time.Duration{},
		struck: map[int]int{},
	}
	b.addWarmUp(log[:start])
	for i := start; i < len(log); i++ {
		e := &log[i]
		switch {
		case e.Fault != nil:
			b.addFault(e)
		case i+1 < len(log) && stepsDownToVote(e, &log[i+1]):
			b.addLine(e, log[i+1].What)
		default:
			b.addLine(e, e.What)
		}
	}
	return excerpt(b.rows)
}

// stepsDownToVote reports whether two events are a member's response to a vote request of a higher term.
func stepsDownToVote(e, next *simulate.LabEvent) bool {
	return e.What == simulate.BecameFollower && next.IsVote() && next.Member == e.Member && next.At == e.At
}

// addRow adds a row that shows the current states.
func (b *laneBuilder) addRow(at time.Duration, what string) *eventRow {
	row := eventRow{at: at, what: what}
	row.Time = fmt.Sprintf("%d ms", at.Milliseconds())
	for _, state := range b.states {
		row.Cells = append(row.Cells, measure.LaneCell{State: state})
	}

	b.rows = append(b.rows, row)
	return &b.rows[len(b.rows)-1]
}

// addWarmUp adds a row with the roles and terms that result from the warm-up.
func (b *laneBuilder) addWarmUp(log []simulate.LabEvent) {
	row := b.addRow(0, "")
	row.Time = "before"
	for _, e := range log {
		if state, isRole := stateAfter[e.What]; isRole {
			b.states[e.Member] = state
			text := fmt.Sprintf("%s at term %d", laneStates[state].Name, e.Term)
			row.Cells[e.Member] = measure.LaneCell{State: state, Texts: []string{text}}
		}
	}
}

func (b *laneBuilder) addFault(e *simulate.LabEvent) {
	// Some faults end as soon as they have begun.
	if e.Fault.End && b.begun[e.Fault.Injection] == e.At {
		return
	}
	b.begun[e.Fault.Injection] = e.At

	text := "Fault: " + e.Fault.String()
	if e.Fault.End {
		text = "End of fault: " + e.Fault.String()
	} else {
		b.struck[e.Fault.Index]++
	}

	if last := &b.rows[len(b.rows)-1]; last.what == text {
		last.Text = fmt.Sprintf("%s, repeated until %d ms", text, e.At.Milliseconds())
	} else {
		row := b.addRow(e.At, text)
		row.Cells = nil
		row.Text = text
		row.kept = b.struck[e.Fault.Index] <= maxKeptInjections
	}

	// A member that restarts logs its new role.
	if e.Fault.Fault.Stops() && !e.Fault.End {
		for _, member := range e.Fault.Members {
			b.states[member] = stopped
		}
	}
}

// addLine adds a line of raft's log to a row of the given kind.
func (b *laneBuilder) addLine(e *simulate.LabEvent, what string) {
	row := &b.rows[len(b.rows)-1]
	fits := row.what == what && e.At-row.at <= rowSpan
	if !fits || (!e.IsVote() && len(row.Cells[e.Member].Texts) > 0) {
		row = b.addRow(e.At, what)
	}

	cell := &row.Cells[e.Member]
	if state, isRole := stateAfter[e.What]; isRole {
		b.states[e.Member] = state
		cell.State = state
	}

	// The votes of a member in one row are all of one kind, and share their phrase.
	last := len(cell.Texts) - 1
	if e.IsVote() && last >= 0 && strings.HasPrefix(cell.Texts[last], e.What) {
		cell.Texts[last] += ", " + e.Candidate
	} else {
		cell.Texts = append(cell.Texts, e.Text())
	}
}

// excerpt returns maxLaneRows consecutive rows and those that are kept, and says how many it has omitted. It begins
// with the first row, unless the election with the most candidates would then be cut off.
func excerpt(rows []eventRow) (shown []measure.LaneRow) {
	from, to := largestElection(rows)
	if to <= maxLaneRows {
		from = 0
	}
	to = from + maxLaneRows

	omitted := 0
	hint := "; raftdv-lab storm replay --trace prints all events"
	endOmission := func() {
		if omitted > 0 {
			shown = append(shown, measure.LaneRow{Text: fmt.Sprintf("… %s omitted%s", count(omitted, "row"), hint)})
			omitted = 0
			hint = ""
		}
	}

	for i, row := range rows {
		if !row.kept && (i < from || i >= to) {
			omitted++
			continue
		}
		endOmission()
		shown = append(shown, row.LaneRow)
	}
	endOmission()
	return shown
}

// largestElection returns the bounds of the rows of the first election that has the most candidates.
func largestElection(rows []eventRow) (from, to int) {
	var begin, candidates, most int
	for i, row := range rows {
		for _, cell := range row.Cells {
			if row.what == simulate.BecameCandidate && len(cell.Texts) > 0 {
				candidates++
			}
		}

		endsElection := row.what == simulate.BecameLeader || i == len(rows)-1
		if !endsElection {
			continue
		}
		if candidates > most {
			most = candidates
			from = begin
			to = i + 1
		}
		begin = i + 1
		candidates = 0
	}
	return from, to
}

// memberNames returns the headings of the lanes.
func memberNames(members int) (names []string) {
	for i := range members {
		names = append(names, timeline.MemberName(i))
	}
	return names
}
