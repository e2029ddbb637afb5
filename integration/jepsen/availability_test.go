package jepsen

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/jepsen/workload"
)

func anomalyKinds(r workload.Result) string {
	return strings.Join(slices.Sorted(maps.Keys(r.Counts)), " ")
}

// A trial is one fault and the availability of both clusters during that fault.
type trial struct {
	fault     string
	dv, stock Availability
}

func trialResults(trials []trial) (test *Test, dv, stock *Results) {
	test, dv, stock = &Test{Config: workload.Config{Members: 3}, Nemeses: Nemeses()}, new(Results), new(Results)
	for _, tr := range trials {
		nemesis, target, _ := strings.Cut(tr.fault, " ")
		test.Schedule = append(test.Schedule, Fault{Nemesis: nemesis, Target: target})
		tr.dv.Sessions, tr.stock.Sessions = 126, 126
		dv.Faults = append(dv.Faults, Outcome{Fault: tr.fault, Done: true, Availability: tr.dv})
		stock.Faults = append(stock.Faults, Outcome{Fault: tr.fault, Done: true, Availability: tr.stock})
	}
	return test, dv, stock
}

func TestAvailabilityComparisonFindsRegressionsAndToleratesNoise(t *testing.T) {
	type a = Availability
	for _, c := range []struct {
		name   string
		trials []trial
		want   string
	}{
		{"equal clusters", []trial{{"kill all", a{Failed: 30, Lost: 2, Terms: 9}, a{Failed: 30, Lost: 2, Terms: 9}}}, ""},

		{"one lost session", []trial{{"slow-disk leader", a{Lost: 1}, a{}}}, "lost-sessions"},
		{
			"stock loses sessions in another fault",
			[]trial{{"bridge follower", a{Lost: 1}, a{}}, {"bridge follower", a{}, a{Lost: 40}}},
			"lost-sessions",
		},

		{"twice the failures", []trial{{"pause follower", a{Failed: 40}, a{Failed: 20}}}, "failed-requests"},
		{"a quarter more failures", []trial{{"pause follower", a{Failed: 125}, a{Failed: 100}}}, ""},
		{"over a quarter more", []trial{{"pause follower", a{Failed: 126}, a{Failed: 100}}}, "failed-requests"},
		{"one more of all sessions", []trial{{"bridge follower", a{Lost: 378}, a{Lost: 377}}}, "lost-sessions"},
		{"two waves of failures", []trial{{"pause follower", a{Failed: 18}, a{}}}, ""},
		{"more than two waves", []trial{{"pause follower", a{Failed: 19}, a{}}}, "failed-requests"},
		{
			"stock fails in another nemesis",
			[]trial{{"freeze all", a{Failed: 30}, a{}}, {"kill leader", a{}, a{Failed: 100}}},
			"failed-requests",
		},
		{
			"failures spread over nemeses",
			[]trial{{"freeze all", a{Failed: 10}, a{}}, {"kill leader", a{Failed: 10}, a{}}},
			"failed-requests",
		},

		{"terms when all disks freeze", []trial{{"freeze all", a{Terms: 11}, a{Terms: 1}}}, "needless-terms"},
		{"terms when the leader is spared", slices.Repeat([]trial{{"restart peer-down", a{Terms: 2}, a{}}}, 4), "needless-terms"},
		{"terms spread over nemeses", []trial{{"kill follower", a{Terms: 4}, a{}}, {"pause follower", a{Terms: 4}, a{}}}, "needless-terms"},
		{"few terms", []trial{{"freeze all", a{Terms: 7}, a{}}}, ""},
		{"many terms in both", []trial{{"freeze all", a{Terms: 1050}, a{Terms: 1000}}}, ""},
		{"terms when the leader is hit", []trial{{"flap leader", a{Terms: 50}, a{}}}, ""},
		{"transfers from a slow leader", slices.Repeat([]trial{{"slow-disk leader", a{Terms: 1}, a{}}}, 8), ""},
		{"transfers when all are slow", slices.Repeat([]trial{{"slow-disk all", a{Terms: 1}, a{}}}, 8), "needless-terms"},
		{"terms when a follower defragments", []trial{{"defragment follower", a{Terms: 8}, a{}}}, "needless-terms"},
	} {
		got := Assert(trialResults(c.trials))
		if anomalyKinds(got) != c.want || (got.Verdict == workload.Valid) != (c.want == "") {
			t.Errorf("%s: got %+v, want %q", c.name, got, c.want)
		}
	}
}

func TestAvailabilityVerdictIsUnknownUnlessBothClustersMeasuredEveryFault(t *testing.T) {
	for name, spoil := range map[string]func(*Results){
		"the test ended early":                   func(r *Results) { r.Faults = r.Faults[:1] },
		"a fault was not healed":                 func(r *Results) { r.Faults[1].Done = false },
		"the availability clients did not start": func(r *Results) { r.Faults[1].Availability = Availability{} },
	} {
		for side := range 2 {
			test, dv, stock := trialResults([]trial{{fault: "kill leader"}, {fault: "kill all"}})
			spoil([]*Results{dv, stock}[side])
			if got := Assert(test, dv, stock); got.Verdict != workload.Unknown {
				t.Errorf("%s in cluster %d: got %+v, want unknown", name, side, got)
			}
		}
	}
}

