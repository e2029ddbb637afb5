package existing

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/base/printable"
)

const (
	// stableTimeout bounds the wait for a stable cluster, which is polled every stableInterval.
	stableTimeout  = 90 * time.Second
	stableInterval = 100 * time.Millisecond
)

// A Leadership is a term, and the index of its leader in Cluster.Members. The index can be -1 only if the
// endpoints do not cover all voters.
type Leadership struct {
	Leader int
	Term   uint64
}

// AwaitStable waits until all members have served linearizable reads under the same leader for the duration d.
// It gives up after 90 seconds.
func (c *Cluster) AwaitStable(ctx context.Context, d time.Duration) (Leadership, error) {
	deadline := time.Now().Add(stableTimeout)
	var last Leadership
	var since time.Time

	for ctx.Err() == nil {
		now, err := c.leadership(ctx)
		if now != last {
			last = now
			since = time.Now()
		}
		if err == nil && time.Since(since) >= d {
			return now, nil
		}

		if time.Now().After(deadline) {
			if err == nil {
				err = errors.New("the leader keeps changing")
			}
			return Leadership{}, fmt.Errorf("the cluster is not stable after %v: %w: check the members' logs",
				stableTimeout, err)
		}
		task.Sleep(ctx, stableInterval)
	}
	return Leadership{}, context.Cause(ctx)
}

// leadership fails unless all members serve reads in the same term.
func (c *Cluster) leadership(ctx context.Context) (Leadership, error) {
	var agreed Leadership
	for i, m := range c.Members {
		if err := m.read(ctx); err != nil {
			return Leadership{}, fmt.Errorf("read through %s: %w", m.Name, err)
		}
		st, err := m.status(ctx)
		if err != nil {
			return Leadership{}, fmt.Errorf("get the status of %s: %w", m.Name, err)
		}

		leader := slices.IndexFunc(c.Members, func(other *Member) bool { return other.id == st.Leader })
		seen := Leadership{Leader: leader, Term: st.RaftTerm}
		disagrees := i > 0 && seen != agreed
		if st.Leader == 0 || disagrees {
			return Leadership{}, errors.New("the members do not agree on a leader")
		}
		if leader < 0 && len(c.Members) == c.Voters {
			return Leadership{}, errors.New("the leader is a new member, which has no endpoint")
		}
		agreed = seen
	}
	return agreed, nil
}

// read performs a read, which is linearizable by default.
func (m *Member) read(ctx context.Context, options ...clientv3.OpOption) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	// With a new key each time, no proxy can answer from its cache.
	_, err := m.Client.Get(ctx, "absent/"+rand.Text(), options...)
	return err
}

// Kind returns DV or Stock if all members are of that kind, and otherwise Mixed.
func (c *Cluster) Kind() string {
	kind := c.Members[0].Kind
	if slices.ContainsFunc(c.Members, func(m *Member) bool { return m.Kind != kind }) {
		return Mixed
	}
	return kind
}

// Routes returns the sorted names of the routes that carry the members' messages, such as udp or rafthttp.
func (c *Cluster) Routes(ctx context.Context) ([]string, error) {
	routes := map[string]bool{}
	for _, m := range c.Members {
		if m.Kind == Stock {
			routes["rafthttp"] = true
			continue
		}

		states, _, err := c.admin.AdminStatus(ctx, m.Endpoint)
		if err != nil {
			return nil, fmt.Errorf("get the routes of %s: %w", m.Name, err)
		}
		for _, peer := range states[0].Peers {
			routes[printable.Line(peer.Route)] = true
		}
	}
	return slices.Sorted(maps.Keys(routes)), nil
}

// CPUSeconds returns the CPU time that the members' processes have used, with a resolution of 10 ms for each.
// It fails if an endpoint does not serve metrics, as with --listen-client-http-urls.
func (c *Cluster) CPUSeconds(ctx context.Context) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	sum := 0.0
	for _, m := range c.Members {
		page, err := c.admin.Get(ctx, m.Endpoint, "/metrics")
		if err != nil {
			return 0, fmt.Errorf("get the metrics of %s: %w", m.Name, err)
		}
		parser := expfmt.NewTextParser(model.UTF8Validation)
		families, err := parser.TextToMetricFamilies(bytes.NewReader(page))
		if err != nil {
			return 0, fmt.Errorf("parse the metrics of %s: %w", m.Name, err)
		}

		cpu := families["process_cpu_seconds_total"].GetMetric()
		if len(cpu) == 0 {
			return 0, fmt.Errorf("%s exports no metrics of its process", m.Name)
		}
		sum += cpu[0].GetCounter().GetValue()
	}
	return sum, nil
}
