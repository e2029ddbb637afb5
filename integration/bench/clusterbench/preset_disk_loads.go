package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/load"
)

// Names of the loads that other code refers to.
const (
	loadClients1   = "clients-1"
	loadClients32  = "clients-32"
	loadClients256 = "clients-256"
	loadSlowLeader = "slow-leader"
	loadNewSegment = "new-segment"
)

const (
	// existingKey is written when a cluster has started.
	existingKey = load.Prefix + "existing-key"
	// slowFactor is how many times slower the leader's disk is under the load slow-leader.
	slowFactor = 10
	// leaseSeconds is long enough that no lease expires during a run.
	leaseSeconds = 3600
	// paddingBytes is the size of the transactions that advance the WAL. maxPaddings of them are
	// twice as large as a segment.
	paddingBytes = 256 << 10
	maxPaddings  = 512
)

// A DiskLoad is a load that RunDisk can measure.
type DiskLoad struct {
	// Name selects the load in DiskConfig.Loads, and What describes it.
	Name string
	What string

	clients int // the length of diskTurn.conns
	run     func(diskTurn, context.Context) (window, error)
}

func (l DiskLoad) String() string { return l.Name }

// DiskLoads returns all loads in the order in which they run. The load new-segment is last because
// it enlarges the members' heaps.
func DiskLoads() []DiskLoad {
	return []DiskLoad{
		{
			Name: loadClients1, clients: 1, run: diskTurn.puts,
			What: "one client puts 256-byte values at the leader, one at a time",
		},
		{
			Name: loadClients32, clients: 32, run: diskTurn.puts,
			What: "the same with 32 clients",
		},
		{
			Name: loadClients256, clients: 256, run: diskTurn.puts,
			What: "the same with 256 clients",
		},
		{
			Name: loadSlowLeader, clients: 32, run: diskTurn.putsAtSlowLeader,
			What: "clients-32 while the leader's emulated disk is ten times slower",
		},
		{
			Name: "leases", clients: 32, run: diskTurn.revocations,
			What: "32 clients at the leader grant a lease and revoke it",
		},
		{
			Name: "reads", clients: 8, run: diskTurn.reads,
			What: "eight clients at the leader read linearizably",
		},
		{
			Name: loadNewSegment, clients: 32, run: diskTurn.putsInNewSegment,
			What: "clients-32, beginning when the WAL moves to a new segment",
		},
	}
}

// A diskTurn is one measurement of a DiskLoad.
type diskTurn struct {
	*system
	conns    connections // to the leader
	duration time.Duration
}

func (t diskTurn) steady(what string, loop load.Closed) steadyRun {
	return steadyRun{load: loop, what: what, warmUp: warmUpFor(t.duration), duration: t.duration}
}

// repeat returns a load in which each client repeats op until it fails.
func (t diskTurn) repeat(op func(context.Context, *clientv3.Client) error) load.Closed {
	loop := load.Closed{
		Timeout: requestTimeout,
		Drain:   true, // An interrupted operation could leave a lease behind.
		Until:   func(r load.Result) bool { return r.Err != nil },
	}
	for _, cli := range t.conns {
		loop.Clients = append(loop.Clients, func(ctx context.Context) (uint64, error) { return 0, op(ctx, cli) })
	}
	return loop
}

func (t diskTurn) puts(ctx context.Context) (window, error) {
	return t.steady("puts", t.conns.writers(t.ledger)).run(ctx, t.system)
}

func (t diskTurn) putsAtSlowLeader(ctx context.Context) (window, error) {
	disk := t.site.SlowDisks.Disk(t.index(t.leader))
	disk.SetDelay(slowFactor * t.spec.disk.Delay)
	defer disk.SetDelay(t.spec.disk.Delay)

	return t.puts(ctx)
}

// putsInNewSegment measures puts in a WAL segment that has not been filled with zeros yet.
func (t diskTurn) putsInNewSegment(ctx context.Context) (window, error) {
	run := t.steady("puts", t.conns.writers(t.ledger))
	run.warmUp = 0 // It would give the filling a head start.

	if err := t.advanceSegment(ctx); err != nil {
		return window{}, err
	}
	return run.run(ctx, t.system)
}

// advanceSegment writes to the leader's WAL until that moves to a new segment.
func (t diskTurn) advanceSegment(ctx context.Context) error {
	// The comparison fails, so the transaction is written to the WAL but not to the backend.
	never := clientv3.Compare(clientv3.Version(existingKey), "=", 0)
	padding := clientv3.OpPut(existingKey, strings.Repeat(".", paddingBytes))

	first := t.segment()
	for range maxPaddings {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		_, err := t.conns[0].Txn(ctx).If(never).Then(padding).Commit()
		cancel()
		if err != nil {
			return fmt.Errorf("advance the WAL to its next segment: %w", err)
		}

		if t.segment() != first {
			return nil
		}
	}
	return fmt.Errorf("the leader's WAL did not move to a new segment within %d MiB", maxPaddings*paddingBytes>>20)
}

// segment returns the sequence number of the leader's current WAL segment, or 0 if it has none.
func (s *system) segment() (sequence int) {
	names, _ := filepath.Glob(filepath.Join(s.leader.DataDir(), "member", "wal", "*.wal"))
	if len(names) > 0 {
		_, _ = fmt.Sscanf(filepath.Base(slices.Max(names)), "%x-", &sequence)
	}
	return sequence
}

// revocations measures pairs of a grant and a revocation, and then checks that no lease is left.
func (t diskTurn) revocations(ctx context.Context) (window, error) {
	w, err := t.steady("revocations", t.repeat(grantAndRevoke)).run(ctx, t.system)
	if err != nil {
		return w, err
	}
	return w, t.verifyNoLeases(ctx)
}

func grantAndRevoke(ctx context.Context, cli *clientv3.Client) error {
	lease, err := cli.Grant(ctx, leaseSeconds)
	if err != nil {
		return err
	}
	_, err = cli.Revoke(ctx, lease.ID)
	return err
}

func (s *system) verifyNoLeases(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	for _, m := range s.cluster.Members() {
		cli := s.client(m)
		readErr := readExisting(ctx, cli) // the member has applied all revocations when this returns
		left, err := cli.Leases(ctx)
		if err := errors.Join(readErr, err); err != nil {
			return fmt.Errorf("list the leases of %s: %w", m.Name, err)
		}
		if n := len(left.Leases); n > 0 {
			return fmt.Errorf("%s still has %d leases, although all were revoked", m.Name, n)
		}
	}
	return nil
}

func (t diskTurn) reads(ctx context.Context) (window, error) {
	return t.steady("reads", t.repeat(readExisting)).run(ctx, t.system)
}

// readExisting reads existingKey linearizably, and returns an error if the key is missing.
func readExisting(ctx context.Context, cli *clientv3.Client) error {
	resp, err := cli.Get(ctx, existingKey)
	if err != nil {
		return err
	}
	if len(resp.Kvs) == 0 {
		return fmt.Errorf("the acknowledged write of %s is missing", existingKey)
	}
	return nil
}
