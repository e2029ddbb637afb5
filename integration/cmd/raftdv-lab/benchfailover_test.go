//go:build e2e

package main

import (
	"encoding/csv"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/measure"
)

// Invalid flags are reported before any binary is built.
func TestBenchFailoverRejectsInvalidFlags(t *testing.T) {
	for name, tc := range map[string]struct {
		args []string
		want string
	}{
		"apart":         {[]string{"--fault=cut", "--rtt=1ms", "--stock=/bin/sh", "--dv=/bin/sh"}, "only the faults kill and stop"},
		"rtt too large": {[]string{"--fault=kill", "--rtt=1h", "--stock=/bin/sh", "--dv=/bin/sh"}, "between 0 and 1s"},
		"fault":         {[]string{"--fault=flood", "--stock=/bin/sh", "--dv=/bin/sh"}, `fault "flood" is unknown`},
		"members":       {[]string{"--members=2", "--stock=/bin/sh", "--dv=/bin/sh"}, "2 members cannot tolerate a failure"},
		"deadline":      {[]string{"--deadline=0", "--stock=/bin/sh", "--dv=/bin/sh"}, "invalid deadline 0s: must be positive"},
		"csv path":      {[]string{"--csv=/dev/null/x", "--stock=/bin/sh", "--dv=/bin/sh"}, "--csv"},
		"no dv":         {nil, "make build"},
	} {
		t.Run(name, func(t *testing.T) {
			out, _, err := runBench(t, append([]string{"failover"}, tc.args...)...)
			if err == nil || !strings.Contains(err.Error(), tc.want) || out != "" {
				t.Errorf("error = %v, output = %q, want an error containing %q and no output", err, out, tc.want)
			}
		})
	}
}

// The test measures one failover of each system on real processes, with every output format
// enabled.
func TestBenchFailoverWritesJSONCSVAndSVG(t *testing.T) {
	var paths []string
	for _, p := range []cluster.Program{cluster.Etcd, cluster.EtcdDV} {
		path, err := cluster.Build(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		paths = append(paths, path)
	}
	dir := t.TempDir()
	lines := filepath.Join(dir, "trials.csv")
	out, progress, err := runBench(t, "failover", "--fault=kill", "--members=3", "--trials=1", "--deadline=2s", "--stock="+paths[0], "--dv="+paths[1],
		"--dv-flags=--dv-fabrics=stream", "--csv="+lines, "--svg="+dir, "--json")
	if err != nil {
		t.Fatal(err)
	}
	var r measure.Result
	if err := json.Unmarshal([]byte(out), &r); err != nil || r.Fabrics != "stream" || r.Pairs != 1 || r.Ours["p50_ms"] <= 0 || r.Base["requests"] == 0 {
		t.Errorf("error %v, unexpected output: %s", err, out)
	}
	f, err := os.Open(lines)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if rows, err := csv.NewReader(f).ReadAll(); err != nil || len(rows) != 3 {
		t.Errorf("CSV rows = %v, %v, want a header and two measurements", rows, err)
	}
	if !strings.Contains(progress, "kill, 3 members, 1 writers: dv 1: ms") || !strings.Contains(progress, "wrote "+filepath.Join(dir, "failover-p50_ms.svg")) {
		t.Errorf("unexpected progress output: %q", progress)
	}
}
