//go:build long

package jepsen

import (
	_ "embed"
	"os/exec"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/plant"
)

//go:embed testdata/unbound.go.txt
var unboundSource string

// The test runs one fault schedule on etcd-dv, and on a faulty build that retries proposals without
// restricting each attempt to one raft term. The checkers must find a write that the faulty build
// applied twice.
func TestCheckersCatchDuplicateWritesFromUnsafeProposalRetries(t *testing.T) {
	u := newUser(t)
	unbound := cluster.EtcdDV
	unbound.Name = "etcd-dv-unbound"
	unbound.Overlay = plant.Overlay(t, plant.Edit{File: "../../raftdv/etcdhook/hooks/inject_none.go", New: unboundSource})
	path, err := cluster.Build(t.Context(), unbound)
	if err == nil {
		err = exec.Command("cp", path, u.dir).Run()
	}
	if err != nil {
		t.Fatal(err)
	}
	const args = "--workload set --nemesis pause --nemesis-interval 2 --time-limit 40 --seed 1"
	u.jepsen(0, args)
	if out := u.jepsen(1, args+" --dv ./"+unbound.Name); !strings.Contains(out, "applied-twice") {
		t.Errorf("no write was found to be applied twice:\n%s", out)
	}
}
