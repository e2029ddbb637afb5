package demo

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/raftdv/dv/integration/failover"
	"github.com/raftdv/dv/integration/measure"
)

// Sidecar shows on w how long stock etcd takes no writes when its leader fails, with observers and without. tool is raftdv, and
// deadline is that of the sequential clients' requests. It fails if a write is lost. What needs root is left out without it, which it says.
func Sidecar(ctx context.Context, stock, tool string, members int, deadline time.Duration, w io.Writer) error {
	if stock == "" {
		return errors.New("there is no stock etcd to observe: build it with make stock, or name one with --stock")
	}
	out, cfg := newPrinter(w), failover.DefaultConfig()
	cfg.Programs, cfg.Members, cfg.Trials = failover.Programs{Stock: stock, DV: stock, Sidecar: tool}, []int{members}, 1
	cfg.Deadline = deadline
	out.step("%d members of stock etcd, with raftdv sidecar each and without", members)
	for _, story := range [][2]string{
		{failover.Kill, "the leader is killed"}, {failover.Stop, "the leader is stopped"}, {failover.Stall, "the leader's disk is frozen"},
	} {
		out.step("%s", story[1])
		cfg.Faults = story[:1]
		err := failover.Run(ctx, cfg, func(r measure.Result) {
			if r.Skipped != "" {
				out.detail("left out: %s", r.Skipped)
				return
			}
			out.detail("the next write came after %.0f ms with observers, after %.0f ms without", r.Ours["p50_ms"], r.Base["p50_ms"])
			out.detail("sequential clients: %.0f requests failed with observers and %.0f without; the slowest took %.0f ms and %.0f ms",
				r.Ours["failed"], r.Base["failed"], r.Ours["slowest_max_ms"], r.Base["slowest_max_ms"])
		})
		if err != nil {
			return err
		}
	}
	out.step("every acknowledged write was read back from all members")
	return nil
}
