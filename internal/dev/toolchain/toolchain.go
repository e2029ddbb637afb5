package toolchain

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"
)

// Go runs the go command in dir, or in the current directory if dir is empty, and returns its
// standard output. The command ignores Go workspaces but honors GOFLAGS. An error includes the
// command's standard error.
func Go(ctx context.Context, dir string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOWORK=off")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return out, fmt.Errorf("go %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}

// RepositoryRoot returns the directory of the root module. The working directory must be inside the
// root module or the integration module.
func RepositoryRoot(ctx context.Context) (string, error) {
	out, err := Go(ctx, "", "list", "-m", "-f", "{{.Dir}}", "github.com/raftdv/dv")
	return strings.TrimSpace(string(out)), err
}

// Lock blocks until it holds an exclusive lock on the file at path, which it creates if necessary.
// The lock is released when unlock is called or the process exits.
func Lock(path string) (unlock func(), err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX); err != nil {
		f.Close()
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return func() { f.Close() }, nil
}
