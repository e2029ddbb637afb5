package patch

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

// These are the modules that have pinned declarations. Only the server is patched, and it requires the others.
const (
	serverModule    = "go.etcd.io/etcd/server/v3"
	clientModule    = "go.etcd.io/etcd/client/v3"
	clientPkgModule = "go.etcd.io/etcd/client/pkg/v3"
	pkgModule       = "go.etcd.io/etcd/pkg/v3"
	raftModule      = "go.etcd.io/raft/v3"
)

var modulePaths = []string{serverModule, clientModule, clientPkgModule, pkgModule, raftModule}

// maxDownloadTime bounds the downloads that serve only to explain a failure.
const maxDownloadTime = 30 * time.Second

// A module is the source that a build uses for a module path. Its fields are those of go list -m.
type module struct {
	Path    string
	Version string
	Dir     string
	Sum     string // empty for a directory
	Replace *module
}

// findModules returns the modules in modulePaths by their paths, after the replacements in root's go.mod. It
// downloads them if necessary. A directory has the version that go.mod requires, with the suffix "+local".
func findModules(ctx context.Context, root string) (map[string]module, error) {
	_, err := toolchain.Go(ctx, root, slices.Concat([]string{"mod", "download"}, modulePaths)...)
	var out []byte
	if err == nil {
		// Without -mod, a vendor directory would hide the locations.
		out, err = toolchain.Go(ctx, root, slices.Concat([]string{"list", "-m", "-json", "-mod=readonly"}, modulePaths)...)
	}
	if err != nil {
		return nil, fmt.Errorf("find etcd's modules for %s: %w", filepath.Join(root, "go.mod"), err)
	}

	modules := map[string]module{}
	for list := json.NewDecoder(bytes.NewReader(out)); list.More(); {
		var m module
		if err := list.Decode(&m); err != nil {
			return nil, fmt.Errorf("decode the output of go list: %w", err)
		}
		m = m.replaced()
		if m.Dir == "" {
			return nil, fmt.Errorf("the go command has no source for %s %s: run go mod tidy", m.Path, m.Version)
		}
		modules[m.Path] = m
	}
	return modules, nil
}

// replaced returns the replacement of m under m's path, or m if it has none.
func (m module) replaced() module {
	if m.Replace == nil {
		return m
	}

	r := *m.Replace
	r.Path = m.Path
	if r.Version == "" {
		r.Version = m.Version + "+local"
	}
	return r
}

// findRelease returns the directory of a released version of one of modulePaths, whatever go.mod says.
func findRelease(ctx context.Context, path, version string) (string, error) {
	// Outside a module, the go command would ask the checksum database even about a cached version.
	cache, err := toolchain.Go(ctx, "", "env", "GOMODCACHE")
	if err != nil {
		return "", err
	}
	dir := filepath.Join(strings.TrimSpace(string(cache)), path+"@"+version)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}

	// Inside a module, the go command would follow its replacements, and add to its go.sum.
	outside, err := os.MkdirTemp("", "etcd-dv-patch-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(outside)

	if _, err = toolchain.Go(ctx, outside, "mod", "download", path+"@"+version); err != nil {
		return "", errors.Join(err, ctx.Err())
	}
	return dir, nil
}
