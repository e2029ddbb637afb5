//go:build e2e

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/raftdv/dv/internal/dev/golden"
	"github.com/raftdv/dv/internal/ops/cli/clitest"

	"github.com/raftdv/dv/integration/bench"
	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/measure"
)

func runBench(t *testing.T, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	t.Setenv(clitest.RunMainEnv, "1") // for the members' processes
	cmd := newRootCmd()
	var out, progress strings.Builder
	cmd.SetOut(&out)
	cmd.SetErr(&progress)
	cmd.SetArgs(append([]string{"bench"}, args...))
	err = cmd.ExecuteContext(t.Context())
	return out.String(), progress.String(), err
}

var quick = []string{"transport", "--ports=stream", "--members=2", "--scheme=http", "--pairs=1", "--duration=60ms"}

func TestBenchTransportPrintsJSON(t *testing.T) {
	out, progress, err := runBench(t, append(quick, "--json", "--acks", "--size=64", "--window=32")...)
	if err != nil {
		t.Fatal(err)
	}
	var r measure.Result
	d := json.NewDecoder(strings.NewReader(out))
	d.DisallowUnknownFields()
	if err := d.Decode(&r); err != nil {
		t.Fatalf("decode output: %v: %q", err, out)
	}
	if r.Bench != "transport" {
		t.Errorf("Bench = %q, want transport", r.Bench)
	}
	if want := "stream, 2 members, http"; r.Name != want {
		t.Errorf("Name = %q, want %q", r.Name, want)
	}
	checkSetting(t, r, map[string]any{"size": 64.0, "window": 32.0, "acks": true})
	checkPositive(t, "ours", r.Ours, "deliveries_per_s")
	checkPositive(t, "baseline", r.Base, "rtt_block_us")
	if d.Decode(&r) != io.EOF {
		t.Errorf("output has more than one JSON object: %q", out)
	}
	if !strings.Contains(progress, "1/1: stream, 2 members, http") || !strings.Contains(progress, "about") {
		t.Errorf("unexpected progress output: %q", progress)
	}
}

func TestBenchTransportPrintsTable(t *testing.T) {
	out, _, err := runBench(t, quick...)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSpace(out), "\n")
	if len(lines) < 3 || !strings.Contains(lines[0], "deliveries_per_s") || !strings.Contains(lines[1], "stream") ||
		!strings.Contains(lines[2], "rafthttp") {
		t.Errorf("unexpected table:\n%s", out)
	}
}

var quickRaft = []string{"raft", "--ports=stream", "--members=3", "--in-flight=4", "--pairs=1", "--duration=100ms"}

func TestBenchRaftPrintsJSON(t *testing.T) {
	out, progress, err := runBench(t, append(quickRaft, "--json", "--size=64", "--scheme=https")...)
	if err != nil {
		t.Fatal(err)
	}
	var r measure.Result
	d := json.NewDecoder(strings.NewReader(out))
	d.DisallowUnknownFields()
	if err := d.Decode(&r); err != nil {
		t.Fatalf("decode output: %v: %q", err, out)
	}
	if want := "stream, 3 members, https, 4 in flight"; r.Name != want {
		t.Errorf("Name = %q, want %q", r.Name, want)
	}
	if r.Pairs != 1 {
		t.Errorf("Pairs = %d, want 1", r.Pairs)
	}
	if r.Machine == "" || r.Version == "" {
		t.Errorf("Machine = %q and Version = %q, want both set", r.Machine, r.Version)
	}
	checkSetting(t, r, map[string]any{"size": 64.0})
	checkPositive(t, "ours", r.Ours, "commits_per_s")
	checkPositive(t, "baseline", r.Base, "commits_per_s")
	if d.Decode(&r) != io.EOF {
		t.Errorf("output has more than one JSON object: %q", out)
	}
	if !strings.Contains(progress, "1/1: stream, 3 members, https, 4 in flight; about") {
		t.Errorf("unexpected progress output: %q", progress)
	}
}

