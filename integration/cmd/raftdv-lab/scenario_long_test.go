//go:build long

package main

import (
	"os"
	"path/filepath"
	"regexp"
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

func TestStormAndJepsenBothReportAFaultWithoutEffect(t *testing.T) {
	testenv.Require(t, slices.Concat(testenv.TUN(), testenv.Bridges())...)
	server, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	const scenario = `
name: vain
matrix: {transport: stock}
timeline:
  - {fault: partition, target: first-follower, for: 5s}
  - {at: 2s, fault: slow-disk, target: first-follower, delay: 200ms, for: 1s}
duration: 6s
seeds: {count: 1}
expect: [missed.sum = 0]
`
	if err := os.WriteFile(filepath.Join(dir, "vain.yaml"), []byte(scenario), 0o644); err != nil {
		t.Fatal(err)
	}

	row := regexp.MustCompile(`slow-disk first-follower by 200ms(</a>)? at <b>m\d</b><td>.*\n.*<b>no effect: m\d: no fsync`)
	for file, args := range map[string][]string{
		"runs/vain/report.html":   {"storm", "vain.yaml", "--real"},
		"store/latest/index.html": {"jepsen", "--scenario=vain.yaml"},
	} {
		e := clitest.RunMain(t, dir, append(args, "--stock="+server, "--dv="+server)...)
		page, err := os.ReadFile(filepath.Join(dir, file))
		if e.Code == 0 || !row.Match(page) {
			t.Errorf("%s exits with %d, or its page (error: %v) lacks the fault:\n%s%s", args[0], e.Code, err, e.Stdout, e.Stderr)
		}
	}
}
