package jepsen

import (
	"context"
	"errors"
	"io"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

func planned(t *testing.T, members int, seed uint64, nemeses ...string) *Test {
	t.Helper()
	test := &Test{
		Transport: DV, Nemeses: nemeses, TimeLimit: 15 * time.Minute, Interval: 5 * time.Second,
		Config: workload.Config{Workloads: workload.Names(), Rate: 100, Concurrency: members, Members: members, OpsPerKey: 100, Seed: seed},
	}
	if err := errors.Join(test.Plan(), test.Validate()); err != nil {
		t.Fatal(err)
	}
	return test
}

func TestFaultScheduleIsDeterministicAndCoversEveryFault(t *testing.T) {
	test := planned(t, 5, 1, Nemeses()...)
	if !reflect.DeepEqual(test, planned(t, 5, 1, Nemeses()...)) ||
		reflect.DeepEqual(test.Schedule, planned(t, 5, 2, Nemeses()...).Schedule) {
		t.Error("the schedule is not determined by the seed")
	}
	var end time.Duration
	left := slices.Clone(faultKinds)
	for _, f := range test.Schedule {
		if f.At <= end || f.At+f.For > test.TimeLimit {
			t.Errorf("fault %+v exceeds the time limit or overlaps the previous fault, which ends at %v", f, end)
		}
		end, left = f.At+f.For, slices.DeleteFunc(left, func(k faultKind) bool { return k.nemesis == f.Nemesis && k.target == f.Target })
	}
	if len(left) > 0 {
		t.Errorf("faults missing from the schedule: %v", left)
	}
	if test.Schedule[0].Followers[0] = 7; test.Validate() == nil {
		t.Error("Validate() accepted a fault that targets a nonexistent follower")
	}
}

func TestDocsExplainEveryFault(t *testing.T) {
	page, err := os.ReadFile("../testdata/docs/research/jepsen.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range faultKinds {
		_, row, _ := strings.Cut(string(page), "\n| `"+k.nemesis+"` |")
		if row, _, _ = strings.Cut(row, "\n"); !strings.Contains(row, "*"+k.target+"*") {
			t.Errorf("docs/research/jepsen.md does not explain the fault %s %s", k.nemesis, k.target)
		}
	}
}

// A crash is an anomaly. The verdict is unknown if a fault had no observed effect, was not healed,
// or was not recovered from.
func TestCheckerReportsMemberCrashesAndIncompleteFaults(t *testing.T) {
	op := func(f string, how history.Type) *history.Op {
		return &history.Op{Process: history.Nemesis, F: f, Type: how}
	}
	start, heal, read := op(opStart, history.OK), op(opHeal, history.OK), op(opRead, history.OK)
	for name, c := range map[string]struct {
		ops  []*history.Op
		want workload.Verdict
	}{
		"complete fault":     {[]*history.Op{start, heal, read}, workload.Valid},
		"crash":              {[]*history.Op{start, heal, op(opCrash, history.OK), read}, workload.Invalid},
		"no observed effect": {[]*history.Op{op(opStart, history.Info), heal, read}, workload.Unknown},
		"not healed":         {[]*history.Op{start, op(opHeal, history.Info), read}, workload.Unknown},
		"not recovered":      {[]*history.Op{start, heal, op(opRead, history.Info)}, workload.Unknown},
		"never injected":     {nil, workload.Unknown},
	} {
		if got := new(Results).checkNemesis(&Test{Schedule: make([]Fault, 1)}, c.ops); got.Verdict != c.want {
			t.Errorf("%s: got %+v, want %v", name, got, c.want)
		}
	}
}

func TestWriteOutagesAreAttributedToOverlappingFaults(t *testing.T) {
	r := Results{Faults: []Outcome{{Begin: 10, Recovered: 20}, {Begin: 50, Recovered: 60}}}
	var ops []*history.Op
	for _, end := range []time.Duration{2, 9, 18, 21, 29, 37, 45, 51} {
		ops = append(ops, &history.Op{Type: history.OK, End: end, Value: history.Value{Wrote: true}})
	}
	r.MeasureGaps(append(ops, &history.Op{Type: history.OK, End: 55}, &history.Op{Type: history.Info, End: 56},
		&history.Op{Workload: workload.Probe, Begin: 70},
		&history.Op{Type: history.OK, End: 99, Value: history.Value{Wrote: true}}))
	if r.Faults[0].Gap != 9 || r.Faults[1].Gap != 19 || r.BaselineGap != 8 {
		t.Errorf("MeasureGaps() produced %+v, want write outages of 9 and 19 during the faults and 8 between them", r)
	}
}

func TestExceededTimeOrMemoryLimitMakesVerdictUnknown(t *testing.T) {
	runtime.GC() // The live heap is measured only by a garbage collection.
	for want, limits := range map[string]Limits{"--check-time": {time.Millisecond, 1 << 40}, "--check-memory": {time.Hour, 1}} {
		ctx, stop := limits.apply(t.Context())
		<-ctx.Done()
		if r := analyze(ctx, planned(t, 3, 1), nil); r.Verdict != workload.Unknown || !strings.Contains(r.Checkers[0].UnknownReason, want) {
			t.Errorf("limits %+v canceled the check with %v, and the results are %+v, want an unknown verdict",
				limits, context.Cause(ctx), r)
		}
		stop()
	}
}

// A test whose cluster never started has an empty history.
func TestEmptyHistoryGivesUnknownVerdict(t *testing.T) {
	dir, err := Store(t.TempDir()).Create(planned(t, 3, 1, "kill"), time.Now())
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, HistoryFile), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if e, err := Check(t.Context(), dir, Limits{time.Hour, 1 << 40}); err != nil ||
		e.Results.Verdict != workload.Unknown || e.Results.Complete {
		t.Errorf("Check() = %+v, %v; want incomplete results with an unknown verdict", e.Results, err)
	}
}

