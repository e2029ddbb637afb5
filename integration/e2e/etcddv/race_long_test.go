//go:build long

package etcddv

import (
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/plant"
)

// This test is the negative control of TestHooksHaveNoDataRace. Each hook gets a counter of its calls,
// which no lock guards.
func TestPlantedDataRacesInHooksAreReported(t *testing.T) {
	hooks := []struct{ name, file, signature string }{
		{
			name:      "Propose",
			file:      "retry/retry.go",
			signature: "func Propose(ctx context.Context, tr Transport, p transport.Proposal) error {",
		},
		{name: "Renew", file: "leases/lessor.go", signature: "func (l *Lessor) Renew(id lease.LeaseID) (int64, error) {"},
	}

	var edits []plant.Edit
	for _, hook := range hooks {
		const format = "var calls%[1]s int\nfunc count%[1]s() { calls%[1]s++ }\n%[2]s\ncount%[1]s()"
		edits = append(edits, plant.Edit{
			File: "../../../internal/etcd/" + hook.file,
			Old:  hook.signature,
			New:  fmt.Sprintf(format, hook.name, hook.signature),
		})
	}
	racy := cluster.EtcdDVRace
	racy.Name = "etcd-dv-racy"
	racy.Overlay = plant.Overlay(t, edits...)

	var reports string
	runUnderRaceDetector(t, racy, cluster.Config{}, func(report string) { reports += report })
	for _, hook := range hooks {
		if !strings.Contains(reports, path.Dir(hook.file)+".count"+hook.name) {
			t.Errorf("the race in %s was not reported:\n%s", hook.name, reports)
		}
	}
}
