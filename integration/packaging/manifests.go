package packaging

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/raftdv/dv/internal/toolchain"
)

// A NoModulesError says that what the checker of manifests needs cannot be had
// here, as without a network.
type NoModulesError struct{ Reason string }

func (e *NoModulesError) Error() string {
	return "the modules of integration/packaging/manifests are not to be had: " + e.Reason
}

// BuildManifests builds the checker of manifests into dir and returns its path.
func BuildManifests(ctx context.Context, root, dir string) (string, error) {
	module := filepath.Join(root, "integration", "packaging", "manifests")
	if _, err := toolchain.Go(ctx, module, "mod", "download"); err != nil {
		if strings.Contains(err.Error(), "checksum mismatch") {
			return "", fmt.Errorf("the checker of manifests: %w", err)
		}
		return "", &NoModulesError{err.Error()}
	}
	path := filepath.Join(dir, "manifests")
	if _, err := toolchain.Go(ctx, module, "build", "-buildvcs=false", "-o", path, "."); err != nil {
		return "", fmt.Errorf("build the checker of manifests: %w", err)
	}
	return path, nil
}

// ReadManifest runs the checker on one file of a kind (kubernetes, compose or
// dockerfile), with env in its environment, and returns what the file starts. The error is
// what the checker says.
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
		return nil, fmt.Errorf("%s starts nothing", file)
	}
	return all, nil
}
