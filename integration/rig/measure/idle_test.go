//go:build e2e

package measure

import (
	"context"
	"errors"
	"os/exec"
	"testing"
)

func TestAwaitIdleWaitsForProcessThatWrites(t *testing.T) {
	start := func(command ...string) int {
		cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() })
		return cmd.Process.Pid
	}
	idle := start("sleep", "600")
	if err := AwaitIdle(t.Context(), idle); err != nil {
		t.Errorf("AwaitIdle() for an idle process = %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*idleWindow)
	defer cancel()
	if err := AwaitIdle(ctx, start("cat", "/dev/zero"), idle); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("AwaitIdle() for a process that writes = %v, want a timeout", err)
	}
}
