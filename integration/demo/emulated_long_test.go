//go:build long

package demo

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// These are the negative controls. The tests of integration/release/commands run the demos that succeed.
func TestEmulatedDemoFailsIfItsFabricIsNotUsed(t *testing.T) {
	testenv.Require(t, testenv.Debian()...)

	tests := []struct {
		name   string
		fabric string
		args   []string
		want   string
	}{
		{name: "binary without RDMA", fabric: RDMA, want: "cannot open verbs"},
		{name: "other route", fabric: TimeTriggered, args: []string{"--dv-fabrics=stream"}, want: "instead of udp"},
		{name: "no priority", fabric: TimeTriggered, args: []string{"--dv-priority=0"}, want: "passed in its slot"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			err := Run(t.Context(), Config{Binary: etcdDV(t), Fabric: tt.fabric, Args: tt.args}, &out)
			if err == nil {
				t.Fatalf("Run() = nil, want an error:\n%s", &out)
			}

			for _, want := range []string{cluster.ErrFabricUnused.Error(), tt.want} {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("Run() = %v, want an error with %q:\n%s", err, want, &out)
				}
			}
		})
	}
}

func TestInterruptedEmulatedDemoLeavesNoFiles(t *testing.T) {
	testenv.Require(t, testenv.Debian()...)
	cfg := Config{Binary: etcdDV(t), Fabric: RDMA}
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)

	// The guest's output arrives in pieces of any size, but only its headings contain parentheses.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	out := &watcher{on: "(", do: cancel}
	if err := Run(ctx, cfg, out); !errors.Is(err, context.Canceled) {
		t.Errorf("Run() = %v, want context.Canceled:\n%s", err, out)
	}

	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("the demo has left %v behind (error: %v)", left, err)
	}
}
