package jepsen

import (
	"cmp"
	"fmt"
	"strconv"

	"github.com/raftdv/dv/integration/rig/faulttable"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// A faultColumn is a column that the report adds to the records of faults.
type faultColumn struct {
	heading string
	cell    func(*Outcome) string
}

func (t *Test) faultColumns() (columns []faultColumn) {
	add := func(wanted bool, heading string, cell func(*Outcome) string) {
		if wanted {
			columns = append(columns, faultColumn{heading: heading, cell: cell})
		}
	}
	ifDone := func(o *Outcome, done, otherwise string) string {
		if o.Done {
			return done
		}
		return otherwise
	}

	add(t.Scenario == nil, "recovered (s)", func(o *Outcome) string {
		return ifDone(o, faulttable.Seconds(o.Recovered), "")
	})
	add(true, "longest write gap (ms)", func(o *Outcome) string { return ifDone(o, "", "at least ") + millis(o.Gap) })
	add(true, "new terms", func(o *Outcome) string { return ifDone(o, strconv.Itoa(o.Availability.Terms), "") })
	add(t.Availability, "failed requests", func(o *Outcome) string {
		return fmt.Sprintf("%d of %d", o.Availability.Failed, o.Availability.Requests)
	})
	add(t.Availability, "lost sessions", func(o *Outcome) string {
		return fmt.Sprintf("%d of %d", o.Availability.Lost, o.Availability.Sessions)
	})
	return columns
}

// faultTable returns the faults of a checked test, followed by those of its scenario that were not injected.
func (e Entry) faultTable() (table faulttable.Table) {
	columns := e.Test.faultColumns()
	for _, c := range columns {
		table.Headings = append(table.Headings, c.heading)
	}

	var records []timeline.Record
	for i, o := range e.Results.Faults {
		row := faulttable.Row{Record: o.Record, Link: fmt.Sprintf("timeline.html#fault-%d", i)}
		if !o.Done {
			row.Problem = cmp.Or(o.Problem, "not completed")
		}
		for _, c := range columns {
			row.Cells = append(row.Cells, c.cell(&o))
		}
		table.Rows = append(table.Rows, row)
		records = append(records, o.Record)
	}

	if s := e.Test.Scenario; s != nil {
		table.Rows = append(table.Rows, faulttable.Of(s.Timeline.NotInjected(records, e.Test.TimeLimit)).Rows...)
	}
	return table
}
