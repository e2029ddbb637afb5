package storm

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"
)

// maxExplained bounds the distinct timelines that Explain prints.
const maxExplained = 20

// Explain prints a human-readable description of the specification.
func (s *Spec) Explain(w io.Writer) error {
	fmt.Fprintf(w, "%s\n\n", strings.TrimSuffix(s.Name+": "+s.Claim, ": "))

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, d := range s.dimensions {
		fmt.Fprintf(t, "%s\t%s\t%s\n", d.name, strings.Join(s.values(d.name, nil), ", "), d.about)
	}
	fmt.Fprintf(t, "\ncells\t%d\tcombinations after exclusions\n", len(s.Cells))
	fmt.Fprintf(t, "seeds\t%d to %d\tfor each cell\n", s.First, s.First+s.Seeds-1)
	fmt.Fprintf(t, "trials\t%d\ta warm-up of %v, and then a timeline of %v\n", s.Trials(), s.WarmUp, s.Duration)
	if err := t.Flush(); err != nil {
		return err
	}

	fmt.Fprint(w, "\nTransports\n")
	for _, name := range s.values("transport", nil) {
		fmt.Fprintf(w, "  %s: %s\n", name, transportOf(name).About)
	}
	s.explainTimelines(w)

	if len(s.Expect) > 0 {
		fmt.Fprint(w, "\nExpected of each cell\n")
	}
	for _, e := range s.Expect {
		fmt.Fprintf(w, "  %s\n", e.Text)
	}
	return nil
}

// explainTimelines prints each distinct timeline, with the first cell that has it.
func (s *Spec) explainTimelines(w io.Writer) {
	seen := map[string]bool{}
	for i := range s.Cells {
		c := &s.Cells[i]

		var text strings.Builder
		fmt.Fprintf(&text, "  throughout: %d writes of %d bytes a second, through random members\n", c.Rate, c.Size)
		for _, distance := range c.Distances {
			fmt.Fprintf(&text, "  throughout: %v\n", distance)
		}
		if c.Priorities != nil {
			fmt.Fprintf(&text, "  throughout: the leader priorities are %s\n", describePriorities(c.Priorities))
		}
		if c.FirstLeader != "" {
			fmt.Fprintf(&text, "  at first: %s leads\n", c.FirstLeader)
		}
		for _, step := range c.Timeline {
			fmt.Fprintf(&text, "  %v\n", step)
		}

		if !seen[text.String()] && len(seen) < maxExplained {
			fmt.Fprintf(w, "\nTimeline of cells such as %v\n%s", c, &text)
		}
		seen[text.String()] = true
	}

	if len(seen) > maxExplained {
		fmt.Fprintf(w, "\n%d further timelines are not shown.\n", len(seen)-maxExplained)
	}
}

// Sample estimates how long one simulation takes, by running simulations from across the selection
// until budget has elapsed. It returns their mean duration and their number.
func (s *Spec) Sample(t Runner, selection Selection, budget time.Duration) (each time.Duration, tried int, err error) {
	begun := time.Now()
	cells := s.SelectedCells(selection)
	const most = 256
	for k := range uint64(most) {
		// Spread the samples evenly, however early the loop ends, by using the van der Corput
		// sequence: 1/2, 1/4, 3/4, 1/8, ...
		at, bit := 0.0, 0.5
		for x := k + 1; x > 0; x >>= 1 {
			at += float64(x&1) * bit
			bit /= 2
		}
		cell := cells[int(at*float64(len(cells)))]
		if _, err := t.Try(uint64(cell)*s.Seeds + k%s.Seeds); err != nil {
			return 0, tried, err
		}
		tried++
		if time.Since(begun) > budget {
			break
		}
	}
	return time.Since(begun) / time.Duration(tried), tried, nil
}
