package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/golden"
)

const testCommit = "0123abcd"

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		t.Fatal(err)
	}
}

// enterTree changes to a directory with stale pages and the results in testdata, whose paths it returns by step.
// Its raftdv-lab appends the name of each benchmark to the file calls, and prints the file output.
func enterTree(t *testing.T) map[string]string {
	testdata, err := filepath.Abs("testdata")
	if err != nil {
		t.Fatal(err)
	}

	t.Chdir(t.TempDir())
	write(t, lab, "#!/bin/sh\necho $2 >>calls; cat output\n")
	write(t, stockServer, "stock")
	write(t, dvServer, "dv")

	saved := map[string]string{}
	for _, s := range steps {
		path := s.path(filepath.Join(resultsDir, testCommit))
		write(t, path+".svg", "plot of "+s.name)
		if err := s.discardStale(path); err != nil {
			t.Fatal(err)
		}

		saved[s.name] = path + ".json"
		write(t, path+".json", read(t, filepath.Join(testdata, s.name+".json")))
	}

	write(t, failoverPlot, "stale")
	for path, blocks := range everything.pages() {
		var page strings.Builder
		for _, name := range blocks {
			page.WriteString(markerPrefix + name + " -->\nstale\n" + endMarker + "\n")
		}
		write(t, path, "Before.\n"+page.String()+"After.\n")
	}
	return saved
}

func TestPublishRewritesBlocksAndPlots(t *testing.T) {
	want, err := filepath.Abs("testdata/pages.golden")
	if err != nil {
		t.Fatal(err)
	}
	enterTree(t)

	// The second call must change nothing.
	for range 2 {
		if err := everything.publish(testCommit); err != nil {
			t.Fatal(err)
		}
		var got strings.Builder
		for _, page := range []string{"README.md", performancePage, benchmarksPage, electionsPage, libraryPage} {
			got.WriteString(read(t, page))
		}
		golden.Compare(t, want, got.String())
	}

	for _, want := range []string{`width="440.0"`, ">1,670 ms<", `width="39.6"`, ">150 ms<"} {
		if got := read(t, failoverPlot); !strings.Contains(got, want) {
			t.Errorf("%s lacks %s:\n%s", failoverPlot, want, got)
		}
	}
	for path, want := range map[string]string{
		roundsPlot:    "plot of storm",
		lossPlot:      "plot of loss",
		distancePlot:  "plot of distance",
		farVoterPlot:  "plot of far-voter",
		placementPlot: "plot of placement",
	} {
		if got := read(t, path); got != want {
			t.Errorf("%s = %q, want %q", path, got, want)
		}
	}
}

func TestEachGroupIsPublishedFromItsOwnStepsAlone(t *testing.T) {
	for _, g := range everything {
		t.Run(g.name, func(t *testing.T) {
			for name, path := range enterTree(t) {
				if !slices.Contains(g.steps, name) {
					os.Remove(path)
				}
			}

			sc, err := parseScope(g.name)
			if err != nil {
				t.Fatal(err)
			}
			// The file output is missing, so any step that ran would fail.
			if err := sc.runSteps(t.Context(), filepath.Join(resultsDir, testCommit)); err != nil {
				t.Fatal(err)
			}
			if err := sc.publish(testCommit); err != nil {
				t.Fatal(err)
			}

			for path, blocks := range everything.pages() {
				want := len(blocks) - len(g.pages[path])
				if got := strings.Count(read(t, path), "stale"); got != want {
					t.Errorf("%d blocks of %s were left as they were, want %d", got, path, want)
				}
			}
		})
	}
}

func TestEveryStepBelongsToAGroup(t *testing.T) {
	if got := len(everything.steps()); got != len(steps) {
		t.Errorf("the groups have %d steps, want %d", got, len(steps))
	}
}

func TestUnknownGroupIsRejected(t *testing.T) {
	if _, err := parseScope("library,other"); err == nil {
		t.Error("parseScope succeeded")
	}
}

