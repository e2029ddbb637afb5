//go:build e2e

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/raftdv/dv/integration/release/packaging"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/storm"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/cli/clitest"
)

// stormSpec writes an experiment specification with four combinations of transport and fault, and
// the given number of seeds.
func stormSpec(t *testing.T, dir string, seeds int, expect string) string {
	t.Helper()
	text := fmt.Sprintf(`name: small
claim: small
matrix: {transport: [stock, dv], fault: [none, crash-leader]}
seeds: {count: %d}
warm_up: 300ms
duration: 500ms
workload: {rate: 40}
baseline: stock
expect: [%s]
`, seeds, expect)
	path := filepath.Join(dir, "small.yaml")
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func stormResults(t *testing.T, dir string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "results.csv"))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// satisfiedExpectation is an expected result that holds even in simulations that last only half a
// second.
const satisfiedExpectation = "rounds.max <= 3 where transport = dv"

func TestStormCommandExitCodeReflectsExperimentOutcome(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct {
		name, expect string
		code         int
		want         string
	}{
		{"holds", satisfiedExpectation, 0, "holds (simulated): rounds.max <= 3"},
		{"violated", "rounds.max <= 0 where transport = dv", 1, "VIOLATED (simulated): rounds.max <= 0"},
		{"leaderless", "time_to_leader.max <= 1h", 1, "over 2 trials is ∞"},
		{"bad", "rouns.max <= 3", cli.ExitUsage, `small.yaml:9:`},
	} {
		spec := stormSpec(t, dir, 2, c.expect)
		e := clitest.RunMain(t, dir, "storm", spec, "--dir="+filepath.Join(dir, c.name))
		if e.Code != c.code || !strings.Contains(e.Stdout+e.Stderr, c.want) {
			t.Errorf("%s: exit code %d, want %d and %q\n%s%s", c.name, e.Code, c.code, c.want, e.Stdout, e.Stderr)
		}
	}
	// No election has a nominee.
	vain := "{name: v, timeline: [{fault: kill, target: nominee}], seeds: {count: 1}, duration: 100ms, expect: [terms.max = 0]}"
	if err := os.WriteFile(filepath.Join(dir, "v.yaml"), []byte(vain), 0o644); err != nil {
		t.Fatal(err)
	}
	if e := clitest.RunMain(t, dir, "storm", "v.yaml"); e.Code != exitIncomplete || !strings.Contains(e.Stdout, "inconclusive") {
		t.Errorf("run with a vain fault = %+v, want exit code 3", e)
	}

	// A run with partial results is incomplete.
	whole := filepath.Join(dir, "holds")
	text := stormResults(t, whole)
	lines := strings.SplitAfter(text, "\n")
	if err := os.WriteFile(filepath.Join(whole, "results.csv"), []byte(strings.Join(lines[:5], "")), 0o644); err != nil {
		t.Fatal(err)
	}
	partial := clitest.RunMain(t, dir, "storm", "report", whole)
	if partial.Code != 3 || !strings.Contains(partial.Stderr, "not all of its 8 simulations") {
		t.Errorf("report of a partial run = %+v, want exit code 3", partial)
	}
	// An interrupted run is also incomplete.
	spec := stormSpec(t, dir, 5000, satisfiedExpectation)
	cmd := clitest.Command(t, dir, "storm", spec, "--dir="+filepath.Join(dir, "ended"))
	wait := clitest.Start(t, cmd)
	awaitLines(t, filepath.Join(dir, "ended"), 3)
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	if e := wait(); e.Code != 3 || !strings.Contains(e.Stderr, "run the same command to resume") {
		t.Errorf("interrupted run = %+v, want exit code 3 and a hint to resume", e)
	}
	page, err := os.ReadFile(filepath.Join(dir, "ended", storm.ReportFile))
	if err != nil || !strings.Contains(string(page), " of 20000 simulated trials") {
		t.Errorf("the page of the interrupted run does not say that it is incomplete: %v", err)
	}
}

