package pairs

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
)

const (
	// stopTimeout is how long a member may take to shut down before it is killed.
	stopTimeout = drainTime + time.Second
	// queryTimeout bounds the search for the leader, and the download of the metrics.
	queryTimeout = 10 * time.Second
)

// A lab is the site of one run. Only the method client may be called concurrently.
type lab struct {
	*site.Site
	dir   string // the run's directory in the store
	scene *nemesis.Scene

	mu      sync.Mutex
	removed []int // hosts
}

// open starts the cluster in the directory tmp.
func (l *lab) open(ctx context.Context, spec *runSpec, tmp string) (err error) {
	l.Site, err = site.Open(ctx, site.Config{
		Cluster: cluster.Config{
			Dir:         tmp,
			Size:        spec.Members,
			StopTimeout: stopTimeout,
			PeerTLS:     spec.PeerTLS,
			Args:        spec.Flags.For(jepsen.Stock).Args(),
			// The loads are sized to keep a member with two CPUs busy.
			Env: map[string]string{"GOMAXPROCS": "2"},
		},
		Server: site.Server{Path: spec.Binary, Stock: spec.Binary == spec.Stock, Args: spec.Flags.OnlyDV().Args()},
		Other:  site.Server{Path: spec.Stock, Stock: true},
		Needs:  nemesis.Needs(slices.Concat(spec.steps())) | site.Links | site.MemoryDisks,
		Log:    func(member string) string { return filepath.Join(l.dir, member+".log") },
	})
	if err != nil {
		return err
	}
	l.scene = nemesis.NewScene(l.Site)
	return l.AwaitChosenFabric(ctx)
}

// order returns the hosts for a fault that begins now. The followers are sorted by ID, so a
// condition afflicts the follower that etcd-dv would nominate first.
func (l *lab) order(ctx context.Context) ([]int, error) {
	leader, _, err := l.leader(ctx)
	if err != nil {
		return nil, err
	}

	order := []int{leader.Index}
	byID := func(a, b *site.Host) int { return cmp.Compare(a.ID(), b.ID()) }
	for _, h := range slices.SortedFunc(slices.Values(l.Hosts), byID) {
		if h != leader {
			order = append(order, h.Index)
		}
	}
	return order, nil
}

// leader returns the host and the term of the leader.
func (l *lab) leader(ctx context.Context) (*site.Host, uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	return site.Elected(ctx, l.remaining())
}

// forget excludes members that have left the cluster from the workloads and the checks.
func (l *lab) forget(removed []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removed = append(l.removed, removed...)
}

// remaining returns the hosts whose members have not been removed.
func (l *lab) remaining() []*site.Host {
	l.mu.Lock()
	defer l.mu.Unlock()
	isRemoved := func(h *site.Host) bool { return h.Member() == nil || slices.Contains(l.removed, h.Index) }
	return slices.DeleteFunc(slices.Clone(l.Hosts), isRemoved)
}

// client spreads the workloads over the remaining members.
func (l *lab) client(i int) workload.Client {
	hosts := l.remaining()
	return jepsen.ClientOf(hosts[i%len(hosts)])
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
