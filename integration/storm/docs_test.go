package storm

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/golden"
)

const docFile = "../../docs/research/storm.md"

// tables returns the generated tables of docs/research/storm.md.
func tables() map[string]string {
	var dims, transports, faults, measured strings.Builder
	fmt.Fprint(&dims, "| dimension | values | default | description |\n| --- | --- | --- | --- |\n")
	for i := range dimensions {
		d := &dimensions[i]
		fmt.Fprintf(&dims, "| `%s` | %s | %s | %s |\n", d.name, strings.TrimPrefix(d.allowed(), "any of "), d.defaultValue, d.about)
	}
	fmt.Fprint(&transports, "| transport | description |\n| --- | --- |\n")
	for _, t := range Transports() {
		fmt.Fprintf(&transports, "| `%s` | %s |\n", t.Name, t.About)
	}
	fmt.Fprint(&faults, "| fault | description | source | members |\n| --- | --- | --- | --- |\n")
	for _, f := range Faults() {
		fmt.Fprintf(&faults, "| `%s` | %s | %s | %d or more |\n", f.Name, f.About, f.Source, f.MinMembers)
	}
	fmt.Fprint(&measured, "| metric | unit | description |\n| --- | --- | --- |\n")
	for i := range metrics {
		fmt.Fprintf(&measured, "| `%s` | %s | %s |\n", metrics[i].name, metrics[i].unit, metrics[i].about)
	}
	return map[string]string{"dimensions": dims.String(), "transports": transports.String(), "faults": faults.String(), "metrics": measured.String()}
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
