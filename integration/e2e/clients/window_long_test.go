//go:build long

package clients

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/plant"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func TestPlantedBugsBreakTheWindow(t *testing.T) {
	testenv.Require(t, testenv.TUN()...)
	for name, bug := range map[string]struct {
		edit  plant.Edit
		cases string
	}{
		"no entry waits": {
			edit:  plant.Edit{File: "../../../internal/etcd/leases/lessor.go", Old: "l.transport.FenceTerm(term)"},
			cases: "unequal|removal",
		},
		"a restart erases the window": {
			edit:  plant.Edit{File: "../../../internal/transport/engineconfig.go", Old: "t.files.readWindow()"},
			cases: "restart",
		},
	} {
		t.Run(name, func(t *testing.T) {
			program := cluster.EtcdDV
			program.Name += "-in-which-" + strings.ReplaceAll(name, " ", "-")
			program.Overlay = plant.Overlay(t, bug.edit)
			planted, err := cluster.Build(t.Context(), program)
			if err != nil {
				t.Fatal(err)
			}

			// The successor is not always elected within the window.
			output, _ := exec.CommandContext(t.Context(), os.Args[0], "-test.count=3", "-etcd="+planted,
				"-test.run=^TestWindowProtectsTheRenewalsOfAReplacedLeader$/"+bug.cases).CombinedOutput()
			t.Logf("%s", output)
			if !strings.Contains(string(output), "a revoked lease was renewed") {
				t.Error("the bug was not found")
			}
		})
	}
}
