package etcdhook

import (
	"os"
	"strings"
	"testing"
)

func TestFlagsPageListsEveryFlagWithItsDefault(t *testing.T) {
	text, err := os.ReadFile("../../docs/operators/flags.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range options {
		row := "| `--" + o.flag() + "` | "
		if o.def != "" {
			row += "`" + o.def + "` |"
		}
		if !strings.Contains(string(text), row) {
			t.Errorf("docs/operators/flags.md has no %q", row)
		}
	}
}
