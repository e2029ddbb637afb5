package packaging

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

// A NoModulesError reports that the dependencies of the manifest checker cannot be downloaded, for
// example because there is no network.
type NoModulesError struct{ Reason string }

// Error implements the error interface.
func (e *NoModulesError) Error() string {
	return "cannot download the dependencies of integration/release/packaging/manifests: " + e.Reason
}

// BuildManifests builds the manifest checker in dir and returns the path of the binary.
func BuildManifests(ctx context.Context, root, dir string) (string, error) {
	module := filepath.Join(root, "integration", "release", "packaging", "manifests")
	if _, err := toolchain.Go(ctx, module, "mod", "download"); err != nil {
		if strings.Contains(err.Error(), "checksum mismatch") {
			return "", fmt.Errorf("verify the dependencies of the manifest checker: %w", err)
		}
		return "", &NoModulesError{err.Error()}
	}
	path := filepath.Join(dir, "manifests")
	if _, err := toolchain.Go(ctx, module, "build", "-buildvcs=false", "-o", path, "."); err != nil {
		return "", fmt.Errorf("build the manifest checker: %w", err)
	}
	return path, nil
}

// ReadManifest runs the checker on a file and returns the containers that the file defines. The
// kind is kubernetes, compose or dockerfile, and env is the checker's environment. An error
// includes the checker's output.
func ReadManifest(ctx context.Context, checker, kind, file string, env ...string) ([]ProcessSpec, error) {
	cmd := exec.CommandContext(ctx, checker, kind, file)
	cmd.Env = env
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("%w: %s", err, bytes.TrimSpace(stderr.Bytes()))
	}
	var all []ProcessSpec
	if err := json.Unmarshal(stdout.Bytes(), &all); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s defines no container", file)
	}
	return all, nil
}
