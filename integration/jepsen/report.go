package jepsen

import (
	"bytes"
	"cmp"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/faulttable"
	"github.com/raftdv/dv/integration/rig/measure"
)

const (
	// ReportFile is the name of the main page of a test's report.
	ReportFile = "index.html"
	// rateSteps is the maximum number of points in the rate plot. Each point covers at least one
	// second.
	rateSteps = 300
)

//go:embed pages
var pageFiles embed.FS

var pages = template.Must(template.New("").Funcs(template.FuncMap{
	"millis":     millis,
	"faultStyle": func() template.CSS { return faulttable.Style },
	"seconds":    func(d time.Duration) string { return fmt.Sprintf("%.1f", d.Seconds()) },
	"exact":      func(d time.Duration) string { return fmt.Sprintf("%.4f", d.Seconds()) },
}).ParseFS(pageFiles, "pages/*"))

// visualizationFile returns the file name of a checker's i-th visualization.
func visualizationFile(checker string, i int) string {
	if i == 0 {
		return "linear-" + checker + ".html"
	}
	return fmt.Sprintf("linear-%s-%d.html", checker, i+1)
}

func writePage(dir, name string, data any) error {
	var page bytes.Buffer
	if err := pages.ExecuteTemplate(&page, name, data); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, name), page.Bytes(), 0o644)
}

// writeReport writes the report of a test. It also rewrites the main pages of the tests that ran
// the same schedule on other transports, so that they link to this one.
func writeReport(e Entry, ops []*history.Op) error {
	latency, rate := plots(e.Results, ops)
	files := map[string][]byte{"latency.svg": latency, "rate.svg": rate}
	for _, c := range e.Results.Checkers {
		for i, page := range c.Visualizations {
			files[visualizationFile(c.Checker, i)] = page
		}
	}
	errs := []error{writePage(e.Dir, "timeline.html", struct {
		Entry
		Scenes []scene
	}{e, scenes(e.Results, ops)})}
	for name, content := range files {
		errs = append(errs, os.WriteFile(filepath.Join(e.Dir, name), content, 0o644))
	}
	for _, o := range append(e.related(), e) {
		errs = append(errs, writeIndex(o))
	}
	return errors.Join(errs...)
}

// writeIndex writes the main page of a checked test.
func writeIndex(e Entry) error {
	page := struct {
		Entry
		Related              []Entry
		Table, CellFlags     [][]string
		Logs, Visualizations []string
		Faults               faulttable.Table
	}{Entry: e, Related: e.related(), Faults: e.faultTable()}

	// Glob fails only for a malformed pattern.
	page.Logs, _ = fs.Glob(os.DirFS(e.Dir), "*/"+logFile)
	page.Visualizations, _ = fs.Glob(os.DirFS(e.Dir), visualizationFile("*[^0-9]", 0))

	page.CellFlags = CellFlags([]Entry{e})
	if e.complete() {
		group := append(slices.Clone(page.Related), e)
		slices.SortFunc(group, func(a, b Entry) int { return cmp.Compare(a.Test.Heading(), b.Test.Heading()) })
		page.Table = Compare(group)
		page.CellFlags = CellFlags(group)
	}
	return writePage(e.Dir, ReportFile, page)
}

// plots returns SVG plots of the latency and the rate of operations, with one series for each
// completion type.
func plots(r *Results, ops []*history.Op) (latency, rate []byte) {
	var bands []measure.Band
	for _, f := range r.Faults {
		bands = append(bands, measure.Band{Name: f.Fault, From: f.Begin.Seconds(), To: f.Healed.Seconds()})
	}
	for _, e := range r.Elections {
		name := fmt.Sprintf("election of term %d", e.Term)
		bands = append(bands, measure.Band{Name: name, From: (e.At - e.Gap).Seconds(), To: e.At.Seconds()})
	}
	// Plot only the operations that --rate controls. Watchers and lease holders run at their own
	// pace.
	ops = history.Filter(ops, func(op *history.Op) bool {
		return fromWorkload(op) && op.F != "watch" && op.F != "renew" && !op.Final
	})
	var end time.Duration
	for _, op := range ops {
		end = max(end, op.End)
	}
	step := max(time.Second, end/rateSteps)
	var latencies, rates []measure.Series
	for i, how := range []history.Type{history.OK, history.Fail, history.Info} {
		took := measure.Series{Name: string(how), Colour: [...]int{0, 3, 1}[i]}
		counted := measure.Series{Name: took.Name, Colour: took.Colour, Joined: true, Points: make([]measure.Point, end/step)}
		for n := range counted.Points {
			counted.Points[n].Time = (float64(n) + 0.5) * step.Seconds()
		}
		for _, op := range history.Filter(ops, func(op *history.Op) bool { return op.Type == how }) {
			took.Points = append(took.Points, measure.Point{Time: op.Begin.Seconds(), Value: max(measure.Millis(op.End-op.Begin), 0.1)})
			if n := int(op.End / step); n < len(counted.Points) {
				counted.Points[n].Value += 1 / step.Seconds()
			}
		}
		latencies, rates = append(latencies, took), append(rates, counted)
	}
	return measure.Course("Latency", end.Seconds(), measure.Axis{Label: "milliseconds", Logarithmic: true}, latencies, bands),
		measure.Course("Rate", end.Seconds(), measure.Axis{Label: "operations per second"}, rates, bands)
}
