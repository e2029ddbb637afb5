//go:build e2e

package phases

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
)

const partyArg = "run-as-party"

func TestMain(m *testing.M) {
	if !slices.Contains(os.Args, partyArg) {
		os.Exit(m.Run())
	}
	if err := Serve(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func TestRunComparesTheBarrierWithBothBaselines(t *testing.T) {
	stock, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{Command: []string{os.Args[0], partyArg}, Stock: stock, Parties: []int{3}, Phases: 5, Pairs: 1}

	var baselines []string
	err = Run(t.Context(), cfg, func(r measure.Result) {
		baselines = append(baselines, r.Systems[1])
		if r.Pairs != 1 || r.Ours[meanMillis] <= 0 || r.Base[meanMillis] <= 0 {
			t.Errorf("got %+v, want one pair with a time for each system", r)
		}
	})

	if want := []string{recipe, onePut}; err != nil || !slices.Equal(baselines, want) {
		t.Errorf("got results for %q and the error %v, want %q", baselines, err, want)
	}
}

func TestRunReportsAllInvalidSettings(t *testing.T) {
	err := Run(t.Context(), Config{Parties: []int{1}}, nil)
	for _, want := range []string{"parties is [1]", "phases is 0"} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("Run returned %v, want an error that says %q", err, want)
		}
	}
}
