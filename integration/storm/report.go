package storm

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/faulttable"
	"github.com/raftdv/dv/integration/rig/measure"
)

// Files that Report writes in addition to the plots and ReportFile.
const (
	jsonFile   = "results.json"
	replayFile = "REPLAY"
)

// ReportFile is the name of the HTML report in a run's directory.
const ReportFile = "report.html"

// TrialFile is the name of the report's picture of one trial for each transport.
const TrialFile = "trial.svg"

// OutageMetrics are the statistics in the first plot of a report.
var OutageMetrics = []string{"unavailable.p50", "downtime.p50", "elections.mean"}

// plots lists the plots of a report.
var plots = []struct {
	file    string
	metrics []string
}{
	{file: "outages.svg", metrics: OutageMetrics},
	{file: "elections.svg", metrics: []string{"time_to_leader.p50", "terms.p99", "rounds.max", "gave_up.sum"}},
	{file: "writes.svg", metrics: []string{"latency.p50", "tail_latency.p50", "ops.p50"}},
}

//go:embed report.html
var pageSource string

var page = template.Must(template.New("report").Funcs(template.FuncMap{"breakable": breakable}).Parse(pageSource))

// breakable lets the name of a statistic wrap before its dot.
func breakable(name string) template.HTML {
	return template.HTML(strings.ReplaceAll(template.HTMLEscapeString(name), ".", "<wbr>."))
}

// A picture is a figure of the page, with the commands that repeat the trials in it. A note replaces a missing figure.
type picture struct {
	Figure   template.HTML
	Note     string
	Commands []string
}

// Report writes results.json, the plots, report.html and the replay commands to the run's directory. To draw a trial
// for each transport, it simulates those trials again.
func (sum *Summary) Report() error {
	meta, err := ReadMeta(sum.dir)
	if err != nil {
		return err
	}

	var errs []error
	write := func(name string, content []byte, err error) {
		if err == nil {
			err = os.WriteFile(filepath.Join(sum.dir, name), content, 0o644)
		}
		errs = append(errs, err)
	}

	var figures []picture
	trials := sum.chooseExample()
	switch lanes, err := sum.drawExample(trials); {
	case errors.Is(err, errNoExample):
		figures = append(figures, picture{Note: err.Error()})
	case err != nil:
		errs = append(errs, err)
	default:
		write(TrialFile, lanes.SVG(), nil)
		figure := picture{Figure: lanes.HTML()}
		for _, r := range trials {
			figure.Commands = append(figure.Commands, sum.command(Simulated, r.Trial)+" --trace")
		}
		figures = append(figures, figure)
	}

	for _, p := range plots {
		if d, err := sum.arrange(Figure{Metrics: p.metrics}); err == nil {
			grid := d.grid()
			write(p.file, grid.SVG(), nil)
			figures = append(figures, picture{Figure: grid.HTML()})
		} else if !errors.Is(err, ErrNothingToDraw) {
			errs = append(errs, err)
		}
	}

	content, err := sum.page(meta, figures, trials)
	write(ReportFile, content, err)
	content, err = sum.json(meta)
	write(jsonFile, content, err)
	write(replayFile, sum.replays(), nil)
	return errors.Join(errs...)
}

