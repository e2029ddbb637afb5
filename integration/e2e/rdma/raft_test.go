//go:build verbs

package rdma

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/bench"
	"github.com/raftdv/dv/integration/rig/measure"
)

const memberArg = "run-as-raft-member"

func TestMain(m *testing.M) {
	if !slices.Contains(os.Args, memberArg) {
		os.Exit(m.Run())
	}
	if err := bench.ServeRaft(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// TestRaftGroup checks that three members on separate devices apply the same entries, and each
// acknowledged entry exactly once.
func TestRaftGroup(t *testing.T) {
	cfg := bench.DefaultRaft()
	cfg.Command = []string{os.Args[0], memberArg}
	cfg.Ports, cfg.Members, cfg.InFlight, cfg.Scheme = []string{mesh.FabricVerbs}, []int{3}, []int{8}, bench.BothSchemes
	cfg.Pairs, cfg.Duration, cfg.Progress = 1, 3*time.Second, t.Logf
	if err := bench.RunRaft(t.Context(), cfg, func(r measure.Result) { t.Logf("%s: %v", r.Name, r.Ours) }); err != nil {
		t.Fatal(err)
	}
}
