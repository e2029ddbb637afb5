package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/internal/dev/memdisk"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/replica"
)

// settleTimeout limits how long the cluster may take to serve again when all members run.
const settleTimeout = time.Minute

var errCrash = errors.New("the process has died")

// A setup describes a cluster.
type setup struct {
	seed          uint64
	founders      fabric.MemberID
	snapshotAfter int64
	chances       []float64 // that an unsynced sector or name survives a power cut
	durable       bool      // the members keep their state on disk
	noBackups     bool
	bug           bug
}

// A run is a cluster with clients and faults. The test's goroutine injects the faults.
type run struct {
	*testing.T
	setup
	rand      *rand.Rand
	network   memnet.Network
	root      string
	history   history
	ledger    *ledger
	round     atomic.Int64
	lastID    fabric.MemberID
	disks     map[fabric.MemberID]*memdisk.Disk
	databases map[fabric.MemberID]*database // unused unless the members are durable
	clients   sync.WaitGroup
	// working ends when the clients must stop.
	working context.Context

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

func (r *run) counted(what string) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts[what]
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

	r.databases[r.lastID] = &database{died: func(method string) {
		disk.FailAfter(0, errCrash)
		r.count("deaths in " + method)
	}}
	return r.lastID
}

// config returns the settings of a member, without a listener.
func (r *run) config(id fabric.MemberID) replica.Config {
	cfg := replica.Config{ID: id, SnapshotAfter: r.snapshotAfter, Disk: r.disks[id]}
	if r.bug.disk != nil {
		cfg.Disk = r.bug.disk(cfg.Disk)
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
	return cfg
}

// machine returns the state machine with which a member starts.
func (r *run) machine(id fabric.MemberID, state *registers) replica.StateMachine[int] {
	if !r.durable {
		return state
	}

	d := durable{registers: state, db: r.databases[id]}
	d.state = d.db.clone()
	if r.bug.machine != nil {
		return r.bug.machine(d)
	}
	return d
}

func (r *run) start(id fabric.MemberID) {
	if err := r.open(id); err != nil {
		r.Fatalf("start member %v: %v", id, err)
	}
}

// open starts a member, and the client that works while it leads.
func (r *run) open(id fabric.MemberID) error {
	cfg := r.config(id)
	if _, err := os.Stat(cfg.Dir); err != nil && id <= r.founders {
		if err := replica.Create(cfg); err != nil {
			return err
		}
	}

	var err error
	cfg.Network.Listener, cfg.Network.Dial, err = r.network.Attach(urlOf(id))
	if err != nil {
		return err
	}

	var opened atomic.Bool
	m := &member{state: &registers{state: state{}.clone(), ledger: r.ledger, restored: func() {
		if opened.Load() {
			r.count("received snapshots")
		} else {
			r.count("starts from a snapshot")
		}
	}}}
	m.Replica, err = replica.Open(cfg, r.machine(id, m.state))
	if err != nil {
		return err
	}
	opened.Store(true)
	db := r.databases[id]
	m.ReadLocal(r.Context(), func() { r.ledger.opened(m.state.state, db.committed) }) // It fails if the member has died.
	r.clients.Go(func() { r.leaderClient(m) })

	r.mu.Lock()
	defer r.mu.Unlock()
	r.members[id] = m
	return nil
}

// stop stops a member, which must not have failed for another reason than a crash or its removal.
func (r *run) stop(id fabric.MemberID) {
	r.mu.Lock()
	m := r.members[id]
	delete(r.members, id)
	r.mu.Unlock()
	if m == nil {
		return // It has died in Open.
	}

	m.Close()
	_, isMember := r.disks[id]
	err := m.Err()
	if !errors.Is(err, replica.ErrClosed) && !errors.Is(err, errCrash) && (isMember || !errors.Is(err, raftdv.ErrRemoved)) {
		r.Fatalf("member %v has failed: %v", id, err)
	}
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

// execute runs a cluster with clients while faults runs, and finally reads every key at every member.
func execute(t *testing.T, s setup, faults func(*run)) (r *run) {
	synctest.Test(t, func(t *testing.T) {
		r = &run{
			T:         t,
			rand:      rand.New(rand.NewPCG(s.seed, 0)),
			root:      t.TempDir(),
			setup:     s,
			disks:     map[fabric.MemberID]*memdisk.Disk{},
			ledger:    newLedger(),
			databases: map[fabric.MemberID]*database{},
			members:   map[fabric.MemberID]*member{},
			counts:    map[string]int{},
		}
		defer r.network.Close()
		r.network.SetDelay(time.Millisecond)
		defer func() {
			for _, m := range r.members {
				m.Close()
			}
		}()

		defer r.clients.Wait()
		var cancel context.CancelFunc
		r.working, cancel = context.WithCancel(t.Context())
		defer cancel()

		for range s.founders {
			r.addDisk()
		}
		for _, id := range r.ids() {
			r.start(id)
		}

		for range clients {
			r.clients.Go(r.client)
		}
		if !s.noBackups {
			r.clients.Go(r.backupClient)
		}
		r.settle()
		faults(r)
		cancel()
		r.clients.Wait()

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

// violations returns what the checkers have found in a run that has ended.
func (r *run) violations() []string {
	found := r.ledger.check()
	if !r.history.isLinearizable(r.ledger.results) {
		found = append(found, notLinearizable)
	}
	return found
}
