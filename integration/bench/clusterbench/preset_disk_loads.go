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

	"github.com/raftdv/dv/integration/rig/measure"
)

// Names of the loads that other code refers to.
const (
	loadClients1   = "clients-1"
	loadClients32  = "clients-32"
	loadClients256 = "clients-256"
	loadKubernetes = "kubernetes"
	loadSlowLeader = "slow-leader"
	loadNewSegment = "new-segment"
)

const (
	// putBytes and objectBytes are the sizes of the values of puts and of transactions.
	putBytes    = 256
	objectBytes = 2000
	// slowFactor is how many times slower the leader's disk is under the load slow-leader.
	slowFactor = 10
	// leaseSeconds is long enough that no lease expires during a run.
	leaseSeconds = 3600
	// paddingBytes is the size of the transactions that advance the WAL. maxPaddings of them are
	// twice as large as a segment.
	paddingBytes = 256 << 10
	maxPaddings  = 512
)

// transactions is the open loop of the load kubernetes. Each slot updates its own key.
var transactions = measure.OpenLoop{Rate: 500, Slots: 256}

// A DiskLoad is a load that RunDisk can measure.
type DiskLoad struct {
	// Name selects the load in DiskConfig.Loads, and What describes it.
	Name, What string
	// clients is the number of clients of the leader that run receives.
	clients int
	run     func(s *diskSystem, ctx context.Context, conns connections, d time.Duration) (timing, error)
}

func (l DiskLoad) String() string { return l.Name }

// DiskLoads returns all loads in the order in which they run. The load new-segment is last because
// it enlarges the members' heaps.
func DiskLoads() []DiskLoad {
	return []DiskLoad{
		{loadClients1, "one client puts 256-byte values at the leader, one at a time", 1, (*diskSystem).puts},
		{loadClients32, "the same with 32 clients", 32, (*diskSystem).puts},
		{loadClients256, "the same with 256 clients", 256, (*diskSystem).puts},
		{loadKubernetes, "500 transactions per second of 2 kB through all members, in an open loop", 0, (*diskSystem).updates},
		{loadSlowLeader, "clients-32 while the leader's emulated disk is ten times slower", 32, (*diskSystem).putsAtSlowLeader},
		{"leases", "32 clients at the leader grant a lease and revoke it", 32, (*diskSystem).revocations},
		{"reads", "eight clients at the leader read linearizably", 8, (*diskSystem).reads},
		{loadNewSegment, "clients-32, beginning when the WAL moves to a new segment", 32, (*diskSystem).putsInNewSegment},
	}
}

func (s *diskSystem) puts(ctx context.Context, conns connections, d time.Duration) (timing, error) {
	return s.timePuts(ctx, conns, warmUpFor(d), d)
}

func (s *diskSystem) putsAtSlowLeader(ctx context.Context, conns connections, d time.Duration) (timing, error) {
	leader, _ := s.memberIndexes()
	disk := s.disks.Disk(leader)
	disk.SetDelay(slowFactor * s.delay)
	defer disk.SetDelay(s.delay)
	return s.puts(ctx, conns, d)
}

// putsInNewSegment measures puts in a WAL segment that has not been filled with zeros yet. It has no
// warm-up, which would give the filling a head start.
func (s *diskSystem) putsInNewSegment(ctx context.Context, conns connections, d time.Duration) (timing, error) {
	// The comparison fails, so the transaction is written to the WAL but not to the backend.
	never, padding := clientv3.Compare(clientv3.Version(s.key), "=", 0), clientv3.OpPut(s.key, strings.Repeat(".", paddingBytes))
	first := s.segment()
	for i := 0; s.segment() == first; i++ {
		if i == maxPaddings {
			return timing{}, fmt.Errorf("the leader's WAL did not move to a new segment within %d MiB", maxPaddings*paddingBytes>>20)
		}
		ctx, cancel := context.WithTimeout(ctx, quietTimeout)
		_, err := conns[0].Txn(ctx).If(never).Then(padding).Commit()
		if cancel(); err != nil {
			return timing{}, fmt.Errorf("advance the WAL to its next segment: %w", err)
		}
	}
	return s.timePuts(ctx, conns, 0, d)
}

// segment returns the sequence number of the leader's current WAL segment, or 0 if it has none.
func (s *diskSystem) segment() (sequence int) {
	names, _ := filepath.Glob(filepath.Join(s.view.leader.DataDir(), "member", "wal", "*.wal"))
	if len(names) > 0 {
		_, _ = fmt.Sscanf(filepath.Base(slices.Max(names)), "%x-", &sequence)
	}
	return sequence
}

// updates measures transactions like those of Kubernetes, which has one client for each member.
func (s *diskSystem) updates(ctx context.Context, _ connections, d time.Duration) (timing, error) {
	s.ledger.ValueSize = objectBytes
	defer func() { s.ledger.ValueSize = putBytes }()
	objects := make([]struct {
		key      string
		number   uint64
		revision int64
	}, transactions.Slots)
	for i := range objects {
		objects[i].key = newKey()
	}
	kvs := s.kvs(s.cluster.Members())
	update := func(ctx context.Context, i, slot int) (err error) {
		ctx, cancel := context.WithTimeout(ctx, quietTimeout)
		defer cancel()
		o := &objects[slot]
		o.number++
		o.revision, err = s.ledger.Update(ctx, kvs[i%len(kvs)], o.key, o.number, o.revision)
		return err
	}
	if _, err := transactions.Run(ctx, warmUpFor(d), update); err != nil {
		return timing{}, err
	}
	return s.timed(func() (measure.Values, error) { return transactions.Run(ctx, d, update) })
}

// revocations measures pairs of a grant and a revocation, and then checks that no lease is left.
func (s *diskSystem) revocations(ctx context.Context, conns connections, d time.Duration) (timing, error) {
	t, err := s.timeClosedLoop(ctx, "revocations", warmUpFor(d), d, func(acked func(ack)) *writers {
		return startLoop(ctx, conns, func(ctx context.Context, cli *clientv3.Client) error {
			lease, err := cli.Grant(ctx, leaseSeconds)
			if err == nil {
				_, err = cli.Revoke(ctx, lease.ID)
			}
			return err
		}, acked)
	})
	if err != nil {
		return t, err
	}
	return t, s.verifyNoLeases(ctx)
}

func (s *diskSystem) verifyNoLeases(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	for m, cli := range s.clients {
		readErr := s.read(ctx, cli) // the member has applied all revocations when this returns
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

func (s *diskSystem) reads(ctx context.Context, conns connections, d time.Duration) (timing, error) {
	return s.timeClosedLoop(ctx, "reads", warmUpFor(d), d, func(acked func(ack)) *writers { return startLoop(ctx, conns, s.read, acked) })
}

// read reads s.key linearizably, and returns an error if the key is missing.
func (s *diskSystem) read(ctx context.Context, cli *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, quietTimeout)
	defer cancel()
	resp, err := cli.Get(ctx, s.key)
	if err == nil && len(resp.Kvs) == 0 {
		err = fmt.Errorf("the acknowledged write of %s is missing", s.key)
	}
	return err
}
