package pairs

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/jepsen"
)

// WriteReport prints the details of every cell that needs attention, a matrix for each cluster size, the
// flags and the margins.
func (m *Matrix) WriteReport(out io.Writer, outcomes []Outcome) {
	var sizes []int
	for _, o := range outcomes {
		sizes = append(sizes, o.Members)
		if o.needsAttention() {
			o.writeDetails(out)
		}
	}

	for _, members := range slices.Compact(sizes) {
		fmt.Fprintln(out)
		jepsen.WriteTable(out, table(outcomes, members))
	}

	fmt.Fprintln(out, "\nFlags of etcd-dv:", cmp.Or(m.Flags.String(), "none"))
	fmt.Fprintln(out, "Flags of stock etcd:", cmp.Or(m.Flags.For(jepsen.Stock).String(), "none"))

	fmt.Fprintln(out, "\nA cell shows the lost sessions and the failed requests of its last round, as etcd-dv:stock.")
	fmt.Fprintln(out, "A star marks a cell that passed only after a round that was worse or inconclusive.")
	fmt.Fprintf(out, "%s is any violation of safety. %s means that each of %d rounds broke one of these limits:\n",
		Unsafe, Worse, roundsToConfirm)
	fmt.Fprintln(out, "  "+strings.ReplaceAll(jepsen.Margin+"\n"+ownMargins, "\n", "\n  "))
}

func table(outcomes []Outcome, members int) [][]string {
	var conditions, events []string
	entries := map[[2]string]string{}
	for _, o := range outcomes {
		if o.Members == members {
			conditions = append(conditions, o.Condition)
			events = append(events, o.Event)
			entries[[2]string{o.Condition, o.Event}] = o.entry()
		}
	}

	events = distinct(events)
	rows := [][]string{append([]string{fmt.Sprintf("%d members", members)}, events...)}
	for _, condition := range distinct(conditions) {
		row := []string{condition}
		for _, event := range events {
			row = append(row, entries[[2]string{condition, event}])
		}
		rows = append(rows, row)
	}
	return rows
}

// entry returns the text of the cell in the matrix.
func (o *Outcome) entry() string {
	text := string(o.Verdict)
	if len(o.Rounds) == 0 {
		return text
	}

	passed := o.Verdict == OK || o.Verdict == Exception
	if passed && len(o.Rounds) > 1 {
		text += "*"
	}
	last := o.Rounds[len(o.Rounds)-1]
	return fmt.Sprintf("%s %d:%d %d:%d", text, last.DV.Lost, last.Stock.Lost, last.DV.Failed, last.Stock.Failed)
}

func (o *Outcome) needsAttention() bool {
	return slices.ContainsFunc(o.Rounds, func(r Round) bool {
		return r.verdict(o.Cell) != OK || len(r.Stock.violations()) > 0
	})
}

func (o *Outcome) writeDetails(out io.Writer) {
	fmt.Fprintf(out, "\n%v: %s\n", o.Cell, o.Verdict)
	for i, r := range o.Rounds {
		fmt.Fprintf(out, "  round %d: %s\n", i+1, r.summary(o.Cell))
		r.DV.writeFindings(out, "etcd-dv")
		r.Stock.writeFindings(out, "stock etcd")
	}

	if o.Verdict == Exception {
		fmt.Fprintf(out, "  documented in docs/operators/maintenance.md: %q\n", heldChange)
	}
	fmt.Fprintf(out, "  reports and logs: %s\n  to repeat: %s\n", o.Dir, o.Command)
}

func (r *Result) writeFindings(out io.Writer, system string) {
	for _, finding := range slices.Concat(r.violations(), r.doubts()) {
		firstLine, _, _ := strings.Cut(finding, "\n")
		fmt.Fprintf(out, "    %s: %s\n", system, firstLine)
	}
}

// summary returns the round's verdict and figures, with those of etcd-dv first.
func (r Round) summary(c Cell) string {
	parts := []string{strings.ToLower(string(r.verdict(c)))}
	for _, f := range r.figures(c) {
		if f.total == 0 {
			continue
		}
		part := fmt.Sprintf("%s %d:%d of %d", f.name, f.dv, f.stock, f.total)
		if f.exceeded {
			part += " (!)"
		}
		parts = append(parts, part)
	}
	parts = append(parts, fmt.Sprintf("new terms %d:%d", r.DV.Terms, r.Stock.Terms))
	return strings.Join(parts, "; ")
}
