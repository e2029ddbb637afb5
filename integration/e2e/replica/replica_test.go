package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/memdisk"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/replica"
)

const (
	clients       = 4
	clientTimeout = 500 * time.Millisecond
	// Clients use liveKeys keys at a time, and move on by one in each round. This limits the writes with an unknown
	// outcome on each key, which make the search exponentially slower.
	liveKeys = 3
	// settleTimeout limits how long the cluster may take to serve again when all members run.
	settleTimeout = time.Minute
)

var errCrash = errors.New("the process has died")

// A setup describes a cluster.
type setup struct {
	seed          uint64
	founders      fabric.MemberID
	snapshotAfter int64
	chances       []float64                       // that an unsynced sector or name survives a power cut
	wrap          func(replica.Disk) replica.Disk // if not nil, plants a bug
}

// A run is a cluster with clients and faults. The test's goroutine injects the faults.
type run struct {
	*testing.T
	setup
	rand    *rand.Rand
	network memnet.Network
	root    string
	history history
	round   atomic.Int64
	lastID  fabric.MemberID
	disks   map[fabric.MemberID]*memdisk.Disk

	mu      sync.Mutex // guards the fields below
	members map[fabric.MemberID]*member
	counts  map[string]int
}

type member struct {
	*replica.Replica[int]
	state *registers
}

func urlOf(id fabric.MemberID) string { return fmt.Sprintf("http://10.0.0.%d:2380", id) }

func (r *run) count(what string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts[what]++
}

func (r *run) ids() []fabric.MemberID { return slices.Sorted(maps.Keys(r.disks)) }

func (r *run) pick(except fabric.MemberID) fabric.MemberID {
	ids := slices.DeleteFunc(r.ids(), func(id fabric.MemberID) bool { return id == except })
	return ids[r.rand.IntN(len(ids))]
}

func (r *run) pause(limit time.Duration) { time.Sleep(time.Duration(r.rand.Int64N(int64(limit)))) }

func (r *run) addDisk() fabric.MemberID {
	r.lastID++
	disk := memdisk.New(r.rand.Uint64())
	disk.SyncTime = time.Duration(1+r.rand.IntN(4)) * time.Millisecond
	r.disks[r.lastID] = disk
	return r.lastID
}

func (r *run) start(id fabric.MemberID) {
	cfg := replica.Config{ID: id, SnapshotAfter: r.snapshotAfter, Disk: r.disks[id]}
	if r.wrap != nil {
		cfg.Disk = r.wrap(cfg.Disk)
	}
	cfg.EarlyCommit = r.seed%2 == 1
	cfg.QuorumReads = r.seed%2 == 1
	cfg.Dir = filepath.Join(r.root, id.String())
	cfg.MaxCatchUpBytes = 1
	cfg.Network.Logger = slog.New(slog.DiscardHandler)
	cfg.Network.Peers = map[fabric.MemberID]string{}
	for peer := range r.disks {
		cfg.Network.Peers[peer] = urlOf(peer)
	}
	if _, err := os.Stat(cfg.Dir); err != nil && id <= r.founders {
		if err := replica.Create(cfg); err != nil {
			r.Fatal(err)
		}
	}

	var err error
	cfg.Network.Listener, cfg.Network.Dial, err = r.network.Attach(urlOf(id))
	if err != nil {
		r.Fatal(err)
	}

	var opened atomic.Bool
	m := &member{state: &registers{values: map[int]int{}, restored: func() {
		if opened.Load() {
			r.count("received snapshots")
		} else {
			r.count("starts from a snapshot")
		}
	}}}
	m.Replica, err = replica.Open(cfg, m.state)
	if err != nil {
		r.Fatalf("start member %v: %v", id, err)
	}
	opened.Store(true)

	r.mu.Lock()
	defer r.mu.Unlock()
	r.members[id] = m
}

