package demo

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/integration/rig/measure"
)

// Sidecar prints to w how long stock etcd is unavailable for writes after a leader fault, with and
// without "raftdv sidecar" processes next to its members. tool is the path of raftdv, and deadline
// bounds each request of the clients that run during the fault. Sidecar fails if a write is lost.
// Without root, it reports the faults that need root as skipped.
func Sidecar(ctx context.Context, stock, tool string, members int, deadline time.Duration, w io.Writer) error {
	if stock == "" {
		return errors.New("no stock etcd binary: build it with make stock, or specify one with --stock")
	}
	out, cfg := newPrinter(w), clusterbench.DefaultFailover()
	cfg.Programs, cfg.Members, cfg.Trials = clusterbench.Programs{Stock: stock, DV: stock, Sidecar: tool}, []int{members}, 1
	cfg.Deadline = deadline
	out.step("%d members of stock etcd, with and without a raftdv sidecar each", members)
	for _, story := range [][2]string{
		{clusterbench.Kill, "the leader is killed"}, {clusterbench.Stop, "the leader is stopped"}, {clusterbench.Stall, "the leader's disk is frozen"},
	} {
		out.step("%s", story[1])
		cfg.Faults = story[:1]
		err := clusterbench.RunFailover(ctx, cfg, func(r measure.Result) {
			if r.Skipped != "" {
				out.detail("skipped: %s", r.Skipped)
				return
			}
			out.detail("the next write succeeded after %.0f ms with sidecars and after %.0f ms without", r.Ours["p50_ms"], r.Base["p50_ms"])
			out.detail("sequential clients: %.0f requests failed with sidecars and %.0f without; the slowest took %.0f ms and %.0f ms",
				r.Ours["failed"], r.Base["failed"], r.Ours["slowest_max_ms"], r.Base["slowest_max_ms"])
		})
		if err != nil {
			return err
		}
	}
	out.step("every acknowledged write was read back from all members")
	return nil
}
