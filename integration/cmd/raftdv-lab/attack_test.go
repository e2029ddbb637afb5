//go:build e2e

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/raftdv/dv/integration/attack"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/ops/cli"
)

// A real Byzantine leader sends conflicting logs to its followers. After the cluster has stopped,
// an unprivileged user verifies the evidence.
func TestByzantineAttackProducesEvidenceThatVerifiesOffline(t *testing.T) {
	built := func(p cluster.Program) []byte {
		path, err := cluster.Build(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	if inside := []byte("internal/core/audit/byzantine."); bytes.Contains(built(cluster.EtcdDV), inside) ||
		!bytes.Contains(built(cluster.Byzantine), inside) {
		t.Error("package byzantine must be linked into etcd-dv-byzantine and not into etcd-dv")
	}
	built(cluster.Etcd)
	program, kept := built(cluster.Tool), t.TempDir()
	built(cluster.Lab)
	lab, _ := cluster.Build(t.Context(), cluster.Lab)
	out, err := exec.CommandContext(t.Context(), lab, "attack", "two-logs", "--json", "--keep", kept).CombinedOutput()
	var r attack.Result
	if err != nil || json.Unmarshal(out, &r) != nil || !r.DV.Is(audit.Exposed) || !r.Stock.Changed {
		t.Fatalf("error %v, unexpected output: %s", err, out)
	}

	dir := filepath.Join(kept, "two-logs")
	changed, err := os.ReadFile(filepath.Join(dir, "byzantine.evidence"))
	if err != nil {
		t.Fatal(err)
	}
	changed[len(changed)/2] ^= 1
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "changed"), changed, 0o644),
		os.WriteFile(filepath.Join(dir, "raftdv"), program, 0o755)); err != nil {
		t.Fatal(err)
	}
	t.Chdir(dir) // The unprivileged user may not traverse the parent directories.
	const exitNotProven, exitUndecided = 1, 2
	const trusted = " --cacert=ca.pem --members=members.json"
	for _, c := range []struct {
		args, want string
		code       int
	}{
		{".", "byzantine.evidence (unverified): cluster", 0},
		{"verify byzantine.evidence" + trusted, "proven: member", 0},
		{"verify changed" + trusted, "not proven", exitNotProven},
		{"verify byzantine.evidence", "cannot be decided", exitUndecided},
		{"verify byzantine.evidence --at=2999-01-01T00:00:00Z" + trusted, "expired", exitUndecided},
		{"verify byzantine.evidence --cacert=ca.pem --members=ca.pem", "etcdctl member list", cli.ExitUsage},
		{"verify missing" + trusted, "no such file", cli.ExitUsage},
	} {
		cmd := exec.CommandContext(t.Context(), "./raftdv", strings.Fields("evidence "+c.args)...)
		if cmd.Env = []string{}; os.Geteuid() == 0 {
			cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
		}
		if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != c.code || !strings.Contains(string(out), c.want) {
			t.Errorf("evidence %s: unexpected result %v: %s", c.args, err, out)
		}
	}
}

// The simulator runs the other attacks. The command fails unless each attack ends as documented.
func TestAttacksOnEtcdAreNoticedAndStrictModeExposesRestartedLeader(t *testing.T) {
	var lab string
	for _, p := range []cluster.Program{cluster.EtcdDV, cluster.Byzantine, cluster.Lab} {
		var err error
		if lab, err = cluster.Build(t.Context(), p); err != nil {
			t.Fatal(err)
		}
	}

	for _, args := range []string{"forwarded commit stranger", "restart --strict"} {
		cmd := exec.CommandContext(t.Context(), lab, strings.Fields("attack --stock= "+args)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("attack %s: %v\n%s", args, err, out)
		}
	}
}
