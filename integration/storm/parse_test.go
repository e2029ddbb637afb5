package storm

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/raftdv/dv/internal/dev/golden"
)

// For each invalid specification, the error must give the position and the advice that its golden
// file holds.
func TestParseReportsInvalidSpecs(t *testing.T) {
	files, err := filepath.Glob("testdata/bad/*.yaml")
	if err != nil || len(files) < 20 {
		t.Fatalf("found %d invalid example specifications (error %v), want at least 20", len(files), err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			_, err = Parse(filepath.Base(file), text)
			e, ok := errors.AsType[*SpecError](err)
			if !ok || len(e.Problems) == 0 {
				t.Fatalf("%v", err)
			}
			golden.Compare(t, strings.TrimSuffix(file, ".yaml")+".error", err.Error()+"\n")
		})
	}
}

const whole = `
name: whole
claim: |
  All that a specification may say.
matrix:
  transport: [dv, stock, dv-no-arbiter]
  members: [3, 5]
  link: wan
  fault: [crash-leader, constrained]
  pause: [0s, 0.08s]
  loss: [0, 1e-2]
  skew: 20
  heartbeat: 20ms
  election: [0.2s, 400ms]
  prevote: [true, false]
  checkquorum: true
  rtt: 30ms
  suspect_after: 100ms
  delivery: ordered
  rate: 20
timeline:
  - {at: 1s, fault: pause, target: m2, for: $pause, every: $election, count: 3}
exclude:
  - {transport: [stock, dv-no-arbiter], prevote: false}
  - {fault: constrained, pause: 80ms}
seeds: {first: 1000, count: 50}
warm_up: 500ms
duration: 1m
workload: {rate: $rate, size: 100}
baseline: stock
expect:
  - rounds.max <= 3 where transport = dv and loss = 0.01
  - time_to_leader.p99 < 1.5s
  - ops.mean >= 0.9 * baseline + 1 where fault = crash-leader and prevote = true
`

// settings holds the scalar settings of a specification, with the workload of its first cell.
type settings struct {
	Name, Claim, Baseline string
	First, Seeds          uint64
	WarmUp, Duration      time.Duration
	Rate, Size            int
}

func settingsOf(s *Spec) settings {
	return settings{
		Name:     s.Name,
		Claim:    s.Claim,
		Baseline: s.Baseline,
		First:    s.First,
		Seeds:    s.Seeds,
		WarmUp:   s.WarmUp,
		Duration: s.Duration,
		Rate:     s.Cells[0].Rate,
		Size:     s.Cells[0].Size,
	}
}

func TestParseReadsAllFields(t *testing.T) {
	s, err := Parse("whole.yaml", []byte(whole))
	if err != nil {
		t.Fatal(err)
	}
	wantSettings := settings{
		Name:     "whole",
		Claim:    "All that a specification may say.",
		Baseline: "stock",
		First:    1000,
		Seeds:    50,
		WarmUp:   500 * time.Millisecond,
		Duration: time.Minute,
		Rate:     20,
		Size:     100,
	}
	if diff := cmp.Diff(wantSettings, settingsOf(s)); diff != "" {
		t.Errorf("settings differ (-want +got):\n%s", diff)
	}

	// The matrix has 2 cluster sizes, 3 combinations of fault and pause, 2 loss rates and 2
	// election timeouts. Each applies to 3 transports with PreVote and to 1 without.
	if want := (3 + 1) * 2 * 3 * 2 * 2; len(s.Cells) != want || s.Trials() != uint64(want)*50 {
		t.Errorf("%d parameter combinations, want %d", len(s.Cells), want)
	}
	const lastCell = "transport=dv-no-arbiter members=5 link=wan rtt=30ms loss=0.01 fault=constrained skew=20 " +
		"heartbeat=20ms election=400ms suspect_after=100ms delivery=ordered pause=0s rate=20"
	if got := s.Cells[len(s.Cells)-1].String(); got != lastCell {
		t.Errorf("the last cell is %q, want %q", got, lastCell)
	}
	for i, want := range []string{
		"[at 0s: crash leader]",
		"[at 0s: crash leader at 1s: pause m2 for 80ms every 200ms, 3 times]",
	} {
		if got := fmt.Sprint(s.Cells[i].Timeline); got != want {
			t.Errorf("cell %d has the timeline %s, want %s", i, got, want)
		}
	}

	first, last := s.Expect[0], s.Expect[2]
	wantFirst := Expectation{
		Metric: "rounds",
		Stat:   "max",
		Op:     "<=",
		Value:  3,
		Where:  map[string]string{"loss": "0.01", "transport": "dv"},
	}
	if diff := cmp.Diff(wantFirst, first, cmpopts.IgnoreFields(Expectation{}, "Text")); diff != "" {
		t.Errorf("the first expectation differs (-want +got):\n%s", diff)
	}
	if s.Expect[1].Value != 1500 || last.Factor != 0.9 || last.Value != 1 {
		t.Errorf("%+v, %+v", s.Expect[1], last)
	}
	if n := len(s.cellsOf(&first)); n != 2*2*3*2 {
		t.Errorf("the first expectation matches %d parameter combinations, want 24", n)
	}
}

