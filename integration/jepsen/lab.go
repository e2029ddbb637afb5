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

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/fault"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/netns"
)

const (
	// retryInterval paces a question that is asked until the answer is good.
	retryInterval = 20 * time.Millisecond
	// logFile is a member's, in a folder with its name.
	logFile = "etcd.log"
)

// frequentSnapshotFlags: a member that was away for a second needs one.
var frequentSnapshotFlags = []string{"--snapshot-count=100", "--snapshot-catchup-entries=100"}

// lab is a cluster on hosts with a network namespace and a disk each. The nemesis owns it; clients only call client.
type lab struct {
	test         *Test
	dir          string // of the test
	network      *netns.Network
	cluster      *cluster.Cluster
	faultCount   int               // faults so far
	expectedDown []*cluster.Member // by the present one, on purpose

	mu    sync.Mutex // guards the members and clients of hosts against clients
	hosts []*host
}

// host runs one member at a time. Without one its fields are nil.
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

// open starts the cluster in a temporary folder. The lab is closed also if that fails.
func (l *lab) open(ctx context.Context, tmp string) (err error) {
	if l.network, err = netns.New(ctx, l.test.Members); err != nil {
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
	args := slices.Concat(auth, frequentSnapshotFlags)
	cfg := cluster.Config{Binary: l.test.Binaries[l.test.Transport].Path, Dir: tmp, Size: l.test.Members, Place: l.place, Args: args}
	if l.test.has(runsFirst) {
		cfg.Args = auth // the first processes keep their logs as long as etcd does by default
	}
	if l.cluster, err = cluster.New(ctx, cfg); err != nil {
		return err
	}
	if l.cluster.SetArgs(args); l.test.Availability {
		if err := l.enableAuth(ctx); err != nil {
			return err
		}
	}
	for i, m := range l.cluster.Members() {
		err = errors.Join(err, l.connect(i, m))
	}
	return err
}

// place puts a new member on the first host that is free. Its log goes to the store.
func (l *lab) place(_ int, dir string) (cluster.Place, error) {
	i := slices.IndexFunc(l.hosts, func(h *host) bool { return h.disk == nil })
	if i < 0 {
		return cluster.Place{}, errors.New("no host is free")
	}
	memory, err := fault.NewMemoryDisk(filepath.Join(dir, "data"))
	if err != nil {
		return cluster.Place{}, err
	}
	d := &disk{MemoryDisk: memory}
	l.hosts[i].disk = d
	p, err := l.network.Place(i, dir)
	if l.test.has(needsSeccomp) {
		p.Prepare = d.Intercept
	}
	logs := filepath.Join(l.dir, filepath.Base(dir))
	return p, errors.Join(err, os.MkdirAll(logs, 0o755), os.Symlink(filepath.Join(logs, logFile), filepath.Join(dir, "log")))
}

// connect lets the clients of a host ask m, which may be nil.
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

func (l *lab) members(hosts []int) (members []*cluster.Member) {
	for _, i := range hosts {
		members = append(members, l.hosts[i].member)
	}
	return members
}

func (l *lab) remove(ctx context.Context, i int) error {
	h := l.hosts[i]
	if err := l.cluster.Leave(ctx, h.member); err != nil {
		return err
	}
	err := errors.Join(l.connect(i, nil), h.disk.Close())
	h.disk = nil
	return err
}

func (l *lab) add(ctx context.Context, i int) error {
	m, err := l.cluster.Add(ctx)
	return errors.Join(err, l.connect(i, m))
}

// replace removes the member of a host from the cluster, and adds a new member on that host.
func (l *lab) replace(ctx context.Context, i int) error {
	if err := l.remove(ctx, i); err != nil {
		return err
	}
	return l.add(ctx, i)
}

// leader waits until a member leads in the highest term that any member has, and returns its host and that term.
func (l *lab) leader(ctx context.Context) (leaderHost int, term uint64, err error) {
	err = retry(ctx, recoverTimeout, func(ctx context.Context) error {
		leaderHost, term = -1, 0
		for i, h := range l.hosts {
			s, err := h.client.Status(ctx, h.member.ClientURL)
			if err != nil {
				return fmt.Errorf("status of %s: %w", h.member.Name, err)
			}
			if s.RaftTerm > term {
				leaderHost, term = -1, s.RaftTerm
			}
			if s.RaftTerm == term && s.Leader == s.Header.MemberId {
				leaderHost = i
			}
		}
		if leaderHost < 0 {
			return errors.New("no member leads")
		}
		return nil
	})
	return leaderHost, term, err
}

// order returns the hosts as a fault takes them: that of the leader, then those of the followers.
func (l *lab) order(leaderHost int, f *Fault) []int {
	order := []int{leaderHost}
	for _, place := range f.Followers {
		order = append(order, (leaderHost+1+place)%len(l.hosts))
	}
	return order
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
	if l.cluster != nil {
		l.cluster.Close()
	}
	if l.network != nil {
		err = errors.Join(err, l.network.Close())
	}
	return err
}

// retry calls try until it succeeds, and returns its last error when the time is up. A try gets as long as a client's request.
func retry(ctx context.Context, timeout time.Duration, try func(context.Context) error) error {
	for begin := time.Now(); ; {
		once, cancel := context.WithTimeout(ctx, workload.Timeout)
		err := try(once)
		cancel()
		if err == nil {
			return nil
		}
		if time.Since(begin) > timeout || !sleep(ctx.Done(), retryInterval) {
			return fmt.Errorf("after %v: %w", time.Since(begin).Round(time.Second), err)
		}
	}
}

// sleep reports whether d has passed before stop was closed.
func sleep(stop <-chan struct{}, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-stop:
		return false
	}
}
