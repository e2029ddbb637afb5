package etcdhook

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestFeaturesPageListsEveryFeatureWithItsDefault(t *testing.T) {
	page, err := os.ReadFile("../../docs/differences.md")
	if err != nil {
		t.Fatal(err)
	}
	// These options only tune a feature that another option enables, so the page need not list
	// them.
	tuning := []string{"listen-udp", "advertise-udp", "priority", "disable", "control-timeout"}
	for _, o := range options {
		want := "| `--" + o.flag() + "` |"
		if o.def != "" {
			want += " `" + o.def + "` |"
		}
		if !slices.Contains(tuning, o.name) && !strings.Contains(string(page), want) {
			t.Errorf("docs/differences.md lacks %q", want)
		}
	}

	for _, f := range knownFeatures {
		want := "| `--dv-disable=" + string(f) + "` | on |"
		if !strings.Contains(string(page), want) {
			t.Errorf("docs/differences.md lacks %q", want)
		}
	}
}

func TestDefaultsHaveNoSuspectAfterLikeTheSimulator(t *testing.T) {
	// The simulator has this setting outside of its options.
	if s := (Settings{}).withDefaults(); s.SuspectAfter != 0 {
		t.Errorf("the defaults are %+v, but the simulator has no SuspectAfter by default", s)
	}
}

func TestEmbeddedServerPlacesItsLeaderOnlyOnRequest(t *testing.T) {
	s := Settings{LeaderPriority: 1}
	if err := s.Validate(); s.withDefaults().engineOptions().Placement || err == nil {
		t.Errorf("placement is on, or a priority is silently ignored: %v", err)
	}

	s.PlaceLeader()
	if err := s.Validate(); err != nil {
		t.Error(err)
	}
	s.LeaderPriority = -101
	const outOfRange = "dv-leader-priority=-101 is out of range: use -100 to 100"
	if err := s.Validate(); err == nil || !strings.Contains(err.Error(), outOfRange) {
		t.Errorf("got %v, want the range of priorities", err)
	}
}
