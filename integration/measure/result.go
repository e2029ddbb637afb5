package measure

import (
	"encoding/csv"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strconv"
	"text/tabwriter"

	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/internal/version"
)

// A Metric is a number that a result has of both systems.
type Metric struct {
	// Name has the unit at its end. It is the same in JSON, tables and names of files.
	Name string
	// Of is what is summed up, by its name in Numbers; default Name. Stat says how, one of
	// Statistics; default p50.
	Of, Stat string
	// Title is that of the plot of the ratios; "": there are none.
	Title string
	// Less: a ratio below 1 is the better one.
	Less bool
}

func (m Metric) of() string {
	if m.Of == "" {
		return m.Name
	}
	return m.Of
}

// Numbers are what one measurement gave, or what several come to, by name.
type Numbers map[string]float64

// A System is one of the two that are compared, with what each measurement gave.
type System struct {
	Name  string
	Pairs []Numbers
}

// values are those of one number, as far as measurements have it.
func (s *System) values(name string) (v Values) {
	for _, n := range s.Pairs {
		if x, ok := n[name]; ok {
			v = append(v, x)
		}
	}
	return v
}

// A Result is one comparison.
type Result struct {
	Bench string `json:"bench"` // the command that made it
	Name  string `json:"name"`  // what was compared, for people
	// Setting says the same for programs, by the names of flags.
	Setting map[string]any `json:"setting,omitempty"`
	// Skipped says why it was not measured.
	Skipped string `json:"skipped,omitempty"`
	// Pairs of measurements.
	Pairs int `json:"pairs"`
	// Fabrics carried etcd-dv's messages.
	Fabrics string `json:"fabrics,omitempty"`
	// Ours and Base are the numbers of both systems, whose names are in Systems.
	Systems [2]string `json:"systems"`
	Ours    Numbers   `json:"ours"`
	Base    Numbers   `json:"base"`
	// Ratio is ours by base: medians over the pairs, with their 95% intervals.
	Ratio map[string]Interval `json:"ratio"`

	Origin
	metrics []Metric
	all     [2]*System
}

// Compare sums up what two systems gave.
func (r *Result) Compare(metrics []Metric, ours, base *System) {
	r.metrics, r.all, r.Systems, r.Pairs, r.Origin = metrics, [2]*System{ours, base}, [2]string{ours.Name, base.Name}, min(len(ours.Pairs), len(base.Pairs)), Here()
	r.Ours, r.Base, r.Ratio = Numbers{}, Numbers{}, map[string]Interval{}
	for _, m := range metrics {
		for _, s := range []struct {
			of   *System
			into Numbers
		}{{ours, r.Ours}, {base, r.Base}} {
			stat := m.Stat
			if stat == "" {
				stat = "p50"
			}
			if x := s.of.values(m.of()).Stat(stat); finite(x) {
				s.into[m.Name] = Round(x)
			}
		}
		if m.Title == "" {
			continue
		}
		var ratios Values
		for i := range r.Pairs {
			if a, b := ours.Pairs[i][m.of()], base.Pairs[i][m.of()]; a != 0 && b != 0 {
				ratios = append(ratios, a/b)
			}
		}
		if len(ratios) > 0 {
			r.Ratio[m.Name] = ratios.Median()
		}
	}
}

// Write writes results for people: of each both systems, and their ratios.
func Write(w io.Writer, results []Result) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	var header []Metric
	for _, r := range results {
		if r.Skipped != "" {
			fmt.Fprintf(t, "SKIPPED %s: %s\n", r.Name, r.Skipped)
			continue
		}
		if !slices.Equal(header, r.metrics) {
			header = r.metrics
			fmt.Fprintf(t, "%s\t", r.Bench)
			for _, m := range header {
				fmt.Fprintf(t, "\t%s", m.Name)
			}
			fmt.Fprintln(t)
		}
		for i, n := range []Numbers{r.Ours, r.Base} {
			fmt.Fprintf(t, "%s\t%s", []string{r.Name, ""}[i], r.Systems[i])
			for _, m := range header {
				text := "–"
				if x, ok := n[m.Name]; ok {
					text = Format(x)
				}
				fmt.Fprintf(t, "\t%s", text)
			}
			fmt.Fprintln(t)
		}
		if len(r.Ratio) > 0 {
			fmt.Fprint(t, "\tratio")
			for _, m := range header {
				fmt.Fprintf(t, "\t%s", r.ratio(m.Name))
			}
			fmt.Fprintln(t)
		}
	}
	return t.Flush()
}

// WriteCSV writes a line for each measurement of a system, with the names of the columns before
// them if it is the first result.
func (r *Result) WriteCSV(w io.Writer, first bool) error {
	out := csv.NewWriter(w)
	var columns []string
	for _, m := range r.metrics {
		if !slices.Contains(columns, m.of()) {
			columns = append(columns, m.of())
		}
	}
	if first {
		_ = out.Write(append([]string{"name", "system", "number"}, columns...))
	}
	for _, s := range r.all {
		if s == nil {
			continue // skipped
		}
		for i, n := range s.Pairs {
			row := []string{r.Name, s.Name, strconv.Itoa(i + 1)}
			for _, c := range columns {
				text := ""
				if x, ok := n[c]; ok {
					text = strconv.FormatFloat(x, 'f', -1, 64)
				}
				row = append(row, text)
			}
			_ = out.Write(row)
		}
	}
	out.Flush()
	return out.Error()
}

func (r *Result) ratio(metric string) string {
	if i, ok := r.Ratio[metric]; ok {
		return i.String()
	}
	return ""
}

// Origin says where a result comes from.
type Origin struct {
	// Version of the module that the program was built from, with the commit if
	// it is no release.
	Version string `json:"version"`
	// Machine: processors, system, Go.
	Machine string `json:"machine"`
}

// Here is the origin of what this program measures on this machine.
func Here() Origin {
	system := runtime.GOOS
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		system = unix.ByteSliceToString(u.Sysname[:]) + " " + unix.ByteSliceToString(u.Release[:])
	}
	return Origin{
		Version: version.Version(),
		Machine: fmt.Sprintf("%d processors, %s, %s, %s", runtime.GOMAXPROCS(0), runtime.GOARCH, system, runtime.Version()),
	}
}

// Medians are those of each number of several measurements.
func Medians(all []Numbers) Numbers {
	s, sum := System{Pairs: all}, Numbers{}
	for name := range all[0] {
		sum[name] = s.values(name).Stat("p50")
	}
	return sum
}
