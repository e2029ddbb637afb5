//go:build e2e

package workload

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/task"
)

func TestAvailabilityClientsReportOnlyRevokedSessionAsLost(t *testing.T) {
	t.Run("one request at a time", func(t *testing.T) { testCohort(t, false) })
	t.Run("overlapping requests", func(t *testing.T) { testCohort(t, true) })
}

func testCohort(t *testing.T, overlap bool) {
	const sharedSessions = 40

	t.Parallel()
	binary, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}
	c, err := cluster.New(t.Context(), cluster.Config{
		Binary: binary, Size: 1, Args: []string{"--unsafe-no-fsync"},
		Placement: func(_ int, dir string) (cluster.Placement, error) {
			return cluster.Placement{Socket: filepath.Join(dir, "c.sock")}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var f file
	home := Endpoint{Member: "m1", URL: c.Endpoints()[0]}
	cohort, err := New(Config{}, history.NewWriter(&f), nil).StartCohort(t.Context(), CohortConfig{
		Number:       7,
		Endpoints:    []Endpoint{home},
		Applications: OrdinaryClients(home, sharedSessions),
		SessionTTL:   15 * time.Second,
		Deadline:     PatientDeadline,
		Overlap:      overlap,
	})
	if err != nil {
		t.Fatal(err)
	}
	revoked := cohort.clients[0].sessions[3].lease
	_, err = cohort.clients[1].Revoke(t.Context(), revoked)
	requested := func() bool {
		ops := f.ops(t)
		return !slices.ContainsFunc([]string{OpWrite, OpRead, OpWatch}, func(name string) bool {
			return !slices.ContainsFunc(ops, func(op *history.Op) bool { return op.F == name })
		})
	}
	for !requested() && task.Sleep(t.Context(), requestPause) {
	}
	if cohort.Finish(t.Context()); err != nil {
		t.Fatal(err)
	}
	sessions := 0
	for _, op := range f.ops(t) {
		if op.F == OpSession {
			sessions++
		}
		usesRevoked := op.Value.Lease == int64(revoked)
		if succeeded := op.Type == history.OK; succeeded == usesRevoked {
			t.Errorf("operation %d (%s) with lease %d has the type %v (error %q), want OK for all leases but the revoked %d",
				op.Index, op.F, op.Value.Lease, op.Type, op.Error, revoked)
		}
		if op.Value.Key != 7 {
			t.Errorf("operation %d (%s) has the key %d, want 7", op.Index, op.F, op.Value.Key)
		}
		if op.F == OpWrite && op.Member != "m1" {
			t.Errorf("write %d went to the member %q, want m1", op.Index, op.Member)
		}
	}
	if want := sharedSessions + ClientsPerMember - 1; sessions != want {
		t.Errorf("the history has %d sessions, want %d", sessions, want)
	}
}
