//go:build e2e

package commands

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// make test parses the standard output of .ci/test, and gives up at a line that is not JSON.
func TestRunnerWarnsAndPrintsOnlyJSONWithoutCCompiler(t *testing.T) {
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "../../../.ci/test", "short", "./internal/dev/poll")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	cmd.Stderr = &stderr

	stdout, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s%s", err, stdout, &stderr)
	}

	for line := range bytes.Lines(stdout) {
		if !json.Valid(line) {
			t.Errorf("the standard output has the line %q", line)
		}
	}
	if !strings.Contains(stderr.String(), "WITHOUT the race detector") {
		t.Errorf("the standard error is %q, want a warning", &stderr)
	}
}
