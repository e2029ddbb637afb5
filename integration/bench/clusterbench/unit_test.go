//go:build e2e

package clusterbench

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
)

func TestReportedFailoverTimeIsCappedAtTimeLimit(t *testing.T) {
	since := time.Unix(100, 0)
	f := load.NewFirstWrite(since, 3)
	measured := func(survivors []*clientv3.StatusResponse, seen leaders, bound time.Duration) measure.Numbers {
		o := &outage{first: f, before: leadership{term: 3}, leaders: seen}
		return failover{outage: o}.numbers(survivors, bound)
	}
	check := func(situation string, got, want measure.Numbers) {
		t.Helper()
		for name, value := range want {
			if got[name] != value {
				t.Errorf("%s: %s = %v, want %v", situation, name, got[name], value)
			}
		}
	}

	answers := []*clientv3.StatusResponse{nil, {RaftTerm: 5}}
	check("no write", measured(answers, leaders{3: true, 5: true}, time.Second),
		measure.Numbers{"not_within": 1, "ms": 1000, "terms": 2, "changes": 1})
	f.Observe(load.Result{Begun: since, Done: since.Add(2 * time.Second), Term: 5})
	check("a write after the bound", measured(nil, leaders{3: true}, time.Second),
		measure.Numbers{"not_within": 1, "ms": 1000, "terms": 0})
	f.Observe(load.Result{Begun: since, Done: since.Add(time.Millisecond), Term: 5})
	check("a write within the bound", measured(answers, leaders{3: true, 4: true, 5: true}, time.Second),
		measure.Numbers{"not_within": 0, "ms": 1, "changes": 2})
}

func status(id, leader, term, index, applied uint64) *clientv3.StatusResponse {
	return &clientv3.StatusResponse{
		Header:           &etcdserverpb.ResponseHeader{MemberId: id},
		Leader:           leader,
		RaftTerm:         term,
		RaftIndex:        index,
		RaftAppliedIndex: applied,
	}
}

func TestClusterIsStableOnlyIfMembersReportSameLeaderTermAndIndex(t *testing.T) {
	members := []*cluster.Member{{Name: "a"}, {Name: "b"}}
	if v, ok := agreed(members, []*clientv3.StatusResponse{status(1, 2, 5, 9, 9), status(2, 2, 5, 9, 9)}); !ok ||
		v.leader != members[1] || v.term != 5 {
		t.Errorf("%+v, %v", v, ok)
	}
	for name, answers := range map[string][]*clientv3.StatusResponse{
		"silent":         {status(1, 1, 5, 9, 9), nil},
		"silent first":   {nil, status(2, 2, 5, 9, 9)},
		"leaderless":     {status(1, 0, 5, 9, 9), status(2, 0, 5, 9, 9)},
		"other leader":   {status(1, 1, 5, 9, 9), status(2, 2, 5, 9, 9)},
		"other term":     {status(1, 1, 5, 9, 9), status(2, 1, 6, 9, 9)},
		"behind":         {status(1, 1, 5, 9, 9), status(2, 1, 5, 9, 8)},
		"lacks":          {status(1, 1, 5, 9, 8), status(2, 1, 5, 8, 8)},
		"unknown leader": {status(1, 3, 5, 9, 9), status(2, 3, 5, 9, 9)},
	} {
		if v, ok := agreed(members, answers); ok {
			t.Errorf("%s: agreed on %+v", name, v)
		}
	}
}

// acceptingKV acknowledges every write.
type acceptingKV struct{ clientv3.KV }

func (acceptingKV) Put(context.Context, string, string, ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	return &clientv3.PutResponse{}, nil
}

// The warm-up must wait for a slow first write, but must give up if no write succeeds.
func TestWarmUpWaitsForFirstAcknowledgedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &system{ledger: ledger.New(load.Prefix)}
		var writer sync.WaitGroup
		writer.Go(func() {
			time.Sleep(10 * warmUp)
			s.ledger.Put(t.Context(), acceptingKV{}, load.NewKey(), 1)
		})
		if _, err := s.warm(t.Context(), warmUp); err != nil || s.ledger.Writes() != 1 {
			t.Errorf("warm() = %v with %d writes, want nil with 1 write", err, s.ledger.Writes())
		}
		writer.Wait()
		if _, err := s.warm(t.Context(), warmUp); err == nil {
			t.Error("warm() = nil although no write was acknowledged")
		}
	})
}