func TestBenchRaftPrintsTable(t *testing.T) {
	out, _, err := runBench(t, quickRaft...)
	if err != nil {
		t.Fatal(err)
	}
	if lines := strings.Split(strings.TrimSpace(out), "\n"); len(lines) != 4 ||
		!strings.Contains(lines[0], "commits_per_s") || !strings.Contains(lines[1], "stream") ||
		!strings.Contains(lines[2], "rafthttp") {
		t.Errorf("unexpected table:\n%s", out)
	}
}

func TestBenchRaftRowComparesTheLibrariesWithAllPeers(t *testing.T) {
	out, _, err := runBench(t, "raft", "--rows=memory-10k", "--pairs=1", "--duration=30ms")
	if err != nil {
		t.Fatal(err)
	}
	for _, peer := range bench.RaftPeers() {
		if want := "memory-10k: udp, 3 members, http, 32 in flight, node against " + peer; !strings.Contains(out, want) {
			t.Errorf("the table lacks %q:\n%s", want, out)
		}
	}
}

// --svg writes one plot per metric and prints the file names.
func TestBenchWritesSVGPlots(t *testing.T) {
	for _, args := range [][]string{quick, quickRaft} {
		dir := filepath.Join(t.TempDir(), "plots")
		out, progress, err := runBench(t, append(args, "--svg="+dir)...)
		if err != nil || out == "" {
			t.Fatalf("output = %q, error = %v, want a table", out, err)
		}
		files, _ := filepath.Glob(filepath.Join(dir, args[0]+"-*.svg"))
		if len(files) != 4 {
			t.Errorf("bench %s wrote %v, want four plots", args[0], files)
		}
		for _, f := range files {
			if svg, err := os.ReadFile(f); err != nil ||
				!strings.Contains(string(svg), "3 members") && !strings.Contains(string(svg), "2 members") {
				t.Errorf("plot %s does not show the group size (error %v): %s", f, err, svg)
			}
			if !strings.Contains(progress, "wrote "+f) {
				t.Errorf("progress output does not mention %s: %q", f, progress)
			}
		}
	}
}

func TestBenchHelpMatchesGoldenFile(t *testing.T) {
	var all strings.Builder
	for _, name := range []string{
		"", "transport", "raft", "cost", "latency", "failover", "quiet", "attack", "partition", "links", "groups",
		"ordered", "large", "watch", "kubernetes",
	} {
		out, _, err := runBench(t, strings.Fields(name+" --help")...)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&all, "$ raftdv-lab bench %s\n%s\n", name, out)
	}
	golden.Compare(t, "testdata/bench.help", all.String())
	for _, port := range bench.Ports() {
		if !strings.Contains(all.String(), port) {
			t.Errorf("help does not mention the transport %s", port)
		}
	}
}

func TestBenchRejectsInvalidFlags(t *testing.T) {
	for name, tc := range map[string]struct {
		args []string
		want string
	}{
		"port":      {[]string{"transport", "--ports=pigeon"}, `"pigeon" is unknown: use any of shm, udp, stream, rafthttp`},
		"raft port": {[]string{"raft", "--ports=pigeon"}, `"pigeon" is unknown: use any of shm, udp, stream, rafthttp`},
		"twice":     {[]string{"transport", "--ports=udp,udp"}, "listed twice"},
		"scheme":    {[]string{"raft", "--scheme=wax"}, "use both, http, https"},
		"in flight": {[]string{"raft", "--in-flight=0"}, "use 1 to 16384"},
		"rate":      {[]string{"raft", "--rate=100", "--in-flight=1"}, "use only one of them"},
		"row":       {[]string{"raft", "--rows=all", "--disk=real"}, "has its own --disk"},
		"svg path":  {append(quick, "--svg=/dev/null/plots"), "pass a writable directory"},
		"command":   {[]string{"rafft"}, "unknown command"},
		"number":    {[]string{"raft", "--pairs=x"}, "invalid argument"},
		"members":   {[]string{"transport", "--members=1"}, "is too small"},
		"stock":     {[]string{"cost", "--stock=/no/such/etcd", "--dv=/no/such/dv"}, "stock etcd: "},
		"no dv":     {[]string{"cost"}, "make build"},
		"argument":  {[]string{"transport", "x"}, "unknown command"},
	} {
		t.Run(name, func(t *testing.T) {
			out, _, err := runBench(t, tc.args...)
			if err == nil || !strings.Contains(err.Error(), tc.want) || out != "" {
				t.Errorf("error = %v, output = %q, want an error containing %q and no output", err, out, tc.want)
			}
		})
	}
}

