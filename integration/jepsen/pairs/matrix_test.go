package pairs

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/storm/presets"
)

func TestDefaultMatrixHasEveryPairAndTwoRowsWithFiveMembers(t *testing.T) {
	cells, err := Selection{Members: []int{3, 5}}.Cells()
	if err != nil || len(cells) != 12*6+2*6 {
		t.Fatalf("Cells() returned %d cells and %v", len(cells), err)
	}
	for _, c := range cells {
		test := c.test(jepsen.DV, 1)
		if err := test.Validate(); err != nil {
			t.Errorf("%v: %v", c, err)
		}
		condition, event := test.Pair.Steps(c.Members)
		if (len(condition) == 0) != (c.Condition == "leases") || (len(event) == 0) != (c.Event == "none") {
			t.Errorf("%v has the steps %v and %v: a preset is missing", c, condition, event)
		}
	}
}

func TestQuickSubsetHasEveryConditionAndEvent(t *testing.T) {
	cells, _ := Selection{Members: []int{3}, Quick: true}.Cells()
	for _, name := range slices.Concat(Conditions(), Events()) {
		if !slices.ContainsFunc(cells, func(c Cell) bool { return c.Condition == name || c.Event == name }) {
			t.Errorf("the subset lacks %s", name)
		}
	}
}

func TestSelectionReportsAllErrors(t *testing.T) {
	_, err := Selection{Conditions: []string{"rain"}, Events: []string{"hail"}, Members: []int{4}}.Cells()
	for _, want := range []string{"--conditions=rain", "--events=hail", "--members=4"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}

func TestEveryPresetIsAConditionAndAnEventOrIsRefusedByName(t *testing.T) {
	for _, name := range presets.Names() {
		want := nemesis.CheckPlayable(presets.Named(name).Timeline(5))
		for _, c := range []Cell{{Condition: name, Event: "none", Members: 5}, {Condition: "none", Event: name, Members: 5}} {
			if err := c.test(jepsen.DV, 1).Validate(); fmt.Sprint(err) != fmt.Sprint(want) {
				t.Errorf("%v: Validate() = %v, want %v", c, err, want)
			}
		}
	}

	for c, want := range map[Cell]string{
		{Condition: "kill-all", Event: "pause", Members: 3}: "kill all and pause leader may strike the same member",
		{Condition: stockVoter, Event: "none", Members: 3}:  "requires etcd-dv at every voter",
	} {
		if err := c.check(jepsen.Flags{"dv-mode": "require"}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: check() = %v, want %q", c, err, want)
		}
	}
}

func TestResumeReusesOnlyRunsOfTheSameBinariesAndFlags(t *testing.T) {
	m := &Matrix{
		DV:       jepsen.Binary{SHA256: "a"},
		Flags:    jepsen.Flags{"dv-drain": "on"},
		Store:    t.TempDir(),
		Resume:   true,
		Parallel: 1,
		Inside:   []string{"false"}, // Any new run fails.
		Progress: io.Discard,
	}
	stored := filepath.Join(filepath.Dir(m.dir(someCell)), timeFormat)
	for run, lost := range map[string]int{"1-dv": 7, "1-stock": 0, "2-dv": 8, "2-stock": 0, "3-dv": 9, "3-stock": 1} {
		os.MkdirAll(filepath.Join(stored, run), 0o755)
		jepsen.WriteJSON(filepath.Join(stored, run, resultFile), figures(lost, 0))
	}

	outcomes, err := m.Run(t.Context(), []Cell{someCell})
	if err != nil {
		t.Fatal(err)
	}
	var report strings.Builder
	m.WriteReport(&report, outcomes)
	for _, want := range []string{
		"| WORSE 9:1 0:0 |", stored, "--conditions=defrag --events=pause --members=3",
		" -- --dv-drain=on", "Flags of etcd-dv: --dv-drain=on", "Flags of stock etcd: none",
	} {
		if !strings.Contains(report.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, &report)
		}
	}

	// A cluster that does not start makes its rounds inconclusive.
	reuses := func() bool {
		outcomes, err := m.Run(t.Context(), []Cell{someCell})
		if err != nil {
			t.Fatal(err)
		}
		return outcomes[0].Verdict != Inconclusive
	}
	m.DV.SHA256 = "b"
	if reuses() {
		t.Error("the runs of another binary were reused")
	}
	m.DV.SHA256 = "a"
	m.Lab = "b"
	if reuses() {
		t.Error("the runs of another raftdv-lab were reused")
	}
	m.Lab = ""
	m.Flags["dv-drain"] = "off"
	if reuses() {
		t.Error("runs with other flags were reused")
	}
	m.Flags["dv-drain"] = "on"
	m.Resume = false
	if reuses() {
		t.Error("runs were reused without Resume")
	}
}

func TestRunThatFailsWithAHistoryIsNotRepeated(t *testing.T) {
	writeAndFail := []string{"sh", "-c", `echo {} >"$0/` + jepsen.HistoryFile + `"; exit 1`}
	m := &Matrix{Store: t.TempDir(), Parallel: 1, Inside: writeAndFail, Progress: io.Discard}
	if outcomes, err := m.Run(t.Context(), []Cell{someCell}); err == nil {
		t.Errorf("the history went unchecked, and the outcome is %+v", outcomes)
	}
}

func TestDocsStateTheCellsTheMarginsAndTheException(t *testing.T) {
	var described []string
	for _, name := range slices.Concat(Conditions(), Events()) {
		described = append(described, "- `"+name+"`:")
	}
	described = append(described, strings.Split(jepsen.Margin+"\n"+ownMargins, "\n")...)

	pages := map[string][]string{"research/jepsen.md": described, "operators/maintenance.md": {heldChange}}
	for page, wants := range pages {
		text, err := os.ReadFile(filepath.Join("../../testdata/docs", page))
		if err != nil {
			t.Fatal(err)
		}
		unwrapped := strings.Join(strings.Fields(string(text)), " ")
		for _, want := range wants {
			if !strings.Contains(unwrapped, want) {
				t.Errorf("%s lacks %q", page, want)
			}
		}
	}
}
