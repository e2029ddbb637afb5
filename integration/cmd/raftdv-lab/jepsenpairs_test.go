//go:build e2e

package main

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/golden"
)

func TestPairsHelpMatchesGoldenFile(t *testing.T) {
	var out strings.Builder
	cmd := newRootCmd()
	cmd.SetOut(&out)
	cmd.SetArgs([]string{"jepsen", "pairs", "--help"})
	if err := cmd.Execute(); err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/pairs.help", out.String())
}
