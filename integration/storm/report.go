package storm

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"os"
	"path/filepath"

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

var page = template.Must(template.New("report").Parse(pageSource))

// Report writes results.json, the plots, report.html and the replay commands to the run's directory.
// tool is the binary name used in the replay commands. To draw a trial for each transport, Report simulates
// those trials again.
func (sum *Summary) Report(dir, tool string) error {
	meta, err := ReadMeta(dir)
	if err != nil {
		return err
	}

	var errs []error
	write := func(name string, content []byte, err error) {
		if err == nil {
			err = os.WriteFile(filepath.Join(dir, name), content, 0o644)
		}
		errs = append(errs, err)
	}

	var figures []template.HTML
	if svg, err := sum.drawExample(); errors.Is(err, errNoExample) {
		figures = append(figures, template.HTML("("+template.HTMLEscapeString(err.Error())+")"))
	} else {
		write(TrialFile, svg, err)
		figures = append(figures, template.HTML(svg)) // drawExample has escaped all text.
	}

	for _, p := range plots {
		svg, err := sum.Draw(Figure{Metrics: p.metrics})
		if !errors.Is(err, ErrNothingToDraw) {
			write(p.file, svg, err)
			figures = append(figures, template.HTML(svg)) // Draw has escaped all text.
		}
	}

	content, err := sum.page(meta, figures)
	write(ReportFile, content, err)
	content, err = sum.json(meta)
	write(jsonFile, content, err)
	write(replayFile, sum.replays(dir, tool), nil)
	return errors.Join(errs...)
}

// replays lists the command that reproduces each simulated trial.
func (sum *Summary) replays(dir, tool string) (commands []byte) {
	for _, cell := range sum.results[Simulated] {
		for _, r := range cell {
			commands = fmt.Appendf(commands, "%s storm replay %q %d\n", tool, dir, r.Trial)
		}
	}
	return commands
}

func (sum *Summary) page(meta Meta, figures []template.HTML) ([]byte, error) {
	descriptions := map[string]string{}
	for _, m := range metrics {
		descriptions[m.name] = m.about
	}

	var b bytes.Buffer
	err := page.Execute(&b, map[string]any{
		"Spec":     sum.Spec,
		"Sides":    sum.Sides,
		"Verdicts": sum.Verdicts,
		"Meta":     meta,
		"Figures":  figures,
		"Table":    sum.table(),
		"Note":     tableNote,
		"Metrics":  descriptions,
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
	Expect      string `json:"expect"`
	Side        Side   `json:"side"`
	Holds       bool   `json:"holds"`
	NotMeasured bool   `json:"not_measured,omitempty"`
	Detail      string `json:"detail"`
}

// A jsonCell holds the swept values of a cell, and the metrics that it has on one side.
type jsonCell struct {
	Values  map[string]string     `json:"values"`
	Side    Side                  `json:"side"`
	Metrics map[string]jsonMetric `json:"metrics"`
}

type jsonMetric struct {
	Unit   string           `json:"unit"`
	Trials int              `json:"trials"`
	P50    measure.Interval `json:"p50"`
	Mean   float64          `json:"mean"`
	P99    float64          `json:"p99"`
	Max    float64          `json:"max"`
}

func (sum *Summary) json(meta Meta) ([]byte, error) {
	report := jsonReport{Name: sum.Spec.Name, Claim: sum.Spec.Claim, Sides: sum.Sides, Meta: meta}
	for _, v := range sum.Verdicts {
		report.Verdicts = append(report.Verdicts, jsonVerdict{
			Expect:      v.Text,
			Side:        v.Side,
			Holds:       v.Holds(),
			NotMeasured: v.Unmeasured,
			Detail:      v.Detail(),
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
		c.Metrics[m.name] = jsonMetric{
			Unit:   m.unit,
			Trials: len(values),
			P50:    values.Median(),
			Mean:   values.Stat("mean"),
			P99:    values.Stat("p99"),
			Max:    values.Stat("max"),
		}
	}
	return c
}