// Omitted settings must take their default values.
func TestParseAppliesDefaults(t *testing.T) {
	s, err := Parse("small.yaml", []byte("name: small\n"))
	if err != nil {
		t.Fatal(err)
	}
	if len(s.Cells) != 1 || s.Cells[0].String() != "transport=dv" {
		t.Fatalf("cells = %v, want only transport=dv", s.Cells)
	}

	want := settings{
		Name:     "small",
		Baseline: "stock",
		First:    1,
		Seeds:    defaultSeeds,
		WarmUp:   defaultWarmUp,
		Duration: defaultDuration,
		Rate:     defaultRate,
		Size:     defaultSize,
	}
	if diff := cmp.Diff(want, settingsOf(s)); diff != "" {
		t.Errorf("defaults differ (-want +got):\n%s", diff)
	}
}

func TestExpectationOperatorsCompareValues(t *testing.T) {
	for _, c := range []struct {
		op                  string
		below, equal, above bool
	}{
		{"<=", true, true, false}, {"<", true, false, false}, {">=", false, true, true}, {">", false, false, true},
		{"=", false, true, false}, {"!=", true, false, true},
	} {
		e := Expectation{Op: c.op}
		if e.holds(1, 2) != c.below || e.holds(2, 2) != c.equal || e.holds(3, 2) != c.above {
			t.Errorf("%s: %v, %v, %v", c.op, e.holds(1, 2), e.holds(2, 2), e.holds(3, 2))
		}
	}
}

// The published schema must match the one that Parse uses.
func TestPublishedJSONSchemaMatchesCode(t *testing.T) {
	golden.Compare(t, "../../"+SchemaFile, string(Schema()))
}

func TestShippedScenariosAreValid(t *testing.T) {
	examples, _ := filepath.Glob("scenarios/*.yaml")
	files, _ := filepath.Glob("presets/*.yaml")
	if len(examples) == 0 || len(files) == 0 {
		t.Fatalf("found %d examples and %d presets", len(examples), len(files))
	}

	for _, file := range slices.Concat(examples, files) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if s := mustParse(t, string(text)); s.Name+".yaml" != filepath.Base(file) {
			t.Errorf("%s has the name %s", file, s.Name)
		}
	}
}

func mustParse(t *testing.T, text string) *Spec {
	t.Helper()
	s, err := Parse("test.yaml", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestDimensionsAcceptTheirDefaults(t *testing.T) {
	for i := range dimensions {
		d := &dimensions[i]
		if v, err := d.parse(d.defaultValue); err != nil || v != d.defaultValue {
			t.Errorf("%s: parse(%q) = %q, %v; want the default unchanged", d.name, d.defaultValue, v, err)
		}
		if d.names == nil {
			continue
		}
		for _, name := range d.names() {
			if _, err := d.parse(name); err != nil {
				t.Error(err)
			}
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(whole))
	files, _ := filepath.Glob("testdata/bad/*.yaml")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		s, err := Parse("x.yaml", text)
		if e, ok := errors.AsType[*SpecError](err); (err == nil) == (s == nil) || err != nil && (!ok || len(e.Problems) == 0) {
			t.Errorf("%v, %v", s, err)
		}
	})
}

func TestManyKeysAreRefusedBeforeTheyAreExamined(t *testing.T) {
	for keys, want := range map[int]string{60_000: "the limit is 10000", 200: "the maximum is 100"} {
		text := []byte("name: x\nmatrix:\n")
		for i := range keys {
			text = fmt.Appendf(text, "  k%d: 1\n", i)
		}
		if _, err := Parse("x.yaml", text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with %d keys, got the error %.200v, want one with %q", keys, err, want)
		}
	}
}
