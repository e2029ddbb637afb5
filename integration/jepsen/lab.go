package jepsen

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/netns"
)

const (
	// retryInterval is the pause between two attempts of retry.
	retryInterval = 20 * time.Millisecond
	// logFile is the name of a member's log, in a directory that is named after the member.
	logFile = "etcd.log"
)

// A lab is a cluster whose hosts each have a network namespace and a disk. It is owned by the
// goroutine that injects faults. Client goroutines may call only the client method.
type lab struct {
	test         *Test
	dir          string // the test's directory in the store
	network      network
	emulated     *netns.Emulated // the network, if its links are emulated
	cluster      *cluster.Cluster
	faultCount   int               // number of faults injected so far
	expectedDown []*cluster.Member // members that the current fault has stopped on purpose
	roaming      *clientv3.Client  // knows all members; nil unless the flags need it

	mu    sync.Mutex // guards the member and client fields of the hosts against reads by client goroutines
	hosts []*host
}

// A network connects the hosts.
type network interface {
	nemesis.Cutter
	Placement(host int, dir string) (cluster.Placement, error)
	Close() error
}

// A host runs one member at a time. Its fields are nil while it has no member.
type host struct {
	disk   *disk
	member *cluster.Member
	client *clientv3.Client
}

// A disk holds the data directory of a member. It can run out of space, and its syncs can be delayed.
type disk struct {
	*fault.MemoryDisk
	fault.SyncGate
}

// open starts the cluster in the directory tmp. The caller must call close even if open fails.
func (l *lab) open(ctx context.Context, tmp string) (err error) {
	if err := l.openNetwork(ctx); err != nil {
		return err
	}
	for range l.test.Members {
		l.hosts = append(l.hosts, new(host))
	}
	var auth []string
	if l.test.Availability {
		if auth, err = authFlags(tmp); err != nil {
			return err
		}
	}

	chosen := l.test.ChosenFlags()
	args := slices.Concat(auth, l.test.effectiveFlags().For(Stock).Args())
	cfg := cluster.Config{
		Binary:     l.test.Binaries[l.test.Transport].Path,
		Dir:        tmp,
		Size:       l.test.Members,
		Placement:  l.place,
		PeerTLS:    l.test.setupFlags().NeedPeerTLS(),
		Args:       args,
		BinaryArgs: map[string][]string{l.test.Binaries[DV].Path: chosen.OnlyDV().Args()},
	}
	if l.test.has(runsFirst) {
		// The initial processes retain as much of their raft logs as etcd does by default.
		cfg.Args = slices.Concat(auth, chosen.For(Stock).Args())
	}

	if l.cluster, err = cluster.New(ctx, cfg); err != nil {
		return err
	}
	if err := l.cluster.AwaitChosenFabric(ctx); err != nil {
		return err
	}
	if l.cluster.SetArgs(args); l.test.Availability {
		if err := l.enableAuth(ctx); err != nil {
			return err
		}
	}
	if l.test.setupFlags().NeedRoaming() {
		if l.roaming, err = l.cluster.Client(); err != nil {
			return err
		}
	}
	for i, m := range l.cluster.Members() {
		err = errors.Join(err, l.connect(i, m))
	}
	return err
}

// openNetwork emulates links only if it must, because this process then forwards every packet.
func (l *lab) openNetwork(ctx context.Context) (err error) {
	if l.test.needs(nemesis.EmulatedLinks) {
		if l.emulated, err = netns.NewEmulated(ctx, l.test.Members); err != nil {
			return err
		}
		l.network = l.emulated
		l.shapeLinks(0)
		return nil
	}

	bridged, err := netns.New(ctx, l.test.Members)
	if err != nil {
		return err
	}
	l.network = bridged
	return nil
}

