package etcdhook

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestFeaturesPageListsEveryFeatureWithItsDefault(t *testing.T) {
	page, err := os.ReadFile("../../docs/operators/features.md")
	if err != nil {
		t.Fatal(err)
	}
	// These options only tune a feature that another option enables, so the page need not list
	// them.
	tuning := []string{"listen-udp", "advertise-udp", priorityName, "heartbeat", "control-timeout"}
	for _, o := range options {
		want := "| `--" + o.flag() + "` |"
		if o.def != "" {
			want += " `" + o.def + "` |"
		}
		if !slices.Contains(tuning, o.name) && !strings.Contains(string(page), want) {
			t.Errorf("docs/operators/features.md lacks %q", want)
		}
	}
}
