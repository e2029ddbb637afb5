//go:build e2e

package main

import (
	"bytes"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// runSim runs "raftdv-lab sim" and returns its standard output.
func runSim(t *testing.T, args ...string) (out string, err error) {
	t.Helper()
	cmd := newRootCmd()
	var stdout, stderr bytes.Buffer
	cmd.SetOut(&stdout)
	cmd.SetErr(&stderr)
	cmd.SetArgs(append([]string{"sim"}, args...))
	err = cmd.ExecuteContext(t.Context())
	return stdout.String(), err
}

var wallTime = regexp.MustCompile(` simulated in .*`)

// The last line is the hash. Two runs with the same seed print the same output except for the
// elapsed time.
func TestSimHashDependsOnlyOnSeed(t *testing.T) {
	args := []string{"--seed", "3", "--members", "3", "--duration", "20s", "--only", "0,2", "--hash"}
	a, err := runSim(t, args...)
	if err != nil {
		t.Fatalf("sim failed: %v\n%s", err, a)
	}
	lines := strings.Split(strings.TrimSuffix(a, "\n"), "\n")
	if last := lines[len(lines)-1]; !regexp.MustCompile(`^[0-9a-f]{16}$`).MatchString(last) {
		t.Errorf("last line = %q, want a hash", last)
	}
	b, _ := runSim(t, args...)
	if wallTime.ReplaceAllString(a, "") != wallTime.ReplaceAllString(b, "") {
		t.Errorf("two runs with the same seed differ:\n%s\n%s", a, b)
	}
	args[1] = "4"
	if c, _ := runSim(t, args...); strings.HasSuffix(c, lines[len(lines)-1]+"\n") {
		t.Error("different seeds have the same hash")
	}
}

// A run that is too short to inject enough faults fails. Its output includes a replay command and
// the smallest fault schedule that still fails.
func TestSimFailurePrintsReplayCommand(t *testing.T) {
	out, err := runSim(t, "--seed", "5", "--duration", "11s", "--elections=off")
	if err == nil || !strings.Contains(err.Error(), "1 of 1 runs failed") {
		t.Errorf("error = %v, want one failed run; output:\n%s", err, out)
	}
	for _, want := range []string{
		"FAILED      exercised",
		"faults took effect, want at least 5",
		"replay with: raftdv-lab sim --seed 5 --members 3 --hash --failovers=0 --elections=off --duration=11s\n",
		"the smallest schedule that fails has 0 of 0 faults",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("output does not contain %q:\n%s", want, out)
		}
	}
	if out, _ := runSim(t, "--seed", "5", "--duration", "11s", "--elections=off", "--shrink=false"); strings.Contains(out, "smallest") {
		t.Errorf("the schedule was shrunk despite --shrink=false:\n%s", out)
	}
}

func TestSimResumesFromResultsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results")
	args := []string{"--seeds", "2", "--members", "3,5", "--duration", "14s", "--only", "none", "--results", file}
	a, err := runSim(t, args...)
	if err != nil {
		t.Fatalf("sim failed: %v\n%s", err, a)
	}
	if !strings.Contains(a, "3 members: 2 seeds, 0 failed") || !strings.Contains(a, "5 members: 2 seeds, 0 failed") {
		t.Errorf("unexpected summary:\n%s", a)
	}
	b, err := runSim(t, args...)
	if err != nil || a != b {
		t.Errorf("resumed run returned %v and printed\n%s\nwant\n%s", err, b, a)
	}
}

// The replay command names every departure from the defaults of etcd-dv, so without flags it must name none.
func TestSimRunsTheDefaultsUnlessAFlagDepartsFromThem(t *testing.T) {
	on, err := runSim(t, "--seed", "5", "--duration", "11s", "--shrink=false")
	if err == nil || !strings.Contains(on, " endorsements") || !strings.Contains(on, "--hash --failovers=2 --duration=11s") {
		t.Errorf("with default flags: error %v, unexpected output:\n%s", err, on)
	}
	off, err := runSim(t, "--seed", "5", "--duration", "11s", "--shrink=false", "--elections=off")
	if err == nil || strings.Contains(off, " endorsements") || !strings.Contains(off, "--failovers=0 --elections=off") {
		t.Errorf("with --elections=off: error %v, unexpected output:\n%s", err, off)
	}
	late, err := runSim(t, "--seed", "5", "--duration", "11s", "--shrink=false", "--disable=early-commit")
	if err == nil || !strings.Contains(late, " 0 commits known early") || !strings.Contains(late, " --disable=early-commit") {
		t.Errorf("with --disable=early-commit: error %v, unexpected output:\n%s", err, late)
	}
	if _, err := runSim(t, "--disable=relay"); err == nil || !strings.Contains(err.Error(), "relays, retry") {
		t.Errorf("error for --disable=relay = %v, want the list of features", err)
	}
	if _, err := runSim(t, "--elections=maybe"); err == nil || !strings.Contains(err.Error(), "use off, observe or on") {
		t.Errorf("error for --elections=maybe = %v, want the list of valid modes", err)
	}
	if _, err := runSim(t, "--failovers", "99"); err == nil || !strings.Contains(err.Error(), "Failovers is 99, want 0 to 16") {
		t.Errorf("error for --failovers=99 = %v, want the valid range", err)
	}
}

func TestSimSummarizesResultsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results")
	if _, err := runSim(t, "--seeds", "2", "--duration", "14s", "--only", "none", "--results", file); err != nil {
		t.Fatal(err)
	}
	out, err := runSim(t, "--results", file, "--summary")
	if err != nil || !strings.Contains(out, ", --failovers=2\n\n| members | 3 |") || !strings.Contains(out, "| seeds | 2 |") {
		t.Errorf("sim returned %v and unexpected output:\n%s", err, out)
	}
	if _, err := runSim(t, "--summary"); err == nil || !strings.Contains(err.Error(), "requires --results") {
		t.Errorf("error for --summary without --results = %v, want a hint", err)
	}
	if _, err := runSim(t, "--summary", "--results", file+"no"); err == nil {
		t.Error("--summary succeeded with a missing results file")
	}
}

func TestSimTracePrintsLeaderChanges(t *testing.T) {
	out, err := runSim(t, "--duration", "14s", "--only", "none", "--trace")
	if err != nil || !regexp.MustCompile(`(?m)^ +\d\S+s  \d leads term 2$`).MatchString(out) {
		t.Errorf("sim returned %v and unexpected output:\n%s", err, out)
	}
}

func TestParseOnlyAcceptsListsOfFaultNumbers(t *testing.T) {
	for s, want := range map[string][]int{"": nil, "none": {}, "3": {3}, "0, 7,12": {0, 7, 12}} {
		got, err := parseOnly(s)
		if err != nil || !slices.Equal(got, want) || (got == nil) != (want == nil) {
			t.Errorf("parseOnly(%q) = %v, %v, want %v", s, got, err, want)
		}
	}
	for _, s := range []string{"x", "1,,2", "-1", "1;2"} {
		if got, err := parseOnly(s); err == nil || !strings.Contains(err.Error(), "invalid fault index") {
			t.Errorf("parseOnly(%q) = %v, %v, want an error", s, got, err)
		}
	}
	if _, err := runSim(t, "--only", "x"); err == nil {
		t.Error("--only=x was accepted")
	}
	if _, err := runSim(t, "--members", "99"); err == nil || !strings.Contains(err.Error(), "Members holds 99") {
		t.Errorf("error for --members=99 = %v, want the valid range", err)
	}
}
