//go:build e2e

package main

import (
	"slices"
	"strings"
	"testing"
)

// hist builds a history from one letter per run (p for pass, s for skip, f for fail). The first
// letter is the first run, and the rest are reruns.
func hist(letters string) history {
	var all []result
	for i, c := range letters {
		all = append(all, result{Rerun: i, Outcome: map[rune]outcome{'p': passed, 's': skipped, 'f': failed}[c]})
	}
	return newHistory(all)
}

func TestComparisonOfStockAndEtcdDVResultsGivesExpectedVerdict(t *testing.T) {
	for _, c := range []struct {
		stock, dv string
		want      verdict
		bad       bool
	}{
		{"p", "p", same, false},
		{"s", "s", same, false},
		{"s", "p", same, false},
		{"p", "s", skipsMore, true},
		{"", "p", notRun, false},
		{"p", "", notRun, false},
		{"p", "f", unresolved, true},
		{"p", "ff", unresolved, true},
		{"f", "p", unresolved, true},
		{"pppp", "ffff", worse, true},
		{"pppp", "fpfp", worse, true},
		{"fppp", "pffp", worse, true},
		{"fppp", "fffp", worse, true},
		{"ffpp", "ffff", worse, true},
		{"ffff", "ffff", failsBoth, false},
		{"ffff", "ffpp", failsBoth, false},
		{"ffpp", "ffpp", flaky, false},
		{"pppp", "fppp", flaky, false},
		{"ffpp", "pppp", flaky, false},
		{"ffff", "pppp", stockOnly, false},
		// If stock etcd was not rerun, its first run counts.
		{"p", "ffff", worse, true},
		{"p", "fppp", flaky, false},
	} {
		got := compare(hist(c.stock), hist(c.dv), 3)
		if got != c.want || got.bad() != c.bad {
			t.Errorf("stock %q, dv %q: %q (bad %v), want %q (bad %v)", c.stock, c.dv, got, got.bad(), c.want, c.bad)
		}
	}
}

func TestResultsForOnlyOneServerGiveExpectedVerdict(t *testing.T) {
	for _, c := range []struct {
		kind kind
		runs string
		want verdict
	}{
		{dv, "", notRun}, {dv, "p", same}, {dv, "s", same}, {dv, "f", unresolved},
		{dv, "fppp", flaky}, {dv, "ffff", unmatched}, {dv, "fppf", unmatched}, {stock, "ffff", stockFails},
	} {
		if got := judgeSingleKind(c.kind, hist(c.runs), 3); got != c.want {
			t.Errorf("%s %q: %q, want %q", c.kind, c.runs, got, c.want)
		}
	}
}

// A history must contain only the most recent regular run and the reruns that followed it.
func TestResultHistoryKeepsOnlyLatestRunAndItsReruns(t *testing.T) {
	h := newHistory([]result{
		{Rerun: 1, Outcome: passed},
		{Outcome: failed, Seconds: 1}, {Rerun: 1, Outcome: failed},
		{Outcome: failed, Seconds: 2}, {Rerun: 1, Outcome: passed}, {Rerun: 2, Outcome: passed},
	})
	if h.first.Seconds != 2 || len(h.reruns) != 2 || h.failures() != 0 {
		t.Errorf("unexpected history: %+v", h)
	}
	for runs, want := range map[string]bool{"": false, "p": true, "s": true, "f": false, "fp": false, "fpp": true, "fpf": false} {
		if got := hist(runs).settled(2); got != want {
			t.Errorf("%q settled: %v, want %v", runs, got, want)
		}
	}
}

func TestSubtestsSkippedOnlyWithEtcdDVAreDetected(t *testing.T) {
	s := result{Outcome: passed, Skips: []string{"T/a"}}
	for _, c := range []struct {
		skips []string
		want  verdict
	}{
		{nil, same}, {[]string{"T/a"}, same}, {[]string{"T/b"}, skipsMore}, {[]string{"T/a", "T/b"}, skipsMore},
	} {
		if got := compareSkips(s, result{Outcome: passed, Skips: c.skips}); got != c.want {
			t.Errorf("dv skips %q: %q, want %q", c.skips, got, c.want)
		}
	}
}

const output = `some log
2026 text without an end` + "\x16--- PASS: TestA/one (0.00s)\n" +
	"    \x16--- SKIP: TestA/two (0.00s)\n" +
	"    --- FAIL: TestA/three (1.00s)\n" +
	"\x16--- PASS: TestAB (0.00s)\n" +
	`{"msg":"--- PASS: TestA (0.00s)"}` + "\n" +
	"    a_test.go:12: it broke\n" +
	"\x16--- FAIL: TestA (2.00s)\n"