// place assigns a new member to the first free host, and redirects the member's log to the store.
func (l *lab) place(_ int, dir string) (cluster.Placement, error) {
	i := slices.IndexFunc(l.hosts, func(h *host) bool { return h.disk == nil })
	if i < 0 {
		return cluster.Placement{}, errors.New("cannot add a member: every host already runs one")
	}
	memory, err := fault.NewMemoryDisk(filepath.Join(dir, "data"))
	if err != nil {
		return cluster.Placement{}, err
	}
	d := &disk{MemoryDisk: memory}
	l.hosts[i].disk = d
	p, err := l.network.Placement(i, dir)
	p.Command = append(p.Command, l.test.priorityCommand(i)...)
	if l.test.needs(nemesis.SyncGates) {
		p.Prepare = d.Intercept
	}
	logs := filepath.Join(l.dir, filepath.Base(dir))
	return p, errors.Join(err, os.MkdirAll(logs, 0o755), os.Symlink(filepath.Join(logs, logFile), filepath.Join(dir, "log")))
}

// connect points the clients of host i at the member m. If m is nil, it disconnects them.
func (l *lab) connect(i int, m *cluster.Member) (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.hosts[i]
	if h.client != nil {
		h.client.Close()
	}
	if h.member, h.client = m, nil; m != nil {
		h.client, err = m.Client()
	}
	return err
}

func (l *lab) client(i int) workload.Client {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.hosts[i]; h.member != nil {
		return workload.Client{Client: h.client, Member: h.member.Name}
	}
	return workload.Client{}
}

// clients returns the client of each host.
func (l *lab) clients() (all []workload.Client) {
	for i := range l.hosts {
		all = append(all, l.client(i))
	}
	return all
}

// Remove implements [nemesis.Membership].
func (l *lab) Remove(ctx context.Context, i int) error {
	h := l.hosts[i]
	if err := l.cluster.Leave(ctx, h.member); err != nil {
		return err
	}
	err := errors.Join(l.connect(i, nil), h.disk.Close())
	h.disk = nil
	return err
}

// Add implements [nemesis.Membership].
func (l *lab) Add(ctx context.Context, i int) (*cluster.Member, error) {
	m, err := l.cluster.Add(ctx)
	if l.roaming != nil {
		l.roaming.SetEndpoints(l.cluster.Endpoints()...)
	}
	return m, errors.Join(err, l.connect(i, m))
}

// replace removes the member of a host from the cluster, and adds a new member on that host.
func (l *lab) replace(ctx context.Context, i int) error {
	if err := l.Remove(ctx, i); err != nil {
		return err
	}
	_, err := l.Add(ctx, i)
	return err
}

// leader waits until there is a leader in the highest term of any member. It returns the leader's
// host and that term.
func (l *lab) leader(ctx context.Context) (leaderHost int, term uint64, err error) {
	err = retry(ctx, recoverTimeout, func(ctx context.Context) error {
		leaderHost, term = -1, 0
		for i, h := range l.hosts {
			s, err := h.client.Status(ctx, h.member.ClientURL)
			if err != nil {
				return fmt.Errorf("get the status of %s: %w", h.member.Name, err)
			}
			if s.RaftTerm > term {
				leaderHost, term = -1, s.RaftTerm
			}
			if s.RaftTerm == term && s.Leader == s.Header.MemberId {
				leaderHost = i
			}
		}
		if leaderHost < 0 {
			return errors.New("the cluster has no leader")
		}
		return nil
	})
	return leaderHost, term, err
}

func (l *lab) close() (err error) {
	for i, h := range l.hosts {
		if h.member != nil {
			h.member.Kill()
		}
		if err = errors.Join(err, l.connect(i, nil)); h.disk != nil {
			err = errors.Join(err, h.disk.Close())
		}
	}
	if l.roaming != nil {
		l.roaming.Close()
	}
	if l.cluster != nil {
		l.cluster.Close()
	}
	if l.network != nil {
		err = errors.Join(err, l.network.Close())
	}
	return err
}

// retry calls try until it succeeds. If the timeout expires or ctx is done, it returns the last
// error. Each attempt is limited to workload.Timeout.
func retry(ctx context.Context, timeout time.Duration, try func(context.Context) error) error {
	for begin := time.Now(); ; {
		once, cancel := context.WithTimeout(ctx, workload.Timeout)
		err := try(once)
		cancel()
		if err == nil {
			return nil
		}
		if time.Since(begin) > timeout || !load.Sleep(ctx, retryInterval) {
			return fmt.Errorf("still failing after %v: %w", time.Since(begin).Round(time.Second), err)
		}
	}
}
