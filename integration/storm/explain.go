package storm

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// Explain prints a human-readable description of the specification.
func (s *Spec) Explain(w io.Writer) error {
	fmt.Fprintf(w, "%s: %s\n\n", s.Name, s.Claim)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for d := range dimensions {
		var values []string
		for i := range s.Cells {
			if v := s.Cells[i].values[d]; !slices.Contains(values, v) {
				values = append(values, v)
			}
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", dimensions[d].name, strings.Join(values, ", "), dimensions[d].about)
	}
	fmt.Fprintf(t, "\ncells\t%d\tcombinations after exclusions\n", len(s.Cells))
	fmt.Fprintf(t, "seeds\t%d to %d\tfor each cell\n", s.First, s.First+s.Seeds-1)
	fmt.Fprintf(t, "trials\t%d\t%v, then the fault, then %v, in %s\n", s.Trials(), s.WarmUp, s.Duration, s.clock())
	fmt.Fprintf(t, "workload\t%d/s\twrites of %d bytes to random members\n", s.Rate, s.Size)
	if s.Baseline != "" {
		fmt.Fprintf(t, "baseline\t%s\t%s\n", s.Baseline, transportOf(s.Baseline).About)
	}
	if err := t.Flush(); err != nil {
		return err
	}
	s.used(w, "transport", "Transports", func(name string) string { return transportOf(name).About })
	s.used(w, "fault", "Faults", func(name string) string {
		f := faultOf(name)
		return f.About + " (" + f.Source + ")"
	})
	fmt.Fprint(w, "\nExpected\n")
	for _, e := range s.Expect {
		fmt.Fprintf(w, "  %s\n", e.Text)
	}
	return nil
}

// used prints the values that the experiment uses for one parameter, with their descriptions.
func (s *Spec) used(w io.Writer, dimension, title string, about func(string) string) {
	fmt.Fprintf(w, "\n%s\n", title)
	var seen []string
	for i := range s.Cells {
		if v := s.Cells[i].Value(dimension); !slices.Contains(seen, v) {
			seen = append(seen, v)
			fmt.Fprintf(w, "  %s: %s\n", v, about(v))
		}
	}
}

// Sample estimates how long one simulation takes, by running simulations from across the experiment
// until budget has elapsed. It returns their mean duration and their number.
func (s *Spec) Sample(t Runner, budget time.Duration) (each time.Duration, tried int, err error) {
	begun := time.Now()
	const most = 256
	for k := range uint64(most) {
		// Spread the samples evenly, however early the loop ends, by using the van der Corput
		// sequence: 1/2, 1/4, 3/4, 1/8, ...
		at, bit := 0.0, 0.5
		for x := k + 1; x > 0; x >>= 1 {
			at += float64(x&1) * bit
			bit /= 2
		}
		if _, err := t.Try(min(uint64(at*float64(s.Trials())), s.Trials()-1)); err != nil {
			return 0, tried, err
		}
		tried++
		if time.Since(begun) > budget {
			break
		}
	}
	return time.Since(begun) / time.Duration(tried), tried, nil
}