func TestLeaderChangeCountIgnoresTermsWithoutLeader(t *testing.T) {
	l := leaders{4: true}
	l.note([]*clientv3.StatusResponse{nil, status(1, 0, 5, 0, 0), status(2, 1, 4, 0, 0)})
	if l.changes() != 0 {
		t.Errorf("a term without a leader counted as a change: %v", l)
	}
	l.note([]*clientv3.StatusResponse{status(1, 1, 6, 0, 0), status(2, 1, 6, 0, 0)})
	if l.changes() != 1 {
		t.Errorf("reelection in a later term did not count as a change: %v", l)
	}
	if (leaders{}).changes() != 0 {
		t.Error("changes() of an empty map is not 0")
	}
	if _, ok := maxTerm([]*clientv3.StatusResponse{nil}); ok {
		t.Error("maxTerm() returned a term although no member responded")
	}
}

func TestConfigsReportAllErrors(t *testing.T) {
	err := FailoverConfig{
		Programs: Programs{Stock: "/no/stock", DV: "/no/dv"},
		Faults:   []string{"flood", Cut},
		Members:  []int{2},
		Writers:  []int{0},
		Trials:   -1,
		Bound:    -1,
	}.Validate()
	for _, want := range []string{
		"stock etcd: ", "etcd-dv: ", `fault "flood"`, "2 members", "0 writers", "-1 trials", "bound",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
	err = QuietConfig{Members: -1, Writers: -1, Duration: -1, Throttle: 101}.Validate()
	for _, want := range []string{"-1 members", "-1 writers", "duration", "101%"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
	err = AttackConfig{Writers: -1, Every: -1, Trials: -1}.Validate()
	for _, want := range []string{"-1 writers", "interval", "-1 trials"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	run, quiet, attack, partition, links := DefaultFailover(), DefaultQuiet(), DefaultAttack(), DefaultPartition(), DefaultLinks()
	for _, p := range []*Programs{&run.Programs, &quiet.Programs, &attack.Programs, &partition.Programs, &links.Programs} {
		p.Stock, p.DV = self, self
	}
	if err := errors.Join(run.Validate(), quiet.Validate(), attack.Validate(), partition.Validate(), links.Validate()); err != nil {
		t.Errorf("a default configuration is invalid: %v", err)
	}
	for _, err := range []error{
		RunFailover(t.Context(), FailoverConfig{}, nil),
		RunQuiet(t.Context(), QuietConfig{}, nil),
		RunAttack(t.Context(), AttackConfig{}, nil),
	} {
		if !errors.Is(err, os.ErrNotExist) {
			t.Errorf("run without binaries returned %v, want ErrNotExist", err)
		}
	}
}

func TestConfigListsParameterCombinationsAndEstimatesDuration(t *testing.T) {
	c := FailoverConfig{Faults: []string{Kill, Cut}, Members: []int{3, 5}, Writers: []int{1, 16}, Trials: 2}
	got := c.benchmark().plans
	if len(got) != 8 {
		t.Fatalf("got %d plans, want 8", len(got))
	}
	for i, want := range map[int]string{
		0: "kill, 3 members, 1 writers",
		1: "kill, 3 members, 16 writers",
		7: "cut, 5 members, 16 writers",
	} {
		if name := got[i].String(); name != want {
			t.Errorf("plan %d is %q, want %q", i, name, want)
		}
	}
	if c.benchmark().estimate != 8*(startTime+2*trialTime) ||
		(FailoverConfig{
			Faults:  []string{Kill},
			Members: []int{3},
			Writers: []int{1},
			Trials:  trialsPerCluster + 1,
		}).benchmark().estimate != 2*startTime+(trialsPerCluster+1)*trialTime {
		t.Errorf("%v", c.benchmark().estimate)
	}
	if d := DefaultFailover(); len(d.benchmark().plans) != 8 || d.Trials != 30 || d.Bound != 15*time.Second {
		t.Errorf("unexpected default configuration: %+v", d)
	}
}

func TestCPUHogsExitWhenStopped(t *testing.T) {
	stop, err := startCPUHogs(2)
	if err != nil {
		t.Fatal(err)
	}
	stop() // goleak fails the tests if a process is not reaped
}

func TestKillFaultNeedsNoPrivileges(t *testing.T) {
	if needs := DefaultFailover().plan(Kill, 3, 1).cluster.needs; needs != 0 {
		t.Errorf("the cluster needs the equipment %b, want none", needs)
	}
}