// stop stops a member, which must not have failed for another reason than a crash or its removal.
func (r *run) stop(id fabric.MemberID) {
	r.mu.Lock()
	m := r.members[id]
	delete(r.members, id)
	r.mu.Unlock()

	m.Close()
	_, isMember := r.disks[id]
	err := m.Err()
	if !errors.Is(err, replica.ErrClosed) && !errors.Is(err, errCrash) && (isMember || !errors.Is(err, raftdv.ErrRemoved)) {
		r.Fatalf("member %v has failed: %v", id, err)
	}
}

// crash kills members or cuts their power, and starts them again. Each dies within a few calls of its disk.
func (r *run) crash(power bool, ids ...fabric.MemberID) {
	for _, id := range ids {
		r.disks[id].FailAfter(r.rand.IntN(12), errCrash)
	}
	r.pause(100 * time.Millisecond)
	for _, id := range ids {
		r.disks[id].FailAfter(0, errCrash)
		if power {
			r.network.Isolate(urlOf(id))
		}
	}

	for _, id := range ids {
		r.stop(id)
		if power {
			r.disks[id].CutPower(r.chances[r.rand.IntN(len(r.chances))])
			r.count("members without power")
		} else {
			r.disks[id].Restart()
			r.count("killed members")
		}
	}
	r.pause(600 * time.Millisecond)
	r.network.Heal()
	for _, id := range ids {
		r.start(id)
	}
}

// crashSome crashes the leader, any member, or all.
func (r *run) crashSome() {
	victims := []fabric.MemberID{r.pick(0)}
	switch leader := r.members[victims[0]].Leader(); r.rand.IntN(3) {
	case 0:
		victims = r.ids()
	case 1:
		if r.disks[leader] != nil {
			victims[0] = leader
		}
	}
	r.crash(r.rand.IntN(2) == 0, victims...)
	r.count("crashes")
}

// persist calls try until it succeeds.
func (r *run) persist(what string, try func(ctx context.Context) error) {
	var err error
	for end := time.Now().Add(settleTimeout); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
		err = try(ctx)
		cancel()
		if err == nil {
			return
		}
	}
	r.Fatalf("%s: %v", what, err)
}

// change begins a change of members at the member at, crashes members meanwhile, and repeats the change until it is done.
func (r *run) change(what string, at fabric.MemberID, try func(context.Context, *member) error) {
	var wg sync.WaitGroup
	ctx, cancel := context.WithTimeout(r.Context(), time.Second)
	defer cancel()
	m, delay := r.members[at], time.Duration(r.rand.IntN(60))*time.Millisecond
	wg.Go(func() {
		time.Sleep(delay)
		try(ctx, m)
	})
	r.crashSome()
	wg.Wait()

	r.persist(what, func(ctx context.Context) error { return try(ctx, r.members[at]) })
	r.count("member changes")
}

// replace adds a member, promotes it, and removes another one.
func (r *run) replace() {
	old := r.pick(0)
	at, added := r.pick(old), r.lastID+1
	r.change("add", at, func(ctx context.Context, m *member) error { return m.Add(ctx, added, urlOf(added)) })
	r.start(r.addDisk())
	r.change("promote", added, func(ctx context.Context, m *member) error { return m.Promote(ctx) })

	// From here on, the old member may stop with ErrRemoved.
	delete(r.disks, old)
	r.change("remove", at, func(ctx context.Context, m *member) error {
		if err := m.Remove(ctx, old); err != nil && !strings.Contains(err.Error(), "is not a member") {
			return err
		}
		return nil
	})
	r.stop(old)
}

// operate makes one request, and records it.
func (r *run) operate(ctx context.Context, m *member, op operation) (err error) {
	call := r.history.now()
	if op.value == 0 {
		err = m.Read(ctx, func() { op.seen = m.state.values[op.key] })
	} else {
		command, _ := json.Marshal(swap{op.key, op.value})
		op.seen, err = m.Propose(ctx, command)
		op.unknown = errors.Is(err, replica.ErrUnknownOutcome)
	}
	if err == nil || op.unknown {
		r.history.add(call, op)
	}
	return err
}

