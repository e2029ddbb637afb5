package faulttable

import (
	"cmp"
	_ "embed"
	"fmt"
	"html/template"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// Style is the style sheet of a table. The page must define the colors --faint, --line and --bad.
const Style template.CSS = `
.faults{overflow-x:auto}.faults table{border-collapse:collapse;width:100%;margin:0;font-size:14px}
.faults :is(th,td){text-align:left;vertical-align:top;padding:4px 12px 0 0;border:0;white-space:normal}
.faults :is(th,td){overflow-wrap:normal}.faults :is(thead,tbody){border-bottom:1px solid var(--line)}
.faults td[colspan]{color:var(--faint);padding:0 0 4px;overflow-wrap:anywhere}.faults td[colspan] b{color:var(--bad)}
@media print,(max-width:600px){.faults table{font-size:12px}.faults :is(th,td){padding-right:6px}}`

// unknown stands for a value that a record lacks.
const unknown = "–"

//go:embed table.html
var source string

var page = template.Must(template.New("table").Funcs(template.FuncMap{
	"what":     what,
	"whom":     whom,
	"begin":    begin,
	"healed":   healed,
	"evidence": evidence,
}).Parse(source))

// A Table has a row for each record.
type Table struct {
	// Headings names the columns that follow those of the records.
	Headings []string
	Rows     []Row
}

// A Row is a record, and what a page adds to it.
type Row struct {
	timeline.Record
	// Link, if not empty, is the URL of the fault's details.
	Link string
	// Cells is indexed like Table.Headings.
	Cells []string
}

// Of returns a table that adds nothing to the records.
func Of(records []timeline.Record) Table {
	var t Table
	for _, r := range records {
		t.Rows = append(t.Rows, Row{Record: r})
	}
	return t
}

// Columns returns the number of columns.
func (t Table) Columns() int {
	const ofRecord = 3
	return ofRecord + len(t.Headings)
}

// HTML renders the table for a page that includes Style.
func (t Table) HTML() (template.HTML, error) {
	var b strings.Builder
	err := page.Execute(&b, t)
	return template.HTML(b.String()), err
}

// Write prints the records, aligned for a terminal.
func Write(w io.Writer, records []timeline.Record) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "fault\tvictims\tinjected (s)\thealed (s)\teffect")
	for _, r := range records {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", what(r), whom(r), begin(r), healed(r), cmp.Or(r.Problem, evidence(r)))
	}
	return t.Flush()
}

func what(r timeline.Record) string {
	text := strings.TrimSpace(r.Fault + " " + r.Parameters)
	if r.Count > 1 {
		text += fmt.Sprintf(", %d times", r.Count)
	}
	return text
}

func whom(r timeline.Record) string     { return cmp.Or(strings.Join(r.Victims, ", "), unknown) }
func evidence(r timeline.Record) string { return strings.Join(r.Observed, "; ") }

func begin(r timeline.Record) string {
	if r.Failure() == timeline.NotInjected {
		return unknown
	}
	return Seconds(r.Begin)
}

// healed omits the time at which a failed attempt to heal the fault has ended.
func healed(r timeline.Record) string {
	if f := r.Failure(); f != "" && f != timeline.NoEffect {
		return unknown
	}
	return Seconds(r.Healed)
}

// Seconds formats a time as the table does.
func Seconds(d time.Duration) string { return fmt.Sprintf("%.2f", d.Seconds()) }
