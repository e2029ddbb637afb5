package pairs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/netns"
)

const (
	// stopTimeout is how long a member may take to shut down before it is killed.
	stopTimeout = drainTime + time.Second
	// queryTimeout bounds the search for the leader, and the download of the metrics.
	queryTimeout = 10 * time.Second
	// queryInterval is the pause before a member is asked for its leader again.
	queryInterval = 50 * time.Millisecond
)

// A lab is the cluster of one run, with the equipment that the cell needs. Only the method client may
// be called concurrently.
type lab struct {
	dir     string // the run's directory in the store
	needs   nemesis.Equipment
	scene   nemesis.Scene // without Hosts
	closers []io.Closer   // the equipment

	// These slices are indexed by nemesis.Host.Index.
	hosts   []nemesis.Host
	clients []workload.Client

	mu      sync.Mutex
	removed []*cluster.Member
}

// open starts the cluster in the directory tmp. The caller must call close even if open fails.
func (l *lab) open(ctx context.Context, spec *runSpec, tmp string) (err error) {
	l.needs = spec.needs()
	if err := l.openNetwork(ctx, spec.Members); err != nil {
		return err
	}

	// A stock voter stays one when the condition is healed, because a restart would be another event.
	l.scene.Other = nemesis.Server{Path: spec.Stock, Stock: true}
	l.scene.Own = l.scene.Other

	// The loads are sized to keep a member with two CPUs busy.
	env := map[string]string{"GOMAXPROCS": "2"}

	l.scene.Cluster, err = cluster.New(ctx, cluster.Config{
		Binary:      spec.Binary,
		Dir:         tmp,
		Size:        spec.Members,
		Placement:   l.place,
		StopTimeout: stopTimeout,
		Env:         env,
		PeerTLS:     spec.PeerTLS,
		Args:        spec.Flags.For(jepsen.Stock).Args(),
		BinaryArgs:  map[string][]string{spec.Binary: spec.Flags.OnlyDV().Args()},
	})
	if err != nil {
		return err
	}
	if err := l.scene.Cluster.AwaitChosenFabric(ctx); err != nil {
		return err
	}

	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for i, m := range l.scene.Cluster.Members() {
		l.hosts[i].Member = m
		client, err := m.Client()
		if err != nil {
			return err
		}
		l.clients = append(l.clients, workload.Client{Client: client, Member: m.Name})

		list, err := client.MemberList(ctx)
		if err != nil {
			return fmt.Errorf("get the ID of %s: %w", m.Name, err)
		}
		l.hosts[i].ID = list.Header.MemberId
	}
	return nil
}

// openNetwork emulates links only if it must, because this process then forwards every packet.
func (l *lab) openNetwork(ctx context.Context, members int) error {
	if l.needs.Has(nemesis.EmulatedLinks) {
		emulated, err := netns.NewEmulated(ctx, members)
		if err != nil {
			return err
		}
		l.scene.Emulated = emulated
		l.scene.Links = emulated
		l.scene.Namespaces = &emulated.Hosts
		l.closers = append(l.closers, emulated)
		return nil
	}

	bridged, err := netns.New(ctx, members)
	if err != nil {
		return err
	}
	l.scene.Links = bridged
	l.scene.Namespaces = &bridged.Hosts
	l.closers = append(l.closers, bridged)
	return nil
}

// place equips the host of member i, and redirects the member's log to the store.
func (l *lab) place(i int, dir string) (cluster.Placement, error) {
	p, err := l.scene.Namespaces.Placement(i, dir)
	if err != nil {
		return p, err
	}

	h := nemesis.Host{Index: i}
	h.MemoryDisk, err = fault.NewMemoryDisk(filepath.Join(dir, "data"))
	if err != nil {
		return p, err
	}
	l.closers = append(l.closers, h.MemoryDisk)

	if l.needs.Has(nemesis.SyncGates) {
		h.Syncs = new(fault.SyncGate)
		p.Prepare = h.Syncs.Intercept
	}
	if l.needs.Has(nemesis.CPUGroups) {
		h.CPU, err = fault.NewCPUGroup()
		if err != nil {
			return p, err
		}
		l.closers = append(l.closers, h.CPU)
		p.Command = slices.Concat(h.CPU.Command(), p.Command)
	}

	l.hosts = append(l.hosts, h)
	return p, os.Symlink(filepath.Join(l.dir, filepath.Base(dir)+".log"), filepath.Join(dir, "log"))
}

