package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	defaultCut = 10 * time.Second
	// minAvailablePercent is the required write availability. The margin allows for the time that
	// members need to detect the cut.
	minAvailablePercent = 90
	// maxChanges is the number of leader changes allowed while links are cut.
	maxChanges = 1
)

// LinksConfig configures Links. Binary is required.
type LinksConfig struct {
	// Binary is the path of etcd-dv. Stock is the optional path of a stock etcd to compare with.
	Binary, Stock string
	// Args are additional arguments for every etcd-dv member.
	Args []string
	// Duration is the length of each cut. Default 10s.
	Duration time.Duration
}

// linkDemos lists the partition scenarios that Links shows, with their descriptions.
var linkDemos = []struct{ scenario, what string }{
	{"leader-follower", "three members; the link between the leader and a follower is cut in both directions"},
	{"chain-of-four", "four members; all links are cut except a chain in which the leader is second"},
}

// Links prints to w how available clusters are while links between their members are cut. It
// returns nil if etcd-dv stayed available, changed its leader at most once and lost no write. If
// network namespaces are unavailable, it prints that it was skipped and returns nil.
func Links(ctx context.Context, cfg LinksConfig, w io.Writer) error {
	out := newPrinter(w)
	if cfg.Duration == 0 {
		cfg.Duration = defaultCut
	}
	systems := []string{clusterbench.DV, clusterbench.Stock}
	if cfg.Stock == "" {
		out.step("no stock etcd to compare with (make stock builds one)")
		cfg.Stock = cfg.Binary // validation requires a path, although it is not used
		systems = systems[:1]
	}
	var errs []error
	for _, story := range linkDemos {
		out.step("%s", story.what)
		partition := clusterbench.PartitionConfig{
			Programs:  clusterbench.Programs{Stock: cfg.Stock, DV: cfg.Binary, DVArgs: cfg.Args},
			Scenarios: []string{story.scenario}, Duration: cfg.Duration, Trials: 1, Systems: systems,
			During: func(ctx context.Context, system string, members []*cluster.Member) {
				if system == clusterbench.DV {
					out.detail("etcd-dv, halfway through:")
					for _, l := range indirectRoutes(ctx, members) {
						out.detail("  %s", l)
					}
				}
			},
		}
		err := clusterbench.RunPartitions(ctx, partition, func(r measure.Result) {
			if r.Skipped != "" {
				out.step("SKIPPED: %s", r.Skipped)
				return
			}
			out.detail("etcd-dv: %s", describePartition(r.Ours))
			if len(systems) > 1 {
				out.detail("stock:   %s", describePartition(r.Base))
			}
			if r.Ours["available_percent"] < minAvailablePercent {
				errs = append(errs, fmt.Errorf("%w: %s: etcd-dv accepted writes for %.0f%% of the time, want %d%%", clusterbench.ErrMissed, story.scenario, r.Ours["available_percent"], minAvailablePercent))
			}
			if r.Ours["changes_max"] > maxChanges {
				errs = append(errs, fmt.Errorf("%w: %s: etcd-dv changed its leader %.0f times, want at most %d", clusterbench.ErrMissed, story.scenario, r.Ours["changes_max"], maxChanges))
			}
		})
		if err != nil {
			return err
		}
	}
	return errors.Join(errs...)
}

func describePartition(n measure.Numbers) string {
	return fmt.Sprintf("the cluster accepted writes for %.0f%% of the time, the average member for %.0f%%; longest gap %.0f ms; leader changes: %.0f; all %.0f acknowledged writes read back",
		n["available_percent"], n["reach_percent"], n["longest_gap_ms"], n["changes_max"], n["writes"])
}

// indirectRoutes returns one line for each peer that a member does not reach directly.
func indirectRoutes(ctx context.Context, members []*cluster.Member) (lines []string) {
	lines, _ = eachPeer(ctx, members, func(from, to string, p *status.Peer, name func(fabric.MemberID) string) string {
		switch {
		case p.Direct:
			return ""
		case p.Route == mesh.FabricRelay && p.Relay == 0:
			return fmt.Sprintf("%s -> %s: relayed", from, to)
		case p.Route == mesh.FabricRelay:
			return fmt.Sprintf("%s -> %s: relayed through %s", from, to, name(p.Relay))
		default:
			return fmt.Sprintf("%s -> %s: cut off (%s)", from, to, p.Route)
		}
	})
	return slices.DeleteFunc(lines, func(l string) bool { return l == "" })
}
