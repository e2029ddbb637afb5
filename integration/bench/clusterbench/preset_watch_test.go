package clusterbench

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	fakePutTime   = 3 * time.Millisecond
	fakeWatchTime = 50 * time.Millisecond
	fakeHistory   = 20
)

// A fakeStore serves puts and watches after fixed delays. A watch gets a single response, with the events that
// exist by then.
type fakeStore struct {
	clientv3.KV
	clientv3.Watcher
	plant func([]*clientv3.Event) []*clientv3.Event

	mu   sync.Mutex
	keys []string // Revision n has written keys[n-1].
}

func (s *fakeStore) header() *pb.ResponseHeader {
	s.mu.Lock()
	defer s.mu.Unlock()
	return &pb.ResponseHeader{Revision: int64(len(s.keys))}
}

func (s *fakeStore) Get(context.Context, string, ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return &clientv3.GetResponse{Header: s.header()}, nil
}

func (s *fakeStore) Put(ctx context.Context, key, _ string, _ ...clientv3.OpOption) (*clientv3.PutResponse, error) {
	task.Sleep(ctx, fakePutTime)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys = append(s.keys, key)
	return &clientv3.PutResponse{Header: &pb.ResponseHeader{Revision: int64(len(s.keys))}}, nil
}

func (s *fakeStore) Watch(_ context.Context, prefix string, options ...clientv3.OpOption) clientv3.WatchChan {
	from := cmp.Or(clientv3.OpGet(prefix, options...).Rev(), s.header().Revision+1)
	watcher := make(chan clientv3.WatchResponse, 1)
	time.AfterFunc(fakeWatchTime, func() {
		s.mu.Lock()
		defer s.mu.Unlock()

		var events []*clientv3.Event
		for i, key := range s.keys[from-1:] {
			if strings.HasPrefix(key, prefix) {
				events = append(events, &clientv3.Event{Kv: &mvccpb.KeyValue{ModRevision: from + int64(i)}})
			}
		}
		watcher <- clientv3.WatchResponse{Events: s.plant(events)}
		close(watcher)
	})
	return watcher
}

// runOnFakeStore runs a row in virtual time. Every response of a watch passes through plant.
func runOnFakeStore(t *testing.T, name string, plant func([]*clientv3.Event) []*clientv3.Event) (n measure.Numbers, err error) {
	synctest.Test(t, func(t *testing.T) {
		store := &fakeStore{plant: plant, keys: slices.Repeat([]string{costPrefix}, fakeHistory)}
		cli := &clientv3.Client{KV: store, Watcher: store}
		turn := watchTurn{
			leader:  cli,
			members: []*clientv3.Client{cli},
			ledger:  ledger.New(load.Prefix),
			history: eventRange{first: 1, last: fakeHistory},
		}

		rows, _ := selectByName(WatchRows(), []string{name})
		n, err = rows[0].run(turn, t.Context())
	})
	return n, err
}

func TestWatchRowsMeasureKnownDelays(t *testing.T) {
	for row, want := range map[string]measure.Numbers{
		rowPast:      {firstEvent: 50},
		rowReplay:    {eventsPerSecond: 400, slowestPut: 3},
		rowQuietKeys: {firstEvent: 50, slowestPut: 3},
		rowBurst:     {lastEvent: 47},
	} {
		got, err := runOnFakeStore(t, row, slices.Clone)
		if err != nil {
			t.Fatalf("%s: %v", row, err)
		}
		for metric, x := range want {
			if measure.Round(got[metric]) != x {
				t.Errorf("%s: %s = %v, want %v", row, metric, got[metric], x)
			}
		}
	}
}

func TestWatchRowsCatchPlantedFaults(t *testing.T) {
	type events = []*clientv3.Event
	faults := map[string]func(events) events{
		"first lost": func(e events) events { return e[1:] },
		"last lost":  func(e events) events { return e[:len(e)-1] },
		"repeated":   func(e events) events { return append(e, e[0]) },
		"too early": func(e events) events {
			e[len(e)-1].Kv.ModRevision--
			return e
		},
	}

	for _, row := range []string{rowPast, rowReplay, rowQuietKeys, rowBurst} {
		for name, fault := range faults {
			if _, err := runOnFakeStore(t, row, fault); !errors.Is(err, errWrongWork) {
				t.Errorf("%s, %s: got the error %v, want errWrongWork", row, name, err)
			}
		}
	}
}

