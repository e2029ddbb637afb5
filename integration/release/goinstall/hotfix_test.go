//go:build long

package goinstall

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/archtest"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

const (
	serverModule = "go.etcd.io/etcd/server/v3"
	// otherServer is a release that the hooks fit, and in which a pinned declaration differs.
	otherServer = "v3.7.4"
	// forkPath is the replacement that SECURITY.md shows.
	forkPath = "../etcd/server"
)

func TestOperatorBuildsWithHotfixAsDocumented(t *testing.T) {
	testenv.Require(t, append(testenv.Programs("make"), testenv.Modules())...)
	root := must(toolchain.RepositoryRoot(t.Context()))(t)
	steps := codeBlock(t, string(must(os.ReadFile(filepath.Join(root, "SECURITY.md")))(t)), "sh")

	t.Run("directory", func(t *testing.T) {
		clone := cloneTree(t, root)
		const fix = `println("the hotfix runs")`
		forkServer(t, root, filepath.Join(clone, forkPath), fix)

		binary := buildAfterReview(t, clone, steps, "+\t"+fix)
		if log := runCluster(t, binary, "+local"); !strings.Contains(log, "the hotfix runs") {
			t.Errorf("the member's log lacks the output of the fix:\n%s", log)
		}
	})

	t.Run("version", func(t *testing.T) {
		steps := strings.Replace(steps, forkPath, serverModule+"@"+otherServer, 1)
		runCluster(t, buildAfterReview(t, cloneTree(t, root), steps, "+++ this build"), otherServer)
	})
}

// cloneTree returns a copy of the working tree, in a directory that has no siblings.
func cloneTree(t *testing.T, root string) string {
	clone := filepath.Join(t.TempDir(), "dv")
	for _, name := range must(archtest.Load(root))(t).Files {
		if !strings.HasPrefix(name, "integration/") {
			file := filepath.Join(clone, name)
			text := must(os.ReadFile(filepath.Join(root, name)))(t)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, text, 0o644)); err != nil {
				t.Fatal(err)
			}
		}
	}
	return clone
}

// forkServer copies etcd's server to dir, and adds a statement to a pinned function that runs at every start.
func forkServer(t *testing.T, root, dir, statement string) {
	must(toolchain.Go(t.Context(), root, "mod", "download", serverModule))(t)
	original := must(toolchain.Go(t.Context(), root, "list", "-m", "-f", "{{.Dir}}", serverModule))(t)
	if err := os.CopyFS(dir, os.DirFS(strings.TrimSpace(string(original)))); err != nil {
		t.Fatal(err)
	}

	const header = "func (s *EtcdServer) publishV3(timeout time.Duration) {\n"
	file := filepath.Join(dir, "etcdserver/server.go")
	text := strings.Replace(string(must(os.ReadFile(file))(t)), header, header+"\t"+statement+"\n", 1)
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// buildAfterReview runs the steps, which must fail, and then the build that ignores the pins. Both must print the
// change. It returns the path of etcd-dv.
func buildAfterReview(t *testing.T, clone, steps, change string) string {
	const override = "make build PATCHFLAGS=-ignore-pins"
	run := func(script string) (string, error) {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
		cmd.Dir = clone
		out, err := cmd.CombinedOutput()
		return string(out), err
	}

	if out, err := run(steps); err == nil || !strings.Contains(out, change) || !strings.Contains(out, override) {
		t.Fatalf("got %v, want a failure that shows %q and the override:\n%s", err, change, out)
	}
	if out, err := run(override); err != nil || !strings.Contains(out, change) {
		t.Fatalf("got %v, want a build that still shows %q:\n%s", err, change, out)
	}
	return filepath.Join(clone, "bin", "etcd-dv")
}

// runCluster checks the end of the server's version, and that a write survives its leader. It returns that leader's log.
func runCluster(t *testing.T, binary, version string) string {
	ctx := t.Context()
	if out := must(exec.CommandContext(ctx, binary, "--version").Output())(t); !strings.Contains(string(out), version+"\n") {
		t.Errorf("--version does not show the server %s:\n%s", version, out)
	}

	c := must(cluster.New(ctx, cluster.Config{Binary: binary, Dir: t.TempDir()}))(t)
	defer c.Close()
	client := must(c.Client())(t)
	defer client.Close()
	must(client.Put(ctx, "key", "value"))(t)

	leader := must(c.Leader(ctx))(t)
	leader.Kill()
	survivor := must(must(c.Leader(ctx))(t).Client())(t)
	defer survivor.Close()
	if got := must(survivor.Get(ctx, "key"))(t); got.Count != 1 {
		t.Errorf("after a failover, the key has %d values, want 1", got.Count)
	}
	return string(must(os.ReadFile(leader.LogPath()))(t))
}