// currentScene returns the scene for a fault that begins now. The followers are sorted by ID, so a
// condition afflicts the follower that etcd-dv would nominate first.
func (l *lab) currentScene(ctx context.Context) (*nemesis.Scene, error) {
	leader, _, err := l.leader(ctx)
	if err != nil {
		return nil, err
	}

	followers := slices.Concat(l.hosts[:leader], l.hosts[leader+1:])
	slices.SortFunc(followers, func(a, b nemesis.Host) int { return cmp.Compare(a.ID, b.ID) })

	scene := l.scene
	scene.Hosts = slices.Insert(followers, 0, l.hosts[leader])
	return &scene, nil
}

// leader returns the host and the term of the leader that a majority reports. The leader itself need
// not respond.
func (l *lab) leader(ctx context.Context) (host int, term uint64, err error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	clients := l.remaining()
	statuses := make(chan *clientv3.StatusResponse)
	for _, c := range clients {
		asking.Go(func() { pollStatus(ctx, c, statuses) })
	}

	leaders := map[uint64]uint64{} // by the ID of the reporting member
	for {
		select {
		case <-ctx.Done():
			return 0, 0, fmt.Errorf("no majority has reported a leader: %w", ctx.Err())
		case status := <-statuses:
			leaders[status.Header.MemberId] = status.Leader
			agreeing := 0
			for _, id := range leaders {
				if id == status.Leader {
					agreeing++
				}
			}
			if status.Leader != 0 && agreeing > len(clients)/2 {
				leads := func(h nemesis.Host) bool { return h.ID == status.Leader }
				return slices.IndexFunc(l.hosts, leads), status.RaftTerm, nil
			}
		}
	}
}

func pollStatus(ctx context.Context, c workload.Client, statuses chan<- *clientv3.StatusResponse) {
	for ctx.Err() == nil {
		if status, err := c.Status(ctx, c.Endpoints()[0]); err == nil {
			select {
			case statuses <- status:
			case <-ctx.Done():
			}
		}
		load.Sleep(ctx, queryInterval)
	}
}

// forget excludes members that have left the cluster from the workloads and the checks.
func (l *lab) forget(removed []*cluster.Member) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removed = append(l.removed, removed...)
}

func (l *lab) isRemoved(m *cluster.Member) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Contains(l.removed, m)
}

// remaining returns a client of each member that has not been removed.
func (l *lab) remaining() (clients []workload.Client) {
	for i, h := range l.hosts {
		if !l.isRemoved(h.Member) {
			clients = append(clients, l.clients[i])
		}
	}
	return clients
}

// client spreads the workloads over the remaining members.
func (l *lab) client(i int) workload.Client {
	clients := l.remaining()
	return clients[i%len(clients)]
}

// saveMetrics writes the metrics of a member to the store.
func (l *lab) saveMetrics(ctx context.Context, m *cluster.Member) error {
	client, err := m.HTTPClient()
	if err != nil {
		return err
	}
	defer client.CloseIdleConnections()
	client.Timeout = queryTimeout

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.WebURL()+"/metrics", nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(l.dir, m.Name+".metrics"), text, 0o644)
}

func (l *lab) close() (err error) {
	for _, c := range l.clients {
		c.Close()
	}
	if l.scene.Cluster != nil {
		l.scene.Cluster.Close()
	}
	for _, c := range slices.Backward(l.closers) {
		err = errors.Join(err, c.Close())
	}
	return err
}
