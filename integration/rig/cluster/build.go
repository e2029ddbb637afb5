package cluster

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

// labModule is the path of the integration module.
const labModule = "github.com/raftdv/dv/integration"

// stockModule is the directory of the module that builds stock etcd with the libraries of its release.
const stockModule = "integration/stock"

// runVariable names the environment variable that identifies a run of a make target for tests. All
// processes with the same value share their binaries.
const runVariable = "RAFTDV_TEST_RUN"

// A Program describes a binary that Build can compile for tests.
type Program struct {
	Name    string // file name of the binary, which no other program may share
	Package string
	// Hooked links the patched etcd server, whose transport can be replaced.
	Hooked bool
	// Race enables the race detector.
	Race bool
	// Tags is a comma-separated list of build tags.
	Tags string
	// Overlay, if set, is passed to the -overlay flag of go build, to plant a bug.
	Overlay string
}

var (
	// EtcdDV is the regular etcd-dv.
	EtcdDV = Program{Name: "etcd-dv", Package: "github.com/raftdv/dv/cmd/etcd-dv", Hooked: true}
	// Byzantine is an etcd-dv that can inject Byzantine faults.
	Byzantine = Program{Name: "etcd-dv-byzantine", Package: EtcdDV.Package, Hooked: true, Tags: "byzantine"}
	// EtcdDVRace is etcd-dv with the race detector.
	EtcdDVRace = Program{Name: "etcd-dv-race", Package: EtcdDV.Package, Hooked: true, Race: true}
	// Etcd is stock etcd at the same version.
	Etcd = Program{Name: "etcd", Package: "go.etcd.io/etcd/server/v3"}
	// Etcdctl is etcd's command-line client.
	Etcdctl = Program{Name: "etcdctl", Package: "go.etcd.io/etcd/etcdctl/v3"}
	// Etcdutl is etcd's tool for data directories.
	Etcdutl = Program{Name: "etcdutl", Package: "go.etcd.io/etcd/etcdutl/v3"}
	// Tool is the raftdv tool.
	Tool = Program{Name: "raftdv", Package: "github.com/raftdv/dv/cmd/raftdv"}
	// Lab is the raftdv-lab tool.
	Lab = Program{Name: "raftdv-lab", Package: labModule + "/cmd/raftdv-lab"}
	// Unhooked is an etcd-dv that was incorrectly built without the patched server.
	Unhooked = Program{Name: "etcd-dv-unhooked", Package: "github.com/raftdv/dv/cmd/etcd-dv"}
)

var built struct {
	sync.Mutex
	paths map[Program]string
}

// Build compiles p into the repository's .build/bin directory and returns the path of the binary.
// A program is built once per run of a make target, or else once per process. Build is safe for
// concurrent use, also by several processes.
//
// The go command does not cache the result of a test that has called Build.
func Build(ctx context.Context, p Program) (string, error) {
	disableTestCache()

	built.Lock()
	defer built.Unlock()
	if path, ok := built.paths[p]; ok {
		return path, nil
	}
	path, err := build(ctx, p)
	if err != nil {
		return "", fmt.Errorf("build %s: %w", p.Name, err)
	}
	if built.paths == nil {
		built.paths = map[Program]string{}
	}
	built.paths[p] = path
	return path, nil
}

// disableTestCache keeps go test from caching the result of the running test binary, if this process
// is one. The go command does not see the sources that a subprocess compiles, so it would repeat a
// pass after they have changed. It caches a result only if it can read the test's log of inputs.
func disableTestCache() {
	if inputs := flag.Lookup("test.testlogfile"); inputs != nil {
		_ = os.Remove(inputs.Value.String()) // The file does not exist if caching is already off.
	}
}

// build compiles p unless another process of the same run has done so.
func build(ctx context.Context, p Program) (string, error) {
	root, err := toolchain.RepositoryRoot(ctx)
	if err != nil {
		return "", fmt.Errorf("this needs Go, and must run in a clone of the repository: %w", err)
	}
	path := filepath.Join(root, ".build", "bin", p.Name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}

	// The lock file also records the run that last built the program.
	stamp := path + ".run"
	unlock, err := toolchain.Lock(stamp)
	if err != nil {
		return "", err
	}
	defer unlock()

	lastRun, err := os.ReadFile(stamp)
	if err != nil {
		return "", err
	}
	run := os.Getenv(runVariable)
	if run != "" && run == string(lastRun) {
		return path, nil
	}

	if err := compile(ctx, p, root, path); err != nil {
		return "", err
	}
	return path, os.WriteFile(stamp, []byte(run), 0o644)
}

// compile builds p from the repository at root, and writes the binary to path.
func compile(ctx context.Context, p Program, root, path string) error {
	// The flag -w omits the debugger's data, which is slow to link.
	args := []string{"build", "-ldflags=-w", "-tags=" + p.Tags, "-o", path}
	if p.Race {
		args = append(args, "-race")
	}
	if p.Overlay != "" {
		args = append(args, "-overlay="+p.Overlay)
	}
	if p.Hooked {
		if _, err := toolchain.Go(ctx, root, "run", "./cmd/etcd-dv-patch", "-q"); err != nil {
			return err
		}
		args = append(args, "-modfile="+filepath.Join(root, ".build", "go.mod"))
	}

	module := root
	switch {
	case p.Package == Etcd.Package:
		module = filepath.Join(root, stockModule)
	case strings.HasPrefix(p.Package, labModule+"/") || p.Package == Etcdctl.Package || p.Package == Etcdutl.Package:
		module = filepath.Join(root, "integration")
	}
	_, err := toolchain.Go(ctx, module, append(args, p.Package)...)
	return err
}
