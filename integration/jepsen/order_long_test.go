//go:build long

package jepsen

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/plant"
)

// In the faulty build, the receivers of a frame deliver its last message first, and the digest covers
// the time of delivery. Raft tolerates both, so only the checker of the order can notice.
func TestOrderCheckerCatchesBuildThatDeliversInAnotherOrder(t *testing.T) {
	u := newUser(t)
	u.needsNamespaces()

	const deliver = "o.log.Deliver(o.now, event, content, &o.scattering)"
	const swap = `if all := o.scattering.Messages; len(all) > 1 && from != o.cfg.Self {
		all[0], all[len(all)-1] = all[len(all)-1], all[0]
	}
	`
	faulty := cluster.EtcdDV
	faulty.Name = "etcd-dv-disordered"
	faulty.Overlay = plant.Overlay(t,
		plant.Edit{File: "../../internal/core/engine/order_deliver.go", Old: deliver, New: swap + deliver},
		plant.Edit{
			File: "../../internal/core/orderlog/log.go",
			Old:  "l.extend(content[:],",
			New:  "l.extend(content[:], uint64(now),",
		},
	)
	path, err := cluster.Build(t.Context(), faulty)
	if err != nil {
		t.Fatal(err)
	}
	if err := exec.Command("cp", path, u.dir).Run(); err != nil {
		t.Fatal(err)
	}

	const args = "--workload set --nemesis kill --nemesis-interval 2 --time-limit 10 --seed 1" +
		" -- --dv-delivery=ordered"
	if out := u.jepsen(0, args); !strings.Contains(out, "digests compared") {
		t.Errorf("the order was not checked:\n%s", out)
	}

	out := u.jepsen(1, "--dv ./"+faulty.Name+" "+args)
	for _, anomaly := range []string{"traces-differ", "digests-differ"} {
		if !strings.Contains(out, anomaly) {
			t.Errorf("the anomaly %s was not found:\n%s", anomaly, out)
		}
	}
}
