package hosts

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

const (
	// scriptTimeout bounds a script that Run or Try has started.
	scriptTimeout = 3 * time.Minute
	// outputDelay bounds how long the children of a command that has ended may keep its output open.
	outputDelay = 5 * time.Second
	// maxErrorOutput is the number of bytes of each output stream that an error includes.
	maxErrorOutput = 4 << 10
)

// Output runs cmd and returns its standard output without surrounding white space, even if it fails.
// An error includes the end of both output streams.
func Output(cmd *exec.Cmd) (string, error) {
	var stdout, stderr strings.Builder
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr

	err := cmd.Run()
	if err != nil {
		err = fmt.Errorf("%w\n%s%s", err, tail(stdout.String()), tail(stderr.String()))
	}
	return strings.TrimSpace(stdout.String()), err
}

func tail(text string) string { return text[max(0, len(text)-maxErrorOutput):] }

// runScript runs a bash script through command. An error names place as the script's location.
func runScript(place string, command func(context.Context, ...string) *exec.Cmd, script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), scriptTimeout)
	defer cancel()

	out, err := Output(command(ctx, "bash", "-e", "-o", "pipefail", "-c", script))
	if err == nil {
		return out, nil
	}
	if ctx.Err() != nil {
		err = fmt.Errorf("still running after %v: %w", scriptTimeout, err)
	}
	return out, fmt.Errorf("on %s: %s: %w", place, strings.TrimSpace(script), err)
}
