//go:build long

package scenario

import (
	"context"
	"errors"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
)

// A cluster that is restored from a snapshot, or reduced to one member with --force-new-cluster, starts as it does
// with stock etcd.
func TestRestoredClusterReportsNoDiskRollback(t *testing.T) {
	dv := build(t, cluster.EtcdDV)
	ctx, cancel := context.WithTimeout(t.Context(), 2*stepTimeout)
	defer cancel()
	c, err := cluster.New(ctx, cluster.Config{Binary: dv})
	must(t, err)
	t.Cleanup(c.Close)
	startHealthy := func(phase string, members ...*cluster.Member) {
		t.Helper()
		for _, m := range members {
			must(t, m.Start())
		}
		for _, m := range members {
			if err := errors.Join(m.WaitReady(ctx), write(ctx, m, 3)); err != nil {
				t.Fatalf("%s: %v", phase, err)
			}
			if states, err := m.States(ctx); err != nil || len(states) != 1 {
				t.Errorf("%s: %s reports %d transports, want 1: %v", phase, m.Name, len(states), err)
			} else if len(states[0].Rollbacks) > 0 {
				t.Errorf("%s: %s reports disk rollbacks: %+v", phase, m.Name, states[0].Rollbacks)
			}
		}
	}

	first := c.Members()[0]
	must(t, write(ctx, first, 50))
	backup, err := fault.SaveSnapshot(ctx, c, first)
	must(t, err, write(ctx, first, 50))
	stopAll(c)
	for _, m := range c.Members() {
		must(t, backup.Restore(m))
	}
	startHealthy("after the restore", c.Members()...)

	stopAll(c)
	c.SetArgs([]string{"--force-new-cluster"})
	startHealthy("with --force-new-cluster", first)

	first.Stop()
	c.SetArgs(nil)
	startHealthy("after the next restart", first)
}