// removeReport removes the files that Report has written to dir.
func removeReport(dir string) error {
	names := []string{ReportFile, jsonFile, replayFile, TrialFile}
	for _, p := range plots {
		names = append(names, p.file)
	}

	for _, name := range names {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// replays lists the command that repeats each trial.
func (sum *Summary) replays() (commands []byte) {
	for side := range sides {
		for _, r := range slices.Concat(sum.results[side]...) {
			commands = fmt.Appendln(commands, sum.command(side, r.Trial))
		}
	}
	return commands
}

// narrowTables returns a table for each group of columns, with the dimensions and the side in one column that wraps.
func (sum *Summary) narrowTables() (tables [][][]string) {
	labels := len(sum.swept) + 1
	for _, columns := range sum.columns() {
		rows := sum.table(columns)
		for i, row := range rows {
			rows[i] = slices.Replace(row, 0, labels, strings.Join(row[:labels], ", "))
		}
		tables = append(tables, rows)
	}
	return tables
}

func (sum *Summary) page(meta Meta, figures []picture, drawn example) ([]byte, error) {
	var files []string
	var faults []faultList
	for _, totals := range sum.Sides {
		list, err := sum.listFaults(totals.Side, drawn)
		if err != nil {
			return nil, err
		}
		faults = append(faults, list)

		files = append(files, totals.Side.results(""))
		if len(list.Trials) > 0 {
			files = append(files, totals.Side.faults(""))
		}
	}

	descriptions := map[string]string{}
	for _, m := range metrics {
		descriptions[m.name] = m.about
	}

	var b bytes.Buffer
	err := page.Execute(&b, map[string]any{
		"Spec":      sum.Spec,
		"Sides":     sum.Sides,
		"Verdicts":  sum.Verdicts,
		"Meta":      meta,
		"Figures":   figures,
		"HasFaults": sum.Spec.hasFaults(),
		"Faults":    faults,
		"Timelines": sum.Spec.timelines(),
		"Styles":    []template.CSS{measure.PageStyle, faulttable.Style},
		"Tables":    sum.narrowTables(),
		"Files":     append(files, jsonFile, replayFile, specFile),
		"Note":      tableNote,
		"Metrics":   descriptions,
	})
	return b.Bytes(), err
}

// jsonReport is the content of results.json.
type jsonReport struct {
	Name     string        `json:"name"`
	Claim    string        `json:"claim,omitempty"`
	Sides    []Totals      `json:"sides"`
	Verdicts []jsonVerdict `json:"verdicts,omitempty"`
	Cells    []jsonCell    `json:"cells"`
	Meta
}

type jsonVerdict struct {
	Expect       string `json:"expect"`
	Side         Side   `json:"side"`
	Holds        bool   `json:"holds"`
	NotMeasured  bool   `json:"not_measured,omitempty"`
	Inconclusive bool   `json:"inconclusive,omitempty"`
	Detail       string `json:"detail"`
	Incomplete   bool   `json:"incomplete,omitempty"`
	Replay       string `json:"replay,omitempty"`
}

// A jsonCell holds the swept values of a cell, and the metrics that it has on one side.
type jsonCell struct {
	Values  map[string]string     `json:"values"`
	Side    Side                  `json:"side"`
	Metrics map[string]jsonMetric `json:"metrics"`
}

// A jsonMetric has null for a statistic that is infinite.
type jsonMetric struct {
	Unit   string           `json:"unit"`
	Trials int              `json:"trials"`
	Never  int              `json:"never"` // the trials that never reached the metric's event
	P50    measure.Interval `json:"p50"`
	Mean   *float64         `json:"mean"`
	P99    *float64         `json:"p99"`
	Max    *float64         `json:"max"`
	// MaxObserved is the largest value that was measured before a trial ended.
	MaxObserved float64 `json:"max_observed"`
}

func finiteOrNil(x float64) *float64 {
	if math.IsInf(x, 0) {
		return nil
	}
	return &x
}

func (sum *Summary) json(meta Meta) ([]byte, error) {
	report := jsonReport{Name: sum.Spec.Name, Claim: sum.Spec.Claim, Sides: sum.Sides, Meta: meta}
	for _, v := range sum.Verdicts {
		report.Verdicts = append(report.Verdicts, jsonVerdict{
			Expect:       v.Text,
			Side:         v.Side,
			Holds:        v.Holds(),
			NotMeasured:  v.Unmeasured,
			Inconclusive: v.Inconclusive(),
			Detail:       v.Detail(),
			Incomplete:   v.Incomplete,
			Replay:       v.Replay,
		})
	}
	for cell, side := range sum.measured() {
		report.Cells = append(report.Cells, sum.jsonCell(side, cell))
	}

	b, err := json.MarshalIndent(report, "", " ")
	return append(b, '\n'), err
}

func (sum *Summary) jsonCell(side Side, cell int) jsonCell {
	c := jsonCell{Values: map[string]string{}, Side: side, Metrics: map[string]jsonMetric{}}
	for _, name := range sum.swept {
		c.Values[name] = sum.Spec.Cells[cell].Value(name)
	}

	for _, m := range metrics {
		values := sum.values(side, cell, m.name)
		if len(values) == 0 {
			continue
		}

		observed := 0.0
		for _, r := range sum.results[side][cell] {
			if v := r.stored(m.name); v > observed {
				observed = v
			}
		}
		c.Metrics[m.name] = jsonMetric{
			Unit:        m.unit,
			Trials:      len(values),
			Never:       len(values) - len(values.Finite()),
			P50:         values.Median(),
			Mean:        finiteOrNil(values.Stat("mean")),
			P99:         finiteOrNil(values.Stat("p99")),
			Max:         finiteOrNil(values.Stat("max")),
			MaxObserved: observed,
		}
	}
	return c
}
