//go:build e2e

package clusterbench

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// Check must fail if etcd-dv performs worse than stock etcd.
func TestGoalCheckFailsIfEtcdDVIsSlowerThanStockOnBadLinks(t *testing.T) {
	one := func(writes, longest, changes, back float64) measure.Numbers {
		return measure.Numbers{"writes": writes, "longest_gap_ms": longest, "changes": changes, "back_ms": back}
	}
	same, few, none := one(1000, 300, 0, 0), one(40, 900, 0, 0), one(0, 0, 0, 0)
	for name, c := range map[string]struct {
		links     string
		stock, dv measure.Numbers
		want      string // expected error text, or "" for success
	}{
		"equal":                 {"rate-10", same, same, ""},
		"slightly fewer writes": {"rate-10", same, one(810, 800, 0, 0), ""},
		"fewer writes": {
			"rate-10", same, one(790, 0, 0, 0), "writes is 790, want at least 800; with stock etcd it is 1000",
		},
		"stock completes few writes":              {"rate-1", few, one(1, 0, 0, 0), ""},
		"none":                                    {"rate-1", few, none, "writes is 0, want at least 1; with stock etcd it is 40"},
		"neither system completes a write":        {"rate-1", none, none, "writes is 0"},
		"the leader changed":                      {"mtu-1200", same, one(1000, 0, 1, 0), "changes is 1"},
		"the leader changed in both systems":      {"mtu-1200", one(1000, 0, 1, 0), one(1000, 0, 1, 0), "changes is 1"},
		"leader change is allowed if udp is cut":  {"udp-cut", same, one(1000, 0, 1, 0), ""},
		"leader change is allowed if links stall": {"stall-1s", same, one(1000, 300, 1, 0), ""},
		"a longer gap in a stall": {
			"stall-1s",
			same,
			one(1000, 400, 0, 0),
			"longest_gap_ms is 400, want at most 350; with stock etcd it is 300",
		},
		"follower catches up too slowly": {
			"slow-return", one(1000, 0, 0, 20_000), one(1000, 0, 0, 30_000), "back_ms is 30000, want at most 25000",
		},
		"follower catches up in time": {"slow-return", one(1000, 0, 0, 20_000), one(1000, 0, 0, 22_000), ""},
	} {
		picked := ScenarioConfig{Listed: linkScenarios, Scenarios: []string{c.links}}.selected()
		err := Check(measure.Result{
			Bench:   "links",
			Setting: map[string]any{"stalls": picked[0].stalls(), "cuts": picked[0].cuts()},
			Ours:    c.dv,
			Base:    c.stock,
		})
		if c.want == "" && err != nil {
			t.Errorf("%s: Check() = %v, want nil", name, err)
		}
		missed := errors.Is(err, ErrMissed) && strings.Contains(err.Error(), c.want)
		if c.want != "" && !missed {
			t.Errorf("%s: Check() = %v, want ErrMissed with %q", name, err, c.want)
		}
	}
}

// Each scenario must have a unique name.
// Faults that begin before the members start must not refer to the leader.
func TestLinkScenariosAreWellFormed(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range linkScenarios {
		if seen[s.Name] || s.preset().Name == "" {
			t.Errorf("scenario %+v has a duplicate name or no preset", s)
		}
		seen[s.Name] = true
		hasNoRole := !slices.ContainsFunc(s.steps(), func(s timeline.Step) bool { return !s.Target.IsFixed() })
		if s.from == atStart && !hasNoRole {
			t.Errorf("%s: the fault refers to the leader, but begins before the members have started", s.Name)
		}
	}
}

// Measurements in the results file must not be repeated, and their medians must reveal a
// regression.
func TestBadLinkBenchmarkReusesRecordedResults(t *testing.T) {
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cfg := DefaultLinks()
	cfg.Stock, cfg.DV, cfg.Scenarios, cfg.Results = program, program, []string{"rate-10", "mtu-1200"}, filepath.Join(t.TempDir(), "results")
	log, err := openResultsFile(cfg.Results, cfg.Duration, &cfg.Programs)
	if err != nil {
		t.Fatal(err)
	}
	// one good measurement out of three must not hide the regression
	for pair, writes := range []float64{900, 500, 400} {
		for links, n := range map[string]measure.Numbers{"rate-10": {"writes": writes}, "mtu-1200": {"writes": 1000}} {
			if err := errors.Join(log.add(resultKey{Case: links, Pair: pair + 1, System: Stock}, measure.Numbers{"writes": 1000}),
				log.add(resultKey{Case: links, Pair: pair + 1, System: DV}, n)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := log.close(); err != nil {
		t.Fatal(err)
	}
	var found []string
	err = RunScenarios(t.Context(), cfg, func(r measure.Result) {
		if err := Check(r); err != nil {
			found = append(found, err.Error())
		}
	})
	if err != nil || len(found) != 1 || !strings.Contains(found[0], "rate-10: writes is 500") {
		t.Errorf("%q, %v", found, err)
	}
	cfg.DVArgs = []string{"--dv-mode=off"}
	if err := RunScenarios(t.Context(), cfg, nil); err == nil || !strings.Contains(err.Error(), "other flags") {
		t.Errorf("RunScenarios() with results recorded under other flags = %v, want a mismatch error", err)
	}
}

func TestResultsFileIsNotResumedWithOtherBinaries(t *testing.T) {
	for _, changed := range []string{"stock", "dv", "lab"} {
		t.Run(changed, func(t *testing.T) {
			t.Chdir(t.TempDir())
			write := func(name, text string) {
				if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			write("stock", "old")
			write("dv", "old")

			p := &Programs{Stock: "stock", DV: "dv"}
			file, err := openResultsFile("results", time.Second, p)
			if err != nil {
				t.Fatal(err)
			}
			if err := file.close(); err != nil {
				t.Fatal(err)
			}

			if changed == "lab" {
				header, _ := os.ReadFile("results")
				write("results", strings.Replace(string(header), `"lab":"`, `"lab":"0`, 1))
			} else {
				write(changed, "new")
			}

			_, err = openResultsFile("results", time.Second, p)
			if err == nil || !strings.Contains(err.Error(), "other binaries") {
				t.Errorf("openResultsFile() = %v, want a refusal", err)
			}
		})
	}
}

func TestLinkConfigReportsAllErrors(t *testing.T) {
	cfg := DefaultLinks()
	cfg.Scenarios, cfg.Duration, cfg.Rounds = []string{"rubber"}, time.Second, -1
	err := cfg.Validate()
	for _, want := range []string{"rubber", "invalid duration 1s", "-1 pairs", "stock etcd", "etcd-dv"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