func TestAvailabilityIsCountedFromTheHistory(t *testing.T) {
	nemesis := func(f string, term uint64) *history.Op {
		return &history.Op{Process: history.Nemesis, F: f, Type: history.OK, Value: history.Value{Term: term}}
	}
	client := func(cohort int, f string, how history.Type) *history.Op {
		return &history.Op{Workload: workload.Availability, F: f, Type: how, Value: history.Value{Key: cohort}}
	}
	r := analyze(t.Context(), &Test{Schedule: make([]Fault, 2)}, []*history.Op{
		client(1, workload.OpSession, history.OK), client(1, workload.OpSession, history.Fail), nemesis(opStart, 2),
		client(1, workload.OpWrite, history.Info), client(1, workload.OpWatch, history.Fail), client(1, workload.OpRead, history.OK),
		nemesis(opHeal, 0), nemesis(opRead, 5), nemesis(opCompare, 0),
		client(2, workload.OpSession, history.OK), nemesis(opStart, 6), nemesis(opHeal, 0), nemesis(opRead, 6),
	})
	for i, want := range []Availability{{Requests: 3, Failed: 2, Sessions: 2, Lost: 1, Terms: 3}, {Sessions: 1}} {
		if f := r.Faults[i]; f.Availability != want || !f.measured() {
			t.Errorf("fault %d: got %+v, want %+v", i, f, want)
		}
	}
}

func TestReplicasMustHaveTheSameRevisionAndHash(t *testing.T) {
	compare := func(fault string, third history.Digest) *history.Op {
		return &history.Op{Process: history.Nemesis, F: opCompare, Type: history.OK,
			Value: history.Value{Fault: fault, Digests: []history.Digest{
				{Member: "m1", Revision: 103, Hash: 7}, {Member: "m2", Revision: 103, Hash: 7}, third,
			}}}
	}
	same := history.Digest{Member: "m3", Revision: 103, Hash: 7}
	for name, c := range map[string]struct {
		ops  []*history.Op
		want workload.Verdict
	}{
		"equal members": {[]*history.Op{compare("kill all", same), compare("", same)}, workload.Valid},
		"another revision": {
			[]*history.Op{compare("", history.Digest{Member: "m3", Revision: 204, Hash: 7})}, workload.Invalid,
		},
		"another hash": {
			[]*history.Op{compare("", history.Digest{Member: "m3", Revision: 103, Hash: 8})}, workload.Invalid,
		},
		"a fork that a snapshot overwrote": {
			[]*history.Op{compare("restore snapshot", history.Digest{Member: "m3", Revision: 103}), compare("", same)},
			workload.Invalid,
		},
		"no final comparison": {[]*history.Op{compare("kill all", same)}, workload.Unknown},
		"a member did not answer": {
			[]*history.Op{{Process: history.Nemesis, F: opCompare, Type: history.Info}, compare("", same)},
			workload.Unknown,
		},
	} {
		if got := checkReplicas(c.ops); got.Verdict != c.want {
			t.Errorf("%s: got %+v, want %v", name, got, c.want)
		}
	}
	if got := outliers(compare("", history.Digest{Member: "m3"}).Value.Digests); !slices.Equal(got, []int{2}) {
		t.Errorf("outliers() = %v, want only the third member", got)
	}
}

// A snapshot can be restored with the original IDs only while the cluster has its initial members
// and its complete raft log.
func TestFaultScheduleStartsWithSnapshotRestoreAndRepeatsEveryFaultCategory(t *testing.T) {
	for seed := range uint64(100) {
		test := planned(t, 3, seed, Nemeses()...)
		test.TimeLimit = 10 * time.Minute
		if err := test.Plan(); err != nil {
			t.Fatal(err)
		}
		turns := map[string]int{}
		for i, f := range test.Schedule {
			if turns[f.Nemesis]++; (f.Name() == "restore snapshot") != (i == 0) {
				t.Fatalf("seed %d: fault %d is %s, want the snapshot restore first and only there", seed, i, f.Name())
			}
			if isLong := f.kind().traits&longLasting != 0; isLong && f.For <= test.sessionTTL() || !isLong && f.For > test.sessionTTL()/2 {
				t.Fatalf("seed %d: %s lasts %v, which does not suit a session TTL of %v", seed, f.Name(), f.For, test.sessionTTL())
			}
		}
		for _, name := range Nemeses() {
			if turns[name] < 3 {
				t.Fatalf("seed %d: nemesis %s runs %d times, want 3 or more", seed, name, turns[name])
			}
		}
	}
}