// A fakeLock admits as many holders as its channel has room for.
type fakeLock struct{ holders chan struct{} }

func (l *fakeLock) Lock(context.Context) error {
	l.holders <- struct{}{}
	return nil
}

func (l *fakeLock) Unlock(context.Context) error {
	<-l.holders
	return nil
}

func contendForFakeLock(t *testing.T, contenders, admitted int) (n measure.Numbers, err error) {
	synctest.Test(t, func(t *testing.T) {
		holders := make(chan struct{}, admitted)
		n, err = contend(t.Context(), task.Map(contenders, func(int) locker { return &fakeLock{holders} }))
	})
	return n, err
}

func TestLockCountsOnlyChangesOfHolder(t *testing.T) {
	// With three contenders, 35 of 36 entries of 2 ms follow one of another holder.
	for contenders, want := range map[int]float64{1: 0, 3: 486.1} {
		n, err := contendForFakeLock(t, contenders, 1)
		if got := measure.Round(n[handoversPerSecond]); err != nil || got != want {
			t.Errorf("%d contenders: got %v hand-overs per second and the error %v, want %v", contenders, got, err, want)
		}
	}
}

func TestLockWithTwoHoldersIsWrongAnswer(t *testing.T) {
	if _, err := contendForFakeLock(t, 2, 2); !errors.Is(err, errTwoHolders) || !isWrongAnswer(err) {
		t.Errorf("contend() = %v, want errTwoHolders", err)
	}
}

func TestWatchGoalsApplyOnTmpfs(t *testing.T) {
	type n = measure.Numbers
	for _, tt := range []struct {
		row    string
		disk   string
		ratios n
		want   string // part of the error
	}{
		{rowPast, DiskTmpfs, n{firstEvent: 0.1}, ""},
		{rowPast, DiskTmpfs, n{firstEvent: 0.11}, "want at most 0.1"},
		{rowLock, DiskTmpfs, n{handoversPerSecond: 3}, ""},
		{rowLock, DiskTmpfs, n{handoversPerSecond: 2.9}, "want at least 3"},
		{rowLock, "sync:2ms", n{handoversPerSecond: 1}, ""},
		{rowReplay, DiskTmpfs, n{eventsPerSecond: 5, slowestPut: 1}, ""},
		{rowReplay, DiskTmpfs, n{eventsPerSecond: 4.9, slowestPut: 1}, "want at least 5"},
		{rowReplay, DiskTmpfs, n{eventsPerSecond: 5, slowestPut: 1.1}, "want at most 1"},
		{rowQuietKeys, DiskTmpfs, n{slowestPut: 1.1}, "want at most 1"},
		{rowQuietKeys, DiskTmpfs, nil, "was not measured"},
		{rowBurst, DiskTmpfs, n{lastEvent: 2}, ""},
	} {
		r := measure.Result{
			Bench:   "watch",
			Setting: map[string]any{"row": tt.row, "disk": tt.disk},
			Pairs:   DefaultWatch().Turns,
			Ratio:   map[string]measure.Interval{},
		}
		for metric, x := range tt.ratios {
			r.Ratio[metric] = measure.Interval{Median: x, Lo: x, Hi: x}
		}

		err := Check(r)
		if tt.want == "" && err == nil {
			continue
		}
		if tt.want == "" || !errors.Is(err, ErrMissed) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v: Check() = %v", tt, err)
		}
	}
}

func TestWatchConfigReportsAllErrors(t *testing.T) {
	err := WatchConfig{Programs: Programs{Dir: "/proc"}, Rows: []string{"scan"}, Disks: []string{DiskTmpfs, "tape"}}.Validate()
	for _, want := range []string{"stock etcd: ", "on a tmpfs", `"tape"`, "0 revisions", "0 pairs", "0 turns", `"scan" is unknown`} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in the error, got %v", want, err)
		}
	}
}
