//go:build e2e

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

func TestJepsenPlansOneTestPerSelectedCellAndSeed(t *testing.T) {
	const text = `name: sweep
matrix: {transport: [stock, dv], members: 5, delivery: [direct, ordered]}
workload: {rate: 10}
`
	o := jepsenOptions{where: "transport=dv", count: 2, concurrency: "2n"}
	o.scenario = filepath.Join(t.TempDir(), "s.yaml")
	o.test.Config = workload.Config{Workloads: workload.Names(), Rate: 1, OpsPerKey: 1, Seed: 7}
	if err := os.WriteFile(o.scenario, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	var out strings.Builder
	groups, err := o.planScenario(&out, nil)
	if err != nil || len(groups) != 2 || len(groups[1]) != 2 {
		t.Fatalf("planScenario() = %v, %v; want two groups of two tests", groups, err)
	}

	got := out.String() + groups[1][0].Command()
	wants := []string{"key workload", "'transport=dv and delivery=direct'", "--concurrency 10", "--seed 8"}
	for _, want := range wants {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in:\n%s", want, got)
		}
	}

	if _, err := o.planScenario(&out, jepsen.Flags{"dv-delivery": "ordered"}); err == nil {
		t.Error("a flag overrode a dimension of the matrix")
	}
}

func TestJepsenRefusesScenarioThatSweepsItsWorkload(t *testing.T) {
	o := jepsenOptions{where: "x=1000", count: 1, concurrency: "2n"}
	o.scenario = filepath.Join(t.TempDir(), "s.yaml")
	o.test.Config = workload.Config{Workloads: workload.Names(), Rate: 1, OpsPerKey: 1}

	for _, key := range []string{"rate", "size"} {
		text := "name: sweep\nmatrix: {x: [100, 1000]}\nworkload: {" + key + ": $x}\n"
		if err := os.WriteFile(o.scenario, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		_, err := o.planScenario(t.Output(), nil)
		if err == nil || !strings.Contains(err.Error(), "sweeps its workload") {
			t.Errorf("planScenario() = %v, want it to refuse the sweep of %s", err, key)
		}
	}
}
