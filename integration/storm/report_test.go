package storm

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// wellFormed fails the test unless b is well-formed XML.
func wellFormed(t *testing.T, name string, b []byte) {
	t.Helper()
	d := xml.NewDecoder(bytes.NewReader(b))
	for {
		_, err := d.Token()
		if errors.Is(err, io.EOF) {
			return
		}
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
}

// Report must write the plots, the HTML page, results.json and the replay commands.
func TestReportWritesAllFiles(t *testing.T) {
	s, err := Parse("r.yaml", []byte(`
name: r
claim: A <claim> & more
matrix: {transport: [stock, dv], fault: [crash-leader, chained]}
seeds: {count: 20}
baseline: stock
expect:
  - rounds.max <= 1 where transport = stock
  - unavailable.p50 < 0.5 * baseline where transport = dv
`))
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "run")
	if err := s.Create(dir, Shard{}); err != nil {
		t.Fatal(err)
	}
	if err := s.Create(dir, Shard{}); err != nil {
		t.Errorf("second Create() = %v, want nil", err)
	}
	try := func(i uint64) (Result, error) {
		r := failed(i, "")
		for m := range r.Values {
			r.Values[m] = float64(1+i%5) * float64(m+1)
		}
		if c, _ := s.trial(i); c.Value("transport") == "dv" {
			r.Values[metricIndex("unavailable")] /= 10
		}
		r.Values[metricIndex("failed")] = 0
		r.Values[metricIndex("unrecovered")] = 0
		return r, nil
	}
	if err := s.Run(t.Context(), RunConfig{Dir: dir, New: func() (Runner, error) { return tryFunc(try), nil }}); err != nil {
		t.Fatal(err)
	}
	loaded, meta, err := Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	if loaded.Trials() != 80 || meta.Trials != 80 {
		t.Fatalf("the specification has %d trials and the metadata %d, want 80", loaded.Trials(), meta.Trials)
	}
	if meta.Version == "" || meta.Machine == "" {
		t.Fatalf("Version = %q and Machine = %q, want both set", meta.Version, meta.Machine)
	}
	sum, _, err := loaded.Summarize(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := sum.Report(); err != nil {
		t.Fatal(err)
	}
	read := func(name string) []byte {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	for _, name := range []string{"outages.svg", "elections.svg", "writes.svg"} {
		b := read(name)
		wellFormed(t, name, b)
		for _, want := range []string{"stock", "dv", "prefers-color-scheme:dark"} {
			if !bytes.Contains(b, []byte(want)) {
				t.Errorf("%s does not contain %q", name, want)
			}
		}
		for _, n := range regexp.MustCompile(`NaN|Inf`).FindAll(b, -1) {
			t.Errorf("%s contains %s", name, n)
		}
	}
	if !bytes.Contains(read("elections.svg"), []byte(">three<")) {
		t.Error("elections.svg has no marker at three rounds")
	}
	page := string(read(ReportFile))
	for _, want := range []string{"A &lt;claim&gt; &amp; more", "VIOLATED", "holds", "<svg", "trial 4", "chained", "@media print"} {
		if !strings.Contains(page, want) {
			t.Errorf("report does not contain %q", want)
		}
	}
	if strings.Contains(page, "http://") && strings.Count(page, "http://") != strings.Count(page, "http://www.w3.org/2000/svg") ||
		strings.Contains(page, "<script") {
		t.Error("report uses scripts or external resources")
	}
	var out struct {
		Trials   uint64
		Verdicts []struct{ Holds bool }
		Cells    []struct{ Metrics map[string]jsonMetric }
	}
	if err := json.Unmarshal(read("results.json"), &out); err != nil {
		t.Fatalf("results.json: %v", err)
	}
	if out.Trials != 80 {
		t.Errorf("results.json has %d trials, want 80", out.Trials)
	}
	if len(out.Verdicts) != 2 || out.Verdicts[0].Holds || !out.Verdicts[1].Holds {
		t.Errorf("results.json has the verdicts %+v, want one that fails and then one that holds", out.Verdicts)
	}
	if len(out.Cells) != 4 {
		t.Fatalf("results.json has %d cells, want 4", len(out.Cells))
	}
	if got := out.Cells[0].Metrics["unavailable"].P50.Median; got != 3 {
		t.Errorf("the first cell's median of unavailable = %v, want 3", got)
	}
	if n := strings.Count(string(read("REPLAY")), " storm replay "); n != 80 {
		t.Errorf("REPLAY has %d commands, want 80", n)
	}
	for what, c := range map[string]struct {
		change func(*Spec)
		shard  Shard
	}{"another specification": {func(s *Spec) { s.Text = append(s.Text, '\n') }, Shard{}}, "shard 1/1": {func(*Spec) {}, Shard{2, 3}}} {
		other, err := Parse("r.yaml", s.Text)
		if err != nil {
			t.Fatal(err)
		}
		c.change(other)
		if err := other.Create(dir, c.shard); err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("%s: %v", what, err)
		}
	}
}
