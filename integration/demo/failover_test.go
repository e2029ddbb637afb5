//go:build e2e

package demo

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// If no majority survives, measureFailover must return an error and not a recovery time.
func TestKillLeaderFailsWithoutQuorum(t *testing.T) {
	stock, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	c, err := cluster.New(t.Context(), cluster.Config{Binary: stock, Size: 2, Dir: testenv.ShortTempDir(t)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	defer cancel()
	r, err := measureFailover(ctx, c, ledger.New(load.Prefix), load.DefaultDeadline)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("measureFailover() = %v, %v, want a deadline error", r.firstWrite, err)
	}
}
