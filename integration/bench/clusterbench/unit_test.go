//go:build e2e

package clusterbench

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func TestFailoverEndsAtEarliestWriteAcknowledgedInNewTerm(t *testing.T) {
	since := time.Unix(100, 0)
	at := func(ms int) time.Time { return since.Add(time.Duration(ms) * time.Millisecond) }
	f := newFirstWrite(since, 7)
	for _, a := range []ack{
		{at(-1), at(5), 8}, // begun before the fault
		{at(1), at(2), 7},  // acknowledged by the old leader
	} {
		f.add(a)
		if _, ok := f.took(); ok {
			t.Fatalf("write %+v was wrongly counted as the first write after the failover", a)
		}
	}
	f.add(ack{at(1), at(9), 8})
	f.add(ack{at(2), at(8), 8}) // reported later, acknowledged earlier
	f.add(ack{at(3), at(20), 9})
	if took, ok := f.took(); !ok || took != 8*time.Millisecond {
		t.Errorf("%v, %v", took, ok)
	}
	select {
	case <-f.found:
	default:
		t.Error("the found channel was not closed")
	}
}

func TestReportedFailoverTimeIsCappedAtTimeLimit(t *testing.T) {
	f := newFirstWrite(time.Unix(100, 0), 3)
	answers := []*clientv3.StatusResponse{nil, {RaftTerm: 5}}
	if got := measured(f, 3, answers, leaders{3: 1, 5: 2}, time.Second); got["not_within"] != 1 || got["ms"] != 1000 || got["terms"] != 2 || got["changes"] != 1 {
		t.Errorf("no write: %+v", got)
	}
	f.add(ack{f.since, f.since.Add(2 * time.Second), 5})
	if got := measured(f, 3, nil, leaders{3: 1}, time.Second); got["not_within"] != 1 || got["ms"] != 1000 || got["terms"] != 0 {
		t.Errorf("a write after the bound: %+v", got)
	}
	f.add(ack{f.since, f.since.Add(time.Millisecond), 5})
	if got := measured(f, 3, answers, leaders{3: 1, 4: 2, 5: 3}, time.Second); got["not_within"] != 0 || got["ms"] != 1 || got["changes"] != 2 {
		t.Errorf("%+v", got)
	}
}

func status(id, leader, term, index, applied uint64) *clientv3.StatusResponse {
	return &clientv3.StatusResponse{Header: &etcdserverpb.ResponseHeader{MemberId: id}, Leader: leader, RaftTerm: term, RaftIndex: index, RaftAppliedIndex: applied}
}

func TestClusterIsStableOnlyIfMembersReportSameLeaderTermAndIndex(t *testing.T) {
	members := []*cluster.Member{{Name: "a"}, {Name: "b"}}
	if v, ok := agreed(members, []*clientv3.StatusResponse{status(1, 2, 5, 9, 9), status(2, 2, 5, 9, 9)}); !ok || v.leader != members[1] || v.term != 5 {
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
		s := &system{ledger: ledger.New(Prefix)}
		var writer sync.WaitGroup
		writer.Go(func() {
			time.Sleep(10 * warmUp)
			s.ledger.Put(t.Context(), acceptingKV{}, newKey(), 1)
		})
		if err := s.warm(t.Context(), warmUp); err != nil || s.ledger.Writes() != 1 {
			t.Errorf("warm() = %v with %d writes, want nil with 1 write", err, s.ledger.Writes())
		}
		writer.Wait()
		if err := s.warm(t.Context(), warmUp); err == nil {
			t.Error("warm() = nil although no write was acknowledged")
		}
	})
}