func (r *run) client(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(rand.N(20 * time.Millisecond)) {
		r.mu.Lock()
		members := slices.Collect(maps.Values(r.members))
		r.mu.Unlock()
		if len(members) == 0 {
			continue
		}

		op := operation{key: int(r.round.Load()) + rand.N(liveKeys)}
		if rand.N(3) > 0 {
			op.value = int(r.history.now())
		}
		ctx, cancel := context.WithTimeout(ctx, clientTimeout)
		r.operate(ctx, members[rand.N(len(members))], op)
		cancel()
	}
}

// execute runs a cluster with clients while faults runs, and finally reads every key at every member.
func execute(t *testing.T, s setup, faults func(*run)) (r *run) {
	synctest.Test(t, func(t *testing.T) {
		r = &run{
			T:       t,
			rand:    rand.New(rand.NewPCG(s.seed, 0)),
			root:    t.TempDir(),
			setup:   s,
			disks:   map[fabric.MemberID]*memdisk.Disk{},
			members: map[fabric.MemberID]*member{},
			counts:  map[string]int{},
		}
		defer r.network.Close()
		r.network.SetDelay(time.Millisecond)
		defer func() {
			for _, m := range r.members {
				m.Close()
			}
		}()
		for range s.founders {
			r.addDisk()
		}
		for _, id := range r.ids() {
			r.start(id)
		}

		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for range clients {
			wg.Go(func() { r.client(ctx) })
		}
		r.settle()
		faults(r)
		cancel()
		wg.Wait()

		for _, id := range r.ids() {
			for key := range int(r.round.Load()) + liveKeys {
				r.persist("final read", func(ctx context.Context) error { return r.operate(ctx, r.members[id], operation{key: key}) })
			}
		}
	})
	return r
}

// settle waits until the cluster serves, and lets the clients work for a moment.
func (r *run) settle() {
	r.persist("read", func(ctx context.Context) error { return r.members[r.pick(0)].Read(ctx, func() {}) })
	time.Sleep(150 * time.Millisecond)
}

func TestHistoriesAreLinearizableThroughCrashesAndMemberChanges(t *testing.T) {
	for seed := range sweep.Size[uint64](1, 4) {
		crashes := sweep.Size(6, 50)
		s := setup{seed: seed, founders: 3, snapshotAfter: 3 << 10, chances: []float64{0, 0.5, 0.9}}
		r := execute(t, s, func(r *run) {
			for round := 0; round < crashes; round++ {
				switch round % 10 {
				case 2:
					r.replace()
					round += 2
				case 7:
					r.network.Isolate(urlOf(r.pick(0)))
					r.pause(time.Second)
					fallthrough
				default:
					r.crashSome()
				}

				// A crash may also meet members that have only just started.
				if r.rand.IntN(4) > 0 {
					r.settle()
				}
				r.round.Add(1)
			}
		})
		if t.Failed() {
			return
		}

		t.Logf("seed %d: %d operations, %d with an unknown outcome; %v", seed, len(r.history.ops), r.history.unknown, r.counts)
		if !r.history.isLinearizable() {
			t.Errorf("the history of seed %d is not linearizable", seed)
		}
		if r.counts["received snapshots"] == 0 || r.counts["starts from a snapshot"] == 0 {
			t.Errorf("seed %d has not tested snapshots", seed)
		}
	}
}

// A lazyDisk has a planted bug: it ignores the syncs of a file after the first.
type lazyDisk struct{ replica.Disk }

func (d lazyDisk) Create(name string) (replica.File, error) {
	f, err := d.Disk.Create(name)
	return &lazyFile{File: f}, err
}

type lazyFile struct {
	replica.File
	synced bool
}

func (f *lazyFile) Sync() error {
	if f.synced {
		return nil
	}
	f.synced = true
	return f.File.Sync()
}

// With more members, more segments or a partial loss, a replica would notice the bug before the checker.
func TestMissingSyncMakesHistoryNonlinearizable(t *testing.T) {
	s := setup{founders: 1, chances: []float64{0}, wrap: func(d replica.Disk) replica.Disk { return lazyDisk{d} }}
	r := execute(t, s, func(r *run) { r.crash(true, 1) })
	if !t.Failed() && r.history.isLinearizable() {
		t.Error("the history is linearizable")
	}
}
