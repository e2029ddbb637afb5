//go:build long

package upgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

// releaseCommit is the commit of the latest release.
const releaseCommit = "9c0daf82"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// extract returns a directory with the source of a commit. Its path is constant, so that Go's build cache applies.
func extract(t *testing.T, commit string) string {
	testenv.Require(t, testenv.Commit(commit))
	root, err := toolchain.RepositoryRoot(t.Context())
	must(t, err)

	dir := filepath.Join(root, ".build", "release-"+commit)
	must(t, os.MkdirAll(dir, 0o755))
	archive := filepath.Join(t.TempDir(), "release.tar")
	for _, command := range [][]string{
		{"git", "-C", root, "archive", "--output", archive, commit},
		{"tar", "-C", dir, "-xf", archive},
	} {
		if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%q: %v: %s", command, err, out)
		}
	}
	return dir
}

// binaries holds the paths of two builds of a program.
type binaries struct {
	released string
	current  string
}

// build compiles a program from the release in dir, and from the working tree.
func build(t *testing.T, dir string, p cluster.Program) binaries {
	released := filepath.Join(dir, "bin", p.Name)
	args := []string{"build", "-buildvcs=false", "-ldflags=-w", "-o", released}
	if p.Hooked {
		_, err := toolchain.Go(t.Context(), dir, "run", "./cmd/etcd-dv-patch", "-q")
		must(t, err)
		args = append(args, "-modfile=.build/go.mod")
	}
	_, err := toolchain.Go(t.Context(), dir, append(args, p.Package)...)
	must(t, err)

	current, err := cluster.Build(t.Context(), p)
	must(t, err)
	return binaries{released: released, current: current}
}