func TestReadOutputParsesResults(t *testing.T) {
	got := readOutput([]byte(output), "TestA")
	if got.top != failed {
		t.Errorf("top = %q, want %q", got.top, failed)
	}
	if got.passes != 1 {
		t.Errorf("passes = %d, want 1", got.passes)
	}
	if want := []string{"TestA/two"}; !slices.Equal(got.skips, want) {
		t.Errorf("skips = %q, want %q", got.skips, want)
	}
	if want := []string{"TestA/three"}; !slices.Equal(got.fails, want) {
		t.Errorf("fails = %q, want %q", got.fails, want)
	}
	if got.problem != "a_test.go:12: it broke" {
		t.Errorf("unexpected problem: %q", got.problem)
	}
	if got := readOutput([]byte(output), "TestB"); got.top != "" {
		t.Errorf("got %+v for a test that is not in the output", got)
	}
}

func TestOutcomeDependsOnBothExitStatusAndOutput(t *testing.T) {
	within := test{suite: &suite{linked: true}, run: "^T$"}
	apart := test{suite: &suite{}, run: "^T$"}
	sub := test{suite: &suite{}, run: "^T$/^a$"}
	honest := test{suite: &suite{honest: true}, run: "^T$"}
	alarmed := readOutput([]byte("DIVERGED: member 1\n--- PASS: T (1s)\n"), "T")
	for _, c := range []struct {
		name string
		e    exitReport
		t    tally
		test test
		want outcome
	}{
		{"pass", exitReport{}, tally{top: passed}, within, passed},
		{"skip", exitReport{}, tally{top: skipped}, within, skipped},
		{"fail", exitReport{Exit: 1}, tally{top: failed}, within, failed},
		{"crash", exitReport{Exit: 2}, tally{}, within, failed},
		{"exit 0 without a result", exitReport{}, tally{}, within, failed},
		{"timeout", exitReport{TimedOut: true}, tally{top: passed}, within, failed},
		{"leak with a linked server", exitReport{Exit: 1}, tally{top: passed}, within, failed},
		{"leak without a linked server", exitReport{Exit: 1}, tally{top: passed}, apart, passed},
		{"skip, then a crash", exitReport{Exit: 1}, tally{top: skipped}, apart, failed},
		{"no alarm", exitReport{}, tally{top: passed}, honest, passed},
		{"false alarm", exitReport{}, alarmed, honest, failed},
		{"alarm in a test of corruption", exitReport{}, alarmed, apart, passed},
		{"subtest", exitReport{}, tally{top: passed, passes: 1}, sub, passed},
		{"no such subtest", exitReport{}, tally{top: passed}, sub, failed},
	} {
		if got, _ := judgeRun(c.e, c.t, c.test); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestSummaryCountsRunsByGroup(t *testing.T) {
	tests := robustnessRuns(suiteByName("robustness"), config{runs: 23})
	runs := map[string]string{tests[0].name: "ffff", tests[22].name: ""}
	sum := summarize(tests, func(one test, k kind) history {
		if k == stock {
			return history{}
		}
		if r, ok := runs[one.name]; ok {
			return hist(r)
		}
		return hist("p")
	}, []kind{dv}, 3)
	var out strings.Builder
	sum.print(&out)
	for _, line := range []string{"kill: dv 3 of 4 passed", "delay: dv 4 of 4 passed", "Issue15271: dv 1 of 1 passed"} {
		if !strings.Contains(out.String(), line) {
			t.Errorf("the summary lacks %q:\n%s", line, out.String())
		}
	}
	if sum.bad != 1 || sum.missing != 1 || strings.Contains(out.String(), "Issue20221:") {
		t.Errorf("bad %d, missing %d; want 1 and 1:\n%s", sum.bad, sum.missing, out.String())
	}
}

func TestSummaryTableCountsOutcomes(t *testing.T) {
	s := &suite{name: "s", pkgs: []string{"s"}}
	runs := map[string][2]string{"A": {"p", "p"}, "B": {"s", "s"}, "C": {"p", "ffff"}, "D": {"p", ""}}
	var tests []test
	for _, n := range []string{"A", "B", "C", "D"} {
		tests = append(tests, test{suite: s, pkg: "s", name: n})
	}
	sum := summarize(tests, func(one test, k kind) history {
		return hist(runs[one.name][slices.Index(bothKinds, k)])
	}, bothKinds, 3)
	if sum.bad != 1 || sum.missing != 1 {
		t.Errorf("bad %d, missing %d; want 1 and 1", sum.bad, sum.missing)
	}
	var out strings.Builder
	sum.print(&out)
	fields := strings.Fields(strings.Split(out.String(), "\n")[2])
	want := []string{"s", "3", "1", "0", "1", "1", "1", "1", "0", "0", "0", "1", "0/0"}
	if !slices.Equal(fields, want) {
		t.Errorf("row %q, want %q:\n%s", fields, want, out.String())
	}
	if !strings.Contains(out.String(), "fails with dv only: s.C") {
		t.Errorf("the failing test is not named:\n%s", out.String())
	}
}