func TestLeaderChangeCountIgnoresTermsWithoutLeader(t *testing.T) {
	l := leaders{4: 1}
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

func TestLongestGapBetweenWritesIsTracked(t *testing.T) {
	at := func(ms int) time.Time { return time.Unix(100, 0).Add(time.Duration(ms) * time.Millisecond) }
	var g gaps
	g.note(at(-500))
	g.start(at(0))
	for _, ms := range []int{10, 50, 40, 60} { // the write at 40 ms is reported out of order
		g.note(at(ms))
	}
	if got := g.end(at(70)); got != 40*time.Millisecond {
		t.Errorf("longest gap = %v, want 40ms", got)
	}
	if got := g.end(at(200)); got != 130*time.Millisecond {
		t.Errorf("longest gap including the end = %v, want 130ms", got)
	}
}

func TestConfigsReportAllErrors(t *testing.T) {
	err := FailoverConfig{Programs: Programs{Stock: "/no/stock", DV: "/no/dv"}, Faults: []string{"flood", Cut}, Members: []int{2}, Writers: []int{0}, Trials: -1, Bound: -1, Together: true}.Validate()
	for _, want := range []string{"stock etcd: ", "etcd-dv: ", `fault "flood"`, "2 members", "0 writers", "-1 trials", "bound", "run together"} {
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
	run, quiet, attack, partition, links, join, messages, etcd := DefaultFailover(), DefaultQuiet(), DefaultAttack(), DefaultPartition(), DefaultLinks(), DefaultJoin(), DefaultMessages(), DefaultEtcd()
	for _, p := range []*Programs{&run.Programs, &quiet.Programs, &attack.Programs, &partition.Programs, &links.Programs, &join.Programs, &messages.Programs, &etcd.Programs} {
		p.Stock, p.DV = self, self
	}
	if err := errors.Join(run.Validate(), quiet.Validate(), attack.Validate(), partition.Validate(), links.Validate(), join.Validate(), messages.Validate(), etcd.Validate()); err != nil {
		t.Errorf("a default configuration is invalid: %v", err)
	}
	for _, err := range []error{
		RunFailover(t.Context(), FailoverConfig{}, nil), RunQuiet(t.Context(), QuietConfig{}, nil), RunAttack(t.Context(), AttackConfig{}, nil),
	} {
		if !errors.Is(err, os.ErrNotExist) {
			t.Errorf("run without binaries returned %v, want ErrNotExist", err)
		}
	}
}

func TestConfigListsParameterCombinationsAndEstimatesDuration(t *testing.T) {
	c := FailoverConfig{Faults: []string{Kill, Cut}, Members: []int{3, 5}, Writers: []int{1, 16}, Trials: 2}
	got := c.cells()
	if len(got) != 8 || got[0] != (cell{Kill, 3, 1}) || got[1] != (cell{Kill, 3, 16}) || got[7] != (cell{Cut, 5, 16}) {
		t.Errorf("%+v", got)
	}
	if c.Estimate() != 8*(startTime+2*trialTime) || (FailoverConfig{Faults: []string{Kill}, Members: []int{3}, Writers: []int{1}, Trials: block + 1}).Estimate() != 2*startTime+(block+1)*trialTime {
		t.Errorf("%v", c.Estimate())
	}
	if d := DefaultFailover(); len(d.cells()) != 8 || d.Trials != 30 || d.Bound != 15*time.Second {
		t.Errorf("unexpected default configuration: %+v", d)
	}
}

func TestNoCPULimitNeedsNoCgroup(t *testing.T) {
	if l, err := newLimits(0, 3); err != nil || l.apply(2, 1) != nil || l.close() != nil || len(l) != 0 {
		t.Errorf("without a limit: %+v, %v", l, err)
	}
}

// This test creates a real cgroup in the kernel instead of using a temporary directory.
func TestCPULimitMovesProcessIntoCgroup(t *testing.T) {
	l, err := newLimits(20, 1)
	if errors.Is(err, ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.CPULimits()...)
	}
	if err != nil {
		t.Fatal(err)
	}
	g, err := guard.New("sh", "-c", "echo ready; exec cat")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(l.apply(0, g.Pid()), inGroup(g.Pid()), g.Close(), l.close()); err != nil {
		t.Error(err)
	}
}

func inGroup(pid int) error {
	groups, err := os.ReadFile(filepath.Join("/proc", itoa(pid), "cgroup"))
	if err == nil && !strings.Contains(string(groups), "/raftdv-") {
		return errors.New("the process is not in the cgroup")
	}
	return err
}

func TestCPUHogsExitWhenStopped(t *testing.T) {
	stop, err := startCPUHogs(2)
	if err != nil {
		t.Fatal(err)
	}
	stop() // goleak fails the tests if a process is not reaped
}

func TestKillFaultNeedsNoPrivileges(t *testing.T) {
	if _, err := newEnvironment(t.Context(), leaderFaults[Kill].Needs, t.TempDir(), 3, 0); err != nil {
		t.Errorf("newEnvironment(Kill) = %v, want nil", err)
	}
}

func TestPauseReturnsOnCancel(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	pause(ctx, time.Hour)
	await(ctx, nil, time.Hour)
}

func TestEtcdConfigReportsAllErrors(t *testing.T) {
	err := EtcdConfig{Programs: Programs{Stock: "/no/such/etcd"}, Members: []int{0}, Clients: []int{-1}, Pairs: -1, Turns: -1, Duration: -1}.Validate()
	for _, want := range []string{"stock etcd: ", "etcd-dv: ", "0 members", "-1 clients", "-1 pairs", "-1 turns", "must not be negative"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
