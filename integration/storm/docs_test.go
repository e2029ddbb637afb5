package storm

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/simulate"
	"github.com/raftdv/dv/internal/dev/golden"
	"github.com/raftdv/dv/internal/dev/sweep"
)

const docFile = "../testdata/docs/research/scenarios.md"

// pageWidth is the column at which the page is wrapped.
const pageWidth = 120

// wrap breaks text into lines of at most pageWidth bytes, and indents all but the first.
func wrap(text string) string {
	var done strings.Builder
	words := strings.Fields(text)
	line := words[0]
	for _, word := range words[1:] {
		if len(line)+1+len(word) > pageWidth {
			done.WriteString(line + "\n")
			line = "  " + word
		} else {
			line += " " + word
		}
	}
	return done.String() + line + "\n"
}

// listItem formats one entry of a list. The note may be empty.
func listItem(name, note, about string) string {
	if note != "" {
		note = " (" + note + ")"
	}
	return wrap(fmt.Sprintf("- `%s`%s: %s", name, note, about))
}

// faultTable returns the table of the commands in which each fault works.
func faultTable() string {
	commands := &existing.Commands{Faults: map[timeline.Fault]existing.Scripts{}}
	for _, f := range timeline.Faults() {
		commands.Faults[f] = existing.Scripts{}
	}
	cell := func(err error, text string) string {
		if err != nil {
			return "–"
		}
		return text
	}

	table := "| fault | effect | simulator | `storm --real`, `bench` | `jepsen` | `--endpoints` |\n"
	table += "| --- | --- | --- | --- | --- | --- |\n"
	for _, f := range timeline.Faults() {
		steps := timeline.Timeline{{Fault: f}}
		trial, jepsen := "yes", "yes"
		if nemesis.Needs(steps)&^site.OtherServer != 0 {
			trial = "root"
		}
		if nemesis.NeedsRoot(f) {
			jepsen = "root"
		}

		_, existingErr := nemesis.CommandsFor("", steps, commands)
		realErr := nemesis.CheckPlayable(steps)
		table += fmt.Sprintf("| `%s` | %s | %s | %s | %s | %s |\n", f, f.About(),
			cell(simulate.CheckSupported(steps), "yes"), cell(realErr, trial), cell(realErr, jepsen), cell(existingErr, "yes"))
	}
	return table
}

// lists returns the generated lists of docs/research/scenarios.md.
func lists() map[string]string {
	all := map[string]string{}
	for i := range dimensions {
		d := &dimensions[i]
		all["dimensions"] += listItem(d.name, d.defaultValue, d.about)
	}
	for _, t := range Transports() {
		all["transports"] += listItem(t.Name, "", t.About)
	}
	all["faults"] = faultTable()
	for _, key := range stepKeys {
		all["keys"] += listItem(key.name, "", key.about)
	}

	for _, m := range metrics {
		note := m.unit
		if m.simulatedOnly {
			note += ", simulated only"
		}
		all["metrics"] += listItem(m.name, note, m.about)
	}
	return all
}

func TestDocsListsMatchCode(t *testing.T) {
	b, err := os.ReadFile(docFile)
	if err != nil {
		t.Fatal(err)
	}
	text := string(b)
	for name, want := range lists() {
		begin, end := "<!-- "+name+" -->\n", "<!-- end of "+name+" -->"
		head, rest, ok1 := strings.Cut(text, begin)
		got, tail, ok2 := strings.Cut(rest, end)
		if !ok1 || !ok2 {
			t.Fatalf("%s has no list of %s", docFile, name)
		}
		if got != want && !golden.Updating() {
			t.Errorf("%s: the list of %s is out of date: run go test -C integration ./storm -run TestDocs -update", docFile, name)
		}
		text = head + begin + want + end + tail
	}
	golden.Write(t, docFile, text)
}

// The tutorial's scenarios have no expectations of their own, because its readers copy and change them.
func TestTutorialScenariosHaveTheDescribedResults(t *testing.T) {
	for name, expect := range map[string]string{
		"crashing-leader": `
  - unavailable.p50 > 1s where transport = stock and suspect_after = 50ms
  - unavailable.p50 < 400ms where transport = dv and suspect_after = 50ms
  - unavailable.p50 <= 0.5 * baseline where suspect_after = 400ms
`,
		"pausing-leader": `
  - elections.mean = 1 where transport = dv and suspect_after = 50ms
  - elections.max = 0 where suspect_after = 100ms
  - unavailable.p50 < 230ms where transport = dv and suspect_after = 100ms
  - unavailable.p50 <= baseline where suspect_after = 400ms
`,
	} {
		t.Run(name, func(t *testing.T) {
			text, err := ReadScenario(name)
			if err != nil {
				t.Fatal(err)
			}

			s := mustParse(t, string(text)+"expect:"+expect)
			s.Seeds = sweep.Size(2, s.Seeds)
			sum := summarize(t, s, t.TempDir(), Selection{}, s.Simulate)
			if !sum.Holds() || !sum.Sound() {
				t.Error("the results differ from those in docs/tutorials/experiment.md")
				sum.Write(t.Output())
			}
		})
	}
}