func TestCommandsOfAReportRepeatTheirTrialsFromAnyDirectory(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "Ann's $HOME")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(rebuiltLab(t), filepath.Join(dir, "my lab")); err != nil {
		t.Fatal(err)
	}
	shell := func(in, command string) clitest.Result {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", command)
		cmd.Dir = in
		cmd.Env = append(os.Environ(), clitest.RunMainEnv+"=1")
		return clitest.Run(t, cmd)
	}

	stormSpec(t, dir, 1, "unavailable.max = 0")
	if e := shell(dir, "./my\\ lab storm small.yaml"); e.Code != exitViolated {
		t.Fatalf("got %+v, want a violation", e)
	}

	run := filepath.Join(dir, "runs", "small")
	page, err := os.ReadFile(filepath.Join(run, storm.ReportFile))
	if err != nil {
		t.Fatal(err)
	}
	commands := []string{". ./REPLAY"}
	for _, match := range regexp.MustCompile(`class="command">([^<]*)`).FindAllStringSubmatch(string(page), -1) {
		commands = append(commands, html.UnescapeString(match[1]))
	}

	// The page names a failed trial, a violation, and a picture for each transport.
	e := shell(run, strings.Join(commands, "\n"))
	if got, want := strings.Count(e.Stdout, "matches the stored result"), 4+4; e.Code != 0 || got != want {
		t.Errorf("%q repeated %d trials, want %d: %s", commands, got, want, e.Stderr)
	}
}

func TestRealTrialIsReplayedOnRealProcesses(t *testing.T) {
	server, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	spec := "{name: r, matrix: {transport: stock}, seeds: {count: 1}, warm_up: 100ms, duration: 300ms, " +
		"timeline: [{fault: pause, target: m2, for: 50ms}], expect: [ops.max < 0]}"
	if err := os.WriteFile(filepath.Join(dir, "r.yaml"), []byte(spec), 0o644); err != nil {
		t.Fatal(err)
	}
	e := clitest.RunMain(t, dir, "storm", "r.yaml", "--real", "--stock="+server, "--dv="+server)
	if !strings.Contains(e.Stdout, "runs/r 0 --real\n") {
		t.Fatalf("got %+v, want a command for the real trial", e)
	}

	e = clitest.RunMain(t, dir, "storm", "replay", "runs/r", "0", "--real")
	if e.Code != 0 || !strings.HasPrefix(e.Stdout, "real trial") {
		t.Errorf("got %+v, want a real replay with the servers of the run", e)
	}

	const evidence = "the kernel reports m2 as stopped"
	page, err := os.ReadFile(filepath.Join(dir, "runs", "r", storm.ReportFile))
	if err != nil || !strings.Contains(string(page), evidence) || strings.Count(e.Stdout, evidence) != 2 {
		t.Errorf("the page (error: %v) or the replay lacks the fault:\n%s", err, e.Stdout)
	}
}

