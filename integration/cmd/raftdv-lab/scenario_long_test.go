//go:build long

package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/cli/clitest"
)

func TestOneScenarioRunsUnderStormAndJepsen(t *testing.T) {
	testenv.Require(t, slices.Concat(testenv.TUN(), testenv.CPULimits(), testenv.Disks())...)

	var servers []string
	for flag, program := range map[string]cluster.Program{"--stock=": cluster.Etcd, "--dv=": cluster.EtcdDV} {
		path, err := cluster.Build(t.Context(), program)
		if err != nil {
			t.Fatal(err)
		}
		servers = append(servers, flag+path)
	}

	dir := t.TempDir()
	for _, args := range [][]string{
		{"storm", "four-faults", "--real", "--seeds=1"},
		{"jepsen", "--scenario=four-faults", "--where=transport=dv"},
	} {
		if e := clitest.RunMain(t, dir, append(args, servers...)...); e.Code != 0 {
			t.Fatalf("%s: exit code %d:\n%s\n%s", args[0], e.Code, e.Stdout, e.Stderr)
		}
	}

	history, err := os.ReadFile(filepath.Join(dir, "store", "latest", "history.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	for _, fault := range []string{"cpu-limit", "swap", "full-disk", "partition"} {
		if !strings.Contains(string(history), `"fault":"`+fault) {
			t.Errorf("the history has no fault %s", fault)
		}
	}
}