// A benchmark that fails partway prints the results that it has and still returns its error.
func TestFailedBenchPrintsPartialResults(t *testing.T) {
	run := func(w io.Writer, o benchOutput, end error) error {
		cmd := newRootCmd()
		cmd.SetOut(w)
		return o.run(cmd, func(_ context.Context, report func(measure.Result)) error {
			report(measure.Result{Bench: "attack", Name: "udp", Ours: measure.Numbers{"kept_percent": 10}})
			return end
		})
	}
	failure := errors.New("failed later")
	for _, asJSON := range []bool{false, true} {
		var out strings.Builder
		if err := run(&out, benchOutput{asJSON: asJSON}, failure); !errors.Is(err, failure) || !strings.Contains(out.String(), "udp") {
			t.Errorf("with json=%v: error = %v, output = %q, want the failure and the partial result", asJSON, err, out.String())
		}
		if err := run(brokenWriter{}, benchOutput{asJSON: asJSON}, nil); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("error with a closed output = %v, want io.ErrClosedPipe", err)
		}
	}
	// A missed performance target is an error only with --assert.
	for _, check := range []bool{false, true} {
		if err := run(io.Discard, benchOutput{check: check, goals: clusterbench.Check},
			nil); errors.Is(err, clusterbench.ErrMissed) != check || !check && err != nil {
			t.Errorf("with assert=%v: unexpected error %v", check, err)
		}
	}
}

type brokenWriter struct{}

func (brokenWriter) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

// undocumentedFields returns the JSON fields and metrics of the benchmarks that text does not mention.
func undocumentedFields(text string) (faults []string) {
	var names []string
	for _, f := range slices.Concat(reflect.VisibleFields(reflect.TypeFor[measure.Result]()),
		reflect.VisibleFields(reflect.TypeFor[measure.Interval]())) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" {
			names = append(names, name)
		}
	}
	for _, m := range slices.Concat(bench.TransportMetrics, bench.RaftMetrics, clusterbench.CostMetrics,
		clusterbench.DiskMetrics, clusterbench.LatencyMetrics, clusterbench.FailoverMetrics, clusterbench.QuietMetrics,
		clusterbench.AttackMetrics, clusterbench.LargeMetrics, clusterbench.WatchMetrics,
		clusterbench.PartitionMetrics, clusterbench.LinkMetrics) {
		names = append(names, m.Name)
	}
	for _, name := range names {
		if !strings.Contains(text, `"`+name+`"`) {
			faults = append(faults, name)
		}
	}
	return faults
}

func TestBenchJSONFieldsAreDocumented(t *testing.T) {
	if faults := undocumentedFields(benchJSONHelp); faults != nil {
		t.Errorf("the help does not document %v", faults)
	}
	less := strings.NewReplacer(`"fabrics"`, `"paths"`, `"deaf_polls"`, `"polls"`).Replace(benchJSONHelp)
	if got := undocumentedFields(less); !slices.Equal(got, []string{"fabrics", "deaf_polls"}) {
		t.Errorf("after removing two fields from the help, undocumentedFields() = %v, want those two", got)
	}
}

// checkSetting fails the test for each entry of want that the result's setting lacks.
func checkSetting(t *testing.T, r measure.Result, want map[string]any) {
	t.Helper()
	got := map[string]any{}
	for name := range want {
		got[name] = r.Setting[name]
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s: the setting differs (-want +got):\n%s", r.Name, diff)
	}
}

// checkPositive fails the test for each of the named numbers that is missing or not positive.
func checkPositive(t *testing.T, system string, n measure.Numbers, names ...string) {
	t.Helper()
	for _, name := range names {
		if n[name] <= 0 {
			t.Errorf("%s: %s = %v, want a positive number", system, name, n[name])
		}
	}
}