func TestSecondInterruptAbandonsTrialsButWritesTheReport(t *testing.T) {
	dir := t.TempDir()
	spec, run := stormSpec(t, dir, 5000, satisfiedExpectation), filepath.Join(dir, "run")
	clitest.RunMain(t, dir, "storm", spec, "--dir="+run, "--seeds=1")

	stderr, err := os.Create(filepath.Join(dir, "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer stderr.Close()
	cmd := clitest.Command(t, dir, "storm", spec, "--dir="+run, "--jobs=1")
	cmd.Stderr = stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	awaitLines(t, run, 5)

	// The trial of a stopped worker never ends.
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", cmd.Process.Pid))
	for _, list := range lists {
		children, _ := os.ReadFile(list)
		if pid, err := strconv.Atoi(strings.TrimSpace(string(children))); err == nil {
			worker, _ := os.FindProcess(pid)
			defer worker.Kill()
			_ = worker.Signal(syscall.SIGSTOP)
		}
	}

	_ = cmd.Process.Signal(os.Interrupt)
	poll.Until(t, "the command has noticed the interrupt", func() bool {
		said, _ := os.ReadFile(stderr.Name())
		return strings.Contains(string(said), "Press Ctrl-C again")
	})
	_ = cmd.Process.Signal(os.Interrupt)
	_ = cmd.Wait()

	want := fmt.Sprintf(" %d of 20000 simulated trials", strings.Count(stormResults(t, run), "\n")-1)
	page, err := os.ReadFile(filepath.Join(run, storm.ReportFile))
	if code := cmd.ProcessState.ExitCode(); code != exitIncomplete || !strings.Contains(string(page), want) {
		t.Errorf("the exit code is %d, and the page (error: %v) must say %q", code, err, want)
	}
}

func TestRepeatedInterruptsLeaveNoFilesOfARealTrial(t *testing.T) {
	dir, tmp := t.TempDir(), t.TempDir()
	for name, text := range map[string]string{
		"r.yaml": "{name: r, priorities: {m1: 1}}", // Priorities need a file in TMPDIR, which is removed last.
		"server": "#!/bin/sh\n: >\"$0.started\"\nexec sleep 60\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	server := filepath.Join(dir, "server")
	cmd := clitest.Command(t, dir, "storm", "r.yaml", "--real", "--stock="+server, "--dv="+server)
	cmd.Env = append(cmd.Env, "TMPDIR="+tmp)
	wait := clitest.Start(t, cmd)
	poll.Until(t, "a server has started", func() bool {
		_, err := os.Stat(server + ".started")
		return err == nil
	})

	go func() {
		for cmd.Process.Signal(os.Interrupt) == nil {
			runtime.Gosched()
		}
	}()
	wait()
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("the temporary directory holds %v with the error %v, want nothing", left, err)
	}
}

func TestCommandsRefuseAnEndlessFile(t *testing.T) {
	for _, args := range [][]string{{"storm"}, {"analyze"}, {"jepsen", "--scenario"}} {
		e := clitest.RunMain(t, t.TempDir(), append(args, "/dev/zero")...)
		if e.Code == 0 || !strings.Contains(e.Stderr, "exceeds the limit of 1 MiB") {
			t.Errorf("%s: got %+v, want a refusal", args[0], e)
		}
	}
}

// awaitLines waits until the run in dir has at least n results.
func awaitLines(t *testing.T, dir string, n int) {
	t.Helper()
	poll.Until(t, fmt.Sprintf("%s has %d results", dir, n), func() bool {
		b, _ := os.ReadFile(filepath.Join(dir, "results.csv"))
		return strings.Count(string(b), "\n") > n
	})
}

// A run that is killed and resumed, and a run that is split into four shards, produce the same
// results.csv as an undisturbed run, byte for byte.
func TestResumedAndShardedExperimentsGiveIdenticalResults(t *testing.T) {
	dir := t.TempDir()
	spec := stormSpec(t, dir, 25, satisfiedExpectation)
	at := func(name string) string { return filepath.Join(dir, name) }
	if e := clitest.RunMain(t, dir, "storm", spec, "--dir="+at("whole")); e.Code != 0 {
		t.Fatalf("unexpected outcome of storm: %+v", e)
	}
	want := stormResults(t, at("whole"))
	if n := strings.Count(want, "\n"); n != 101 {
		t.Fatalf("results.csv has %d lines, want 101", n)
	}
	for i := range 3 {
		cmd := clitest.Command(t, dir, "storm", spec, "--dir="+at("killed"), "--jobs=3")
		wait := clitest.Start(t, cmd)
		awaitLines(t, at("killed"), 15*(i+1))
		if err := cmd.Process.Signal(syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		if e := wait(); e.Code != -1 {
			t.Fatalf("the process exited before it was killed: %+v", e)
		}
	}
	if strings.Count(stormResults(t, at("killed")), "\n") >= 101 {
		t.Error("the run completed before it was killed")
	}
	if e := clitest.RunMain(t, dir, "storm", spec, "--dir="+at("killed")); e.Code != 0 || stormResults(t, at("killed")) != want {
		t.Errorf("resumed run: exit code %d, identical results %v, want 0 and true", e.Code, stormResults(t, at("killed")) == want)
	}
	merge := []string{"storm", "merge", "--dir=" + at("merged")}
	for i := range 4 {
		part := at(fmt.Sprint("part", i+1))
		if e := clitest.RunMain(t, dir, "storm", spec, fmt.Sprintf("--shard=%d/4", i+1), "--dir="+part); e.Code != 0 {
			t.Fatalf("unexpected outcome of storm: %+v", e)
		}
		merge = append(merge, part)
	}
	if e := clitest.RunMain(t, dir, merge[:6]...); e.Code != 3 {
		t.Errorf("merge of three of four shards = %+v, want exit code 3", e)
	}
	if e := clitest.RunMain(t, dir, merge...); e.Code != 0 || stormResults(t, at("merged")) != want {
		t.Errorf("merged run: exit code %d, identical results %v, want 0 and true\n%s",
			e.Code, stormResults(t, at("merged")) == want, e.Stderr)
	}
}

// The test runs the shards of the Slurm and Kubernetes examples as those schedulers would, and
// merges them.
func TestSlurmAndKubernetesExamplesRunCompleteExperiment(t *testing.T) {
	dir := t.TempDir()
	spec := stormSpec(t, dir, 5, satisfiedExpectation)
	if e := clitest.RunMain(t, dir, "storm", spec, "--dir="+filepath.Join(dir, "whole")); e.Code != 0 {
		t.Fatalf("unexpected outcome of storm: %+v", e)
	}
	want := stormResults(t, filepath.Join(dir, "whole"))
	bin := t.TempDir()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(self, filepath.Join(bin, "raftdv-lab")); err != nil {
		t.Fatal(err)
	}
	array, err := filepath.Abs("../../deploy/storm/array.sbatch")
	if err != nil {
		t.Fatal(err)
	}
	t.Run("slurm", func(t *testing.T) {
		merge := []string{"storm", "merge", "--dir=" + filepath.Join(dir, "slurm")}
		for i := 1; i <= 8; i++ {
			cmd := exec.CommandContext(t.Context(), array, spec, filepath.Join(dir, "slurm"))
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), clitest.RunMainEnv+"=1", "PATH="+bin+":"+os.Getenv("PATH"),
				fmt.Sprint("SLURM_ARRAY_TASK_ID=", i), "SLURM_ARRAY_TASK_MIN=1", "SLURM_ARRAY_TASK_MAX=8",
				"SLURM_ARRAY_TASK_COUNT=8", "SLURM_ARRAY_TASK_STEP=1", "SLURM_CPUS_PER_TASK=2")
			if e := clitest.Run(t, cmd); e.Code != 0 {
				t.Fatalf("shard %d failed: %+v", i, e)
			}
			merge = append(merge, fmt.Sprintf("%s.part-%d", filepath.Join(dir, "slurm"), i))
		}
		if e := clitest.RunMain(t, dir, merge...); e.Code != 0 || stormResults(t, filepath.Join(dir, "slurm")) != want {
			t.Errorf("unexpected outcome of storm: %+v", e)
		}
	})
	t.Run("kubernetes", func(t *testing.T) {
		command := func(file string) []string {
			all, err := packaging.ReadManifest("../../deploy/storm/"+file, nil)
			if err != nil || len(all) != 1 || all[0].Command[0] != "raftdv-lab" {
				t.Fatalf("containers = %+v, %v, want one that runs raftdv-lab", all, err)
			}
			return all[0].Command[1:]
		}
		runs := t.TempDir()
		for i := range 8 {
			args := command("job.yaml")
			for k := range args {
				args[k] = strings.NewReplacer("$(JOB_COMPLETION_INDEX)", fmt.Sprint(i), "/runs/", runs+"/",
					"/spec/spec.yaml", spec).Replace(args[k])
			}
			cmd := clitest.Command(t, dir, args...)
			cmd.Env = append(cmd.Env, fmt.Sprint("JOB_COMPLETION_INDEX=", i))
			if e := clitest.Run(t, cmd); e.Code != 0 {
				t.Fatalf("shard %d failed: %+v", i, e)
			}
		}
		args := command("merge.yaml")
		for k := range args {
			args[k] = strings.ReplaceAll(args[k], "/runs/", runs+"/")
		}
		if e := clitest.RunMain(t, dir, args...); e.Code != 0 || stormResults(t, filepath.Join(runs, "whole")) != want {
			t.Errorf("unexpected outcome of storm: %+v", e)
		}
	})
}

func TestShardIsDerivedFromSchedulerEnvironment(t *testing.T) {
	for text, c := range map[string]struct {
		want int
		err  string
	}{
		"JOB_COMPLETION_INDEX=0": {1, ""},
		"JOB_COMPLETION_INDEX=7": {8, ""},
		"JOB_COMPLETION_INDEX=x": {0, "not a number"},
		"":                       {0, "neither"},
		"SLURM_ARRAY_TASK_ID=5 SLURM_ARRAY_TASK_MIN=5":                         {1, ""},
		"SLURM_ARRAY_TASK_ID=9 SLURM_ARRAY_TASK_MIN=1 SLURM_ARRAY_TASK_STEP=4": {3, ""},
		"SLURM_ARRAY_TASK_ID=8 SLURM_ARRAY_TASK_MIN=1 SLURM_ARRAY_TASK_STEP=4": {0, "inconsistent Slurm variables"},
		"SLURM_ARRAY_TASK_ID=8":                        {0, "SLURM_ARRAY_TASK_MIN"},
		"SLURM_ARRAY_TASK_ID=8 JOB_COMPLETION_INDEX=1": {0, "both"},
	} {
		got, err := scheduledShard(func(name string) string {
			for f := range strings.FieldsSeq(text) {
				if v, ok := strings.CutPrefix(f, name+"="); ok {
					return v
				}
			}
			return ""
		})
		if c.err == "" && (err != nil || got != c.want) {
			t.Errorf("scheduledShard() with %q = %d, %v, want %d, nil", text, got, err, c.want)
		}
		if c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) {
			t.Errorf("scheduledShard() with %q returned the error %v, want one with %q", text, err, c.err)
		}
	}
	for text, want := range map[string]string{
		"1":      "use i/n",
		"0/4":    "shard 0 of 4",
		"5/4":    "shard 5 of 4",
		"a/4":    "use i/n",
		"auto/4": "neither",
	} {
		if _, err := parseShard(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("parseShard(%q) returned the wrong error: %v", text, err)
		}
	}
}

