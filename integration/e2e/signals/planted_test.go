//go:build long

package signals

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/plant"
)

const repositoryRoot = "../../.."

// A bug hides a signal.
type bug struct {
	edit   plant.Edit
	hidden string // the beginning of the signal
}

func TestComparisonCatchesPlantedBugs(t *testing.T) {
	requireMachine(t)
	stock := build(t, cluster.Etcd)

	// Each bug shows in another fault, so one binary can have them all.
	bugs := map[string]bug{
		// A peer behind a relay counts as active.
		cutToLeader: {
			edit: plant.Edit{
				File: filepath.Join(repositoryRoot, "internal/transport/activity.go"),
				Old:  "return p.activeSince()",
				New:  "return p.respondingSince()",
			},
			hidden: string(remove(m3, m1).refusal()),
		},
		// No member tries new connections.
		expiredCerts: {
			edit: plant.Edit{
				File: filepath.Join(repositoryRoot, "internal/transport/peers.go"),
				Old:  "t.wg.Go(p.checkDials)",
			},
			hidden: proberWarning,
		},
		// A write that times out counts as a success.
		lostQuorum: {
			edit: plant.Edit{
				File: filepath.Join(patchedServer(t), "etcdserver/v3_server.go"),
				Old:  "err = cctx.Err()",
			},
			hidden: failedWrites,
		},
	}

	var edits []plant.Edit
	var selected []scenario
	for _, sc := range scenarios {
		if b, ok := bugs[sc.name]; ok {
			edits = append(edits, b.edit)
			selected = append(selected, sc)
		}
	}

	program := cluster.EtcdDV
	program.Name = "etcd-dv-hidden-signals"
	program.Overlay = plant.Overlay(t, edits...)
	planted := build(t, program)

	runEach(t, selected, func(t *testing.T, sc scenario) {
		findings := startPair(t, sc, stock, planted).hidden()

		want := bugs[sc.name].hidden
		i := slices.IndexFunc(findings, func(finding string) bool { return strings.Contains(finding, want) })
		if i < 0 {
			t.Fatalf("findings = %q, want one about %q", findings, want)
		}
		t.Logf("The bug was caught: %s", findings[i])
	})
}

// patchedServer returns the directory of the copy of etcd's server from which etcd-dv is built.
func patchedServer(t *testing.T) string {
	build(t, cluster.EtcdDV) // This creates the copy.
	modfile, err := os.ReadFile(filepath.Join(repositoryRoot, ".build/go.mod"))
	check(t, err)

	dir := regexp.MustCompile(`\.build/server-\S+`).Find(modfile)
	if dir == nil {
		t.Fatalf(".build/go.mod does not name the patched server:\n%s", modfile)
	}
	return filepath.Join(repositoryRoot, string(dir))
}