func TestNamespaceErrorNamesTheRemedy(t *testing.T) {
	sys := t.TempDir()
	if err := explainNamespaceError(sys, os.ErrPermission); !strings.Contains(err.Error(), "--privileged") {
		t.Error(err)
	}
	if err := errors.Join(os.Mkdir(filepath.Join(sys, "kernel"), 0o700),
		os.WriteFile(filepath.Join(sys, "kernel", "unprivileged_userns_clone"), []byte("0\n"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if err := explainNamespaceError(sys, os.ErrPermission); !strings.Contains(err.Error(), "sysctl kernel.unprivileged_userns_clone=1") {
		t.Error(err)
	}
}

func TestStockTestThatSwapsDependsOnBothServers(t *testing.T) {
	before := Test{Transport: Stock, Nemeses: []string{"swap"}, Binaries: map[string]Binary{DV: {SHA256: "a"}}}
	after := before
	after.Binaries = map[string]Binary{DV: {SHA256: "b"}}

	if before.sameAs(&after) {
		t.Error("--resume would reuse a test that ran another etcd-dv")
	}
}

func TestResultStoreReusesOnlyIdenticalTestsAndServesOnlyItsOwnFiles(t *testing.T) {
	s, test := Store(t.TempDir()), planned(t, 3, 1, "kill")
	test.Binaries = map[string]Binary{DV: {SHA256: "a"}}
	dir, err := s.Create(test, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for _, complete := range []bool{false, true} {
		if err := WriteJSON(filepath.Join(dir, resultsFile), Results{Complete: complete}); err != nil {
			t.Fatal(err)
		}
		if _, done := s.FindCompleted(test); done != complete {
			t.Errorf("with Complete = %v, FindCompleted() = %v", complete, done)
		}
	}
	rebuilt, other := *test, planned(t, 3, 2, "kill")
	rebuilt.Binaries, other.Binaries = map[string]Binary{DV: {SHA256: "b"}}, test.Binaries
	otherLab := *test
	otherLab.Lab = "b"
	for _, test := range []*Test{&rebuilt, &otherLab, other} {
		if _, done := s.FindCompleted(test); done {
			t.Errorf("FindCompleted() matched the different test %+v", test)
		}
	}
	root, err := os.OpenRoot(string(s))
	if err := errors.Join(err, os.Symlink("/etc", filepath.Join(string(s), "out"))); err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	for path, want := range map[string]string{"/": "dv-3_all_kill", "/latest/test.json": `"nemesis": "kill"`, "/out/passwd": "Error"} {
		w := httptest.NewRecorder()
		s.Handler(root).ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if page, _ := io.ReadAll(w.Body); !strings.Contains(string(page), want) {
			t.Errorf("GET %s: page does not contain %q:\n%s", path, want, page)
		}
	}
}
