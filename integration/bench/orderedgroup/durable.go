package orderedgroup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/raftdv/dv/integration/rig/example"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/slowdisk"
	"github.com/raftdv/dv/raftdv/status"
)

// Each of durableClients clients writes values of durableValueSize bytes to a key of its own, one at a time.
const (
	durableClients   = 32
	durableValueSize = 256
)

var durableMetrics = []measure.Metric{
	{Name: "writes_per_s", Title: "Acknowledged writes a second, with the clients at one member (raft's leader)"},
	{Name: "p50_ms"},
	{Name: "p99_ms"},
	{Name: "spread_writes_per_s", Title: "Acknowledged writes a second, with the clients spread over the members"},
}

func (c *Config) durable(ctx context.Context) (measure.Result, error) {
	model, err := slowdisk.ParseModel(c.Disk)
	if err != nil {
		return measure.Result{}, err
	}

	name := fmt.Sprintf("%d clients, disk %v (emulated)", durableClients, model)
	return c.compare(name, "durable table", "kv on raft", durableMetrics, func(ours bool) (measure.Numbers, error) {
		kind := example.KV()
		if ours {
			kind = example.DurableTable()
		}
		return c.durableOnce(ctx, kind, model)
	})
}

// durableOnce measures a new group of an example.
func (c *Config) durableOnce(ctx context.Context, kind example.Kind, disk slowdisk.Model) (n measure.Numbers, err error) {
	ctx, cancel := context.WithTimeout(ctx, lifetime)
	defer cancel()
	dir, err := os.MkdirTemp(c.Dir, "raftdv-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	g, err := example.New(ctx, kind, disk, dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, g.Close()) }()

	all := []int{0, 1, 2}
	if err := g.Form(ctx); err != nil {
		return nil, err
	}
	for _, i := range all {
		if err := g.PutEventually(ctx, i, "ready", ""); err != nil {
			return nil, err
		}
	}

	// The first measurement also warms the group up.
	spread, err := c.writeThrough(ctx, g, all)
	if err != nil {
		return nil, err
	}
	leader, err := leaderOf(ctx, g)
	if err != nil {
		return nil, err
	}
	n, err = c.writeThrough(ctx, g, []int{leader})
	if err != nil {
		return nil, err
	}

	n["spread_writes_per_s"] = spread["writes_per_s"]
	return n, nil
}

// leaderOf returns raft's leader, or the first member of a group without raft.
func leaderOf(ctx context.Context, g *example.Group) (int, error) {
	text, err := g.Get(ctx, 0, strings.TrimPrefix(status.DebugPath, "/"))
	if err != nil {
		return 0, err
	}

	var states []status.Member
	if err := json.Unmarshal([]byte(text), &states); err != nil {
		return 0, err
	}
	if len(states) == 0 || states[0].Elections == nil {
		return 0, nil
	}
	return max(int(states[0].Elections.LeaderOrCandidate)-1, 0), nil
}

// writeThrough divides the clients among the given members, and lets them write for Duration.
func (c *Config) writeThrough(ctx context.Context, g *example.Group, members []int) (measure.Numbers, error) {
	value := strings.Repeat("x", durableValueSize)
	latencies := make([]measure.Values, durableClients)
	begin := time.Now()

	var clients errgroup.Group
	for i := range durableClients {
		clients.Go(func() error {
			for time.Since(begin) < c.Duration {
				sent := time.Now()
				if err := g.PutEventually(ctx, members[i%len(members)], fmt.Sprint(i), value); err != nil {
					return err
				}
				latencies[i] = append(latencies[i], measure.Millis(time.Since(sent)))
			}
			return nil
		})
	}
	err := clients.Wait()

	all := slices.Concat(latencies...)
	return measure.Numbers{
		"writes_per_s": float64(len(all)) / time.Since(begin).Seconds(),
		"p50_ms":       all.Stat("p50"),
		"p99_ms":       all.Stat("p99"),
	}, err
}