func TestStormSubcommandsInspectStoredExperimentResults(t *testing.T) {
	dir := t.TempDir()
	spec, run := stormSpec(t, dir, 3, satisfiedExpectation), filepath.Join(dir, "run")
	if e := clitest.RunMain(t, dir, "storm", spec, "--dir="+run); e.Code != 0 {
		t.Fatalf("unexpected outcome of storm: %+v", e)
	}
	for _, c := range []struct {
		args []string
		code int
		want []string
	}{
		{[]string{"storm", "--schema"}, 0, []string{`"$schema"`, "crash-leader"}},
		{[]string{"storm", spec, "--explain"}, 0, []string{"cells", "12", "at 0s: crash leader", satisfiedExpectation}},
		{[]string{"storm", spec, "--dry-run"}, 0, []string{"4 cells, 12 trials"}},
		{[]string{"storm", spec, "--dry-run", "--real", "--where=transport=dv", "--seeds=2"}, 0,
			[]string{"2 cells, 4 trials"}},
		{[]string{"storm", spec, "--where=members=5"}, cli.ExitUsage, []string{"no cell has members = 5"}},
		{[]string{"storm", spec, "--seeds=4"}, cli.ExitUsage, []string{"exceeds the scenario's 3"}},
		{[]string{"storm", "replay", run, "7"}, 0, []string{"matches the stored result", "messages_per_op"}},
		{[]string{"storm", "replay", run, "7", "--trace"}, 0,
			[]string{"matches the stored result", "s  the timeline starts\n", " leads term "}},
		{[]string{"storm", "replay", run, "12"}, cli.ExitUsage, []string{"has simulations 0 to 11"}},
		{[]string{"storm", "report", run}, 0, []string{"report.html"}},
		{[]string{"storm", "plot", run, "--metric=unavailable", "--by=transport", "--over=fault"}, 0, []string{"<svg", "crash-leader"}},
		{[]string{"storm", "plot", run, "--metric=speed"}, cli.ExitUsage, []string{`metric "speed"`}},
		{[]string{"storm", "plot", run, "--where=transport"}, cli.ExitUsage, []string{"--where", "DIMENSION = VALUE"}},
		{[]string{"storm", "compare", run, run}, 0, []string{"12 pairs", "unavailable (ms)"}},
		{[]string{"storm", "compare", run, run, "--json"}, 0, []string{`"effects"`}},
		{[]string{"storm", "compare", run, dir}, 3, []string{"does not contain experiment results"}},
	} {
		e := clitest.RunMain(t, dir, c.args...)
		for _, want := range c.want {
			if !strings.Contains(e.Stdout+e.Stderr, want) {
				t.Errorf("%v: output does not contain %q:\n%s%s", c.args, want, e.Stdout, e.Stderr)
			}
		}
		if e.Code != c.code {
			t.Errorf("%v: exit code %d, want %d: %s", c.args, e.Code, c.code, e.Stderr)
		}
	}
	if e := clitest.RunMain(t, dir, "storm", "compare", run, run, "--json"); !json.Valid([]byte(e.Stdout)) {
		t.Errorf("compare --json printed invalid JSON: %s", e.Stdout)
	}
	// Replay detects a recorded result that was modified.
	text := stormResults(t, run)
	lines := strings.Split(text, "\n")
	for i, l := range lines {
		if strings.HasPrefix(l, "7,") {
			f := strings.Split(l, ",")
			f[len(f)-3] = "1" + f[len(f)-3] // An appended digit could be lost in rounding.
			lines[i] = strings.Join(f, ",")
		}
	}
	if err := os.WriteFile(filepath.Join(run, "results.csv"), []byte(strings.Join(lines, "\n")), 0o644); err != nil {
		t.Fatal(err)
	}
	if e := clitest.RunMain(t, dir, "storm", "replay", run, "7"); e.Code != 1 || !strings.Contains(e.Stderr, "stored result differs") {
		t.Errorf("unexpected outcome of storm: %+v", e)
	}
}

