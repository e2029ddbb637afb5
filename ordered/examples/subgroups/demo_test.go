//go:build e2e

package main

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"testing"
)

// TestMain lets the demo start the test binary as a member.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == childCommand {
		main()
		return
	}
	m.Run()
}

// runCleanDemo runs the demo, and checks that it leaves no files behind.
func runCleanDemo(ctx context.Context, t *testing.T) error {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	err := run(ctx, []string{"demo"}, t.Output())
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("the demo has left %v behind", left)
	}
	return err
}

func TestRandomKillLosesNoWriteAndNoReplica(t *testing.T) {
	if err := runCleanDemo(t.Context(), t); err != nil {
		t.Fatal(err)
	}
}

func TestInterruptedDemoCleansUp(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := runCleanDemo(ctx, t); !errors.Is(err, context.Canceled) {
		t.Errorf("the demo returned %v, want %v", err, context.Canceled)
	}
}

func TestClientCommandsUseTheStore(t *testing.T) {
	cluster, err := startCluster(t.Context(), numReplicas)
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.close()
	args := func(line string) []string { return slices.Insert(strings.Fields(line), 1, "--peers", cluster.list) }

	for _, c := range []struct{ line, want string }{
		{line: "put color blue"},
		{line: "get color", want: "blue\n"},
		{line: "count", want: "total:   1\n"},
		{line: "layout", want: "shard 0: [1 2 3], complete\n"},
	} {
		var out strings.Builder
		if err := run(t.Context(), args(c.line), &out); err != nil {
			t.Fatalf("%s: %v", c.line, err)
		}
		if !strings.Contains(out.String(), c.want) {
			t.Errorf("%s printed %q, want it to contain %q", c.line, &out, c.want)
		}
	}

	checkError(t, run(t.Context(), args("get shape"), io.Discard), "does not exist")
	checkError(t, run(t.Context(), args("recover --id=1 4"), io.Discard), "want 0 to 3")
}
