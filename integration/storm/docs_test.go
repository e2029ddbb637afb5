package storm

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/dev/golden"
)

const docFile = "../../docs/research/scenarios.md"

var yesOrNo = map[bool]string{true: "yes", false: "no"}

// tables returns the generated tables of docs/research/scenarios.md.
func tables() map[string]string {
	var dims, transports, faults, shipped, keys, measured strings.Builder
	fmt.Fprint(&dims, "| dimension | values | default | description |\n| --- | --- | --- | --- |\n")
	for i := range dimensions {
		d := &dimensions[i]
		values := strings.TrimSuffix(strings.TrimPrefix(d.allowed(), "any of "), ", like 150ms")
		if d.name == "transport" || d.name == "fault" {
			values = "see below"
		}
		fmt.Fprintf(&dims, "| `%s` | %s | %s | %s |\n", d.name, values, d.defaultValue, d.about)
	}
	fmt.Fprint(&transports, "| transport | description |\n| --- | --- |\n")
	for _, t := range Transports() {
		fmt.Fprintf(&transports, "| `%s` | %s |\n", t.Name, t.About)
	}
	fmt.Fprint(&faults, "| fault | effect | `storm` | `storm --real` |\n| --- | --- | --- | --- |\n")
	for _, f := range timeline.Faults() {
		simulated := yesOrNo[slices.Contains(simulate.LabFaults(), f)]
		real := yesOrNo[slices.Contains(clusterbench.TrialFaults(), f)]
		fmt.Fprintf(&faults, "| `%s` | %s | %s | %s |\n", f, f.About(), simulated, real)
	}
	fmt.Fprint(&shipped, "| preset | description |\n| --- | --- |\n")
	for _, name := range presetNames() {
		fmt.Fprintf(&shipped, "| `%s` | %s |\n", name, text(presets()[name], "claim"))
	}
	fmt.Fprint(&keys, "| key | meaning |\n| --- | --- |\n")
	for _, key := range stepKeys {
		fmt.Fprintf(&keys, "| `%s` | %s |\n", key.name, key.about)
	}
	fmt.Fprint(&measured, "| metric | unit | description | real |\n| --- | --- | --- | --- |\n")
	for _, m := range metrics {
		fmt.Fprintf(&measured, "| `%s` | %s | %s | %s |\n", m.name, m.unit, m.about, yesOrNo[!m.simulatedOnly])
	}
	return map[string]string{
		"dimensions": dims.String(),
		"transports": transports.String(),
		"faults":     faults.String(),
		"presets":    shipped.String(),
		"keys":       keys.String(),
		"metrics":    measured.String(),
	}
}

// The tables in the documentation must match the code.
func TestDocsTablesMatchCode(t *testing.T) {
	b, err := os.ReadFile(docFile)
	if err != nil {
		t.Fatal(err)
	}
	text := string(b)
	for name, want := range tables() {
		begin, end := "<!-- "+name+" -->\n", "<!-- end of "+name+" -->"
		head, rest, ok1 := strings.Cut(text, begin)
		got, tail, ok2 := strings.Cut(rest, end)
		if !ok1 || !ok2 {
			t.Fatalf("%s has no table of %s", docFile, name)
		}
		if got != want && !golden.Updating() {
			t.Errorf("%s: the table of %s is out of date: run go test -C integration ./storm -run TestDocs -update", docFile, name)
		}
		text = head + begin + want + end + tail
	}
	golden.Write(t, docFile, text)
}