// rebuiltLab returns the path of a binary that has the version of this one, but other contents.
func rebuiltLab(t *testing.T) string {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile(self)
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), "rebuilt")
	if err := os.WriteFile(path, append(program, 0), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestAnotherBuildResumesNoRunButItsShardsMerge(t *testing.T) {
	dir := t.TempDir()
	spec := stormSpec(t, dir, 1, satisfiedExpectation)
	rebuilt := rebuiltLab(t)
	runRebuilt := func(args ...string) clitest.Result {
		cmd := clitest.Command(t, dir, args...)
		cmd.Path = rebuilt
		return clitest.Run(t, cmd)
	}

	for _, args := range [][]string{
		{"storm", spec, "--shard=1/2", "--dir=part1"},
		{"sim", "--duration=14s", "--only=none", "--results=sim.jsonl"},
	} {
		if e := clitest.RunMain(t, dir, args...); e.Code != 0 {
			t.Fatalf("%q = %+v", args, e)
		}
		if e := runRebuilt(args...); e.Code == 0 || !strings.Contains(e.Stderr, "another build") {
			t.Errorf("%q with another build = %+v, want a refusal", args, e)
		}
	}

	if e := runRebuilt("storm", spec, "--shard=2/2", "--dir=part2"); e.Code != 0 {
		t.Fatalf("second shard = %+v", e)
	}
	if e := clitest.RunMain(t, dir, "storm", "merge", "--dir=whole", "part1", "part2"); e.Code != 0 {
		t.Errorf("merge of the shards of two builds = %+v, want exit code 0", e)
	}
}

func TestRealRunIsNotResumedWithOtherServers(t *testing.T) {
	dir := t.TempDir()
	spec := stormSpec(t, dir, 1, satisfiedExpectation)
	s, err := readSpec(spec)
	if err != nil {
		t.Fatal(err)
	}

	t.Chdir(dir)
	for _, name := range []string{"stock", "dv", "rebuilt"} {
		if err := os.WriteFile(name, []byte(name), 0o755); err != nil {
			t.Fatal(err)
		}
	}

	// The run begins in the simulator, and then gets its servers.
	for range 2 {
		if err := errors.Join(s.Create("run", storm.Shard{}), storm.UseServers("run", "stock", "dv")); err != nil {
			t.Fatal(err)
		}
	}

	for _, flags := range [][2]string{{"--stock=rebuilt", "--dv=dv"}, {"--stock=stock", "--dv=rebuilt"}} {
		e := clitest.RunMain(t, dir, "storm", spec, "--dir=run", "--real", flags[0], flags[1])
		if e.Code != exitIncomplete || !strings.Contains(e.Stderr, "another build") {
			t.Errorf("storm with %q = %+v, want a refusal", flags, e)
		}
	}
}