func TestPagesHaveAPlaceForEachBlock(t *testing.T) {
	t.Chdir("../../..")
	if err := everything.checkMarkers(); err != nil {
		t.Error(err)
	}
}

func TestIncompleteResultsAreNotPublished(t *testing.T) {
	for name, tt := range map[string]struct{ step, old, new string }{
		"skipped":     {step: "udp", old: `"bench"`, new: `"skipped"`},
		"no row":      {step: "cost", old: "puts-1m", new: "other"},
		"no metric":   {step: "quiet-tuned", old: "changes", new: "other"},
		"no ratio":    {step: "quorum-reads", old: "read_p50_ms", new: "other"},
		"no ratios":   {step: "cost", old: `"ratio"`, new: `"other"`},
		"no CPU time": {step: "raft", old: "cpu_us", new: "other"},
		"no give-ups": {step: "loss", old: "gave_up", new: "other"},
		"no election": {step: "loss", old: "rounds", new: "other"},
	} {
		t.Run(name, func(t *testing.T) {
			path := enterTree(t)[tt.step]
			write(t, path, strings.ReplaceAll(read(t, path), tt.old, tt.new))

			if err := everything.publish(testCommit); err == nil {
				t.Error("publish succeeded")
			}
			if !strings.Contains(read(t, "README.md"), "stale") {
				t.Error("README.md was rewritten")
			}
		})
	}
}

func TestBrokenMarkersAreRejected(t *testing.T) {
	const a = markerPrefix + "a -->"
	const b = markerPrefix + "b -->"
	for _, page := range []string{b + endMarker, a, a + b + endMarker, a + endMarker + a + endMarker} {
		if _, err := replaceBlock(page, "a", ""); err == nil {
			t.Errorf("replaceBlock accepted %q", page)
		}
	}
}

func TestOnlyStepsWithoutResultsAreRepeated(t *testing.T) {
	path := enterTree(t)["udp"]
	os.Remove(path)

	write(t, "output", `{"skipped": "needs root"}`)
	if err := everything.runSteps(t.Context(), filepath.Dir(path)); err == nil {
		t.Error("a skipped step succeeded")
	}

	write(t, "output", `{"pairs": 1}`)
	for range 2 {
		if err := everything.runSteps(t.Context(), filepath.Dir(path)); err != nil {
			t.Fatal(err)
		}
	}
	if got := read(t, "calls"); got != "links\nlinks\n" {
		t.Errorf("ran the benchmarks %q, want links twice", got)
	}
}

func TestStepsAreRepeatedIfABinaryHasChanged(t *testing.T) {
	for _, binary := range []string{lab, stockServer, dvServer} {
		t.Run(binary, func(t *testing.T) {
			dir := filepath.Dir(enterTree(t)["partitions"])
			write(t, binary, read(t, binary)+"# rebuilt\n")
			write(t, "output", `{"pairs": 1}`)

			sc := scope{{steps: []string{"partitions"}}}
			for range 2 {
				if err := sc.runSteps(t.Context(), dir); err != nil {
					t.Fatal(err)
				}
			}
			if got := read(t, "calls"); got != "partition\n" {
				t.Errorf("ran the benchmarks %q, want partition once", got)
			}
		})
	}
}

func TestResultsBelongToTheLastCommitOfCode(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	commit := func(file string) string {
		write(t, file, "text")
		const script = "git init && git add . && git -c user.name=test -c user.email=test@example.com commit -m test"
		if out, err := exec.Command("sh", "-c", script).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}

		measured, err := measuredCommit(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return measured
	}

	first := commit("a.go")
	if got := commit("docs/page.md"); got != first {
		t.Errorf("a page changed the commit from %s to %s", first, got)
	}
	if commit("b.go") == first {
		t.Error("new code did not change the commit")
	}

	write(t, "a.go", "changed")
	if _, err := measuredCommit(t.Context()); err == nil {
		t.Error("uncommitted code was accepted")
	}
}
