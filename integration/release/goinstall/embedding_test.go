//go:build long

package goinstall

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/zip"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

// codeBlock returns the first code block in the given language on a Markdown page.
func codeBlock(t *testing.T, page, language string) string {
	_, rest, _ := strings.Cut(page, "```"+language+"\n")
	code, _, ok := strings.Cut(rest, "```")
	if !ok {
		t.Fatalf("the page has no %s block", language)
	}
	return code
}

// embeddingModule creates a module with the given program, and returns its directory. This project
// comes from its published archive, and all other modules from this machine's module cache.
func embeddingModule(t *testing.T, root, program string) string {
	archive := filepath.Join(publish(t, ""), release.Path, "@v", release.Version+".zip")
	published := t.TempDir()
	dir := t.TempDir()
	goMod := fmt.Sprintf("module example.org/embedder\n\nreplace %s => %q\n", release.Path, published)
	if err := errors.Join(
		zip.Unzip(published, release, archive),
		os.WriteFile(filepath.Join(dir, "go.mod"), []byte(goMod), 0o644),
		os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o644),
	); err != nil {
		t.Fatal(err)
	}

	useModuleCache(t, root)
	return dir
}

// useModuleCache makes the go command take all modules from this machine's module cache.
func useModuleCache(t *testing.T, root string) {
	must(toolchain.Go(t.Context(), root, "mod", "download"))(t)
	cache := strings.TrimSpace(string(must(toolchain.Go(t.Context(), root, "env", "GOMODCACHE"))(t)))
	t.Setenv("GOPROXY", "file://"+filepath.Join(cache, "cache", "download"))
	t.Setenv("GOSUMDB", "off")
	t.Setenv("GOFLAGS", "")
}

// writeEtcdConfig configures a cluster of one member on unused ports, and returns its client URL.
func writeEtcdConfig(t *testing.T, dir string) string {
	client := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer client.Close()
	peer := must(net.Listen("tcp", "127.0.0.1:0"))(t)
	defer peer.Close()

	text := fmt.Appendf(nil, `
data-dir: data
listen-client-urls: http://%[1]s
advertise-client-urls: http://%[1]s
listen-peer-urls: http://%[2]s
initial-advertise-peer-urls: http://%[2]s
initial-cluster: default=http://%[2]s
`, client.Addr(), peer.Addr())
	if err := os.WriteFile(filepath.Join(dir, "etcd.yaml"), text, 0o644); err != nil {
		t.Fatal(err)
	}
	return "http://" + client.Addr().String()
}

// awaitOK reports whether url responds with status 200 before ctx is done.
func awaitOK(ctx context.Context, url string) bool {
	client := http.Client{Timeout: 5 * time.Second}
	for ctx.Err() == nil {
		if resp, err := client.Get(url); err == nil {
			resp.Body.Close()
			if resp.StatusCode == http.StatusOK {
				return true
			}
		}
		time.Sleep(100 * time.Millisecond)
	}
	return false
}

func TestProgramEmbedsEtcdAsDocumented(t *testing.T) {
	root := must(toolchain.RepositoryRoot(t.Context()))(t)
	page := string(must(os.ReadFile(filepath.Join(root, "docs/library/embedding.md")))(t))
	dir := embeddingModule(t, root, codeBlock(t, page, "go"))
	commands := codeBlock(t, page, "sh")
	for line := range strings.Lines(commands) {
		must(toolchain.Go(t.Context(), dir, strings.Fields(line)[1:]...))(t)
	}

	t.Run("with the patch", func(t *testing.T) {
		url := writeEtcdConfig(t, dir)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		var log strings.Builder
		cmd := exec.CommandContext(ctx, filepath.Join(dir, "embedder"))
		cmd.Dir = dir
		cmd.Stderr = &log
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}

		served := awaitOK(ctx, url+"/readyz") && awaitOK(ctx, url+"/debug/dv")
		if err := errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait()); err != nil || !served {
			t.Fatalf("served /debug/dv: %v, exit: %v\n%s", served, err, &log)
		}
		if !strings.Contains(log.String(), "raftdv: features are disabled") {
			t.Errorf("the program's settings had no effect:\n%s", &log)
		}
	})

	t.Run("without the patch", func(t *testing.T) {
		must(toolchain.Go(t.Context(), dir, "build", "-o", "unpatched"))(t)
		out, err := exec.CommandContext(t.Context(), filepath.Join(dir, "unpatched")).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "go tool etcd-dv-patch") {
			t.Fatalf("got %v, want a failure that names the remedy:\n%s", err, out)
		}
		for line := range strings.Lines(string(out)) {
			if command, ok := strings.CutPrefix(line, "  "); ok && !strings.Contains(commands, command) {
				t.Errorf("the error advises %q, which is not among the documented commands", command)
			}
		}
	})

	t.Run("after go mod tidy", func(t *testing.T) {
		// The module cache may lack what only the tests of dependencies need.
		must(toolchain.Go(t.Context(), dir, "mod", "tidy", "-e"))(t)
		must(toolchain.Go(t.Context(), dir, "tool", "etcd-dv-patch"))(t)
		must(toolchain.Go(t.Context(), dir, "build", "-modfile=.build/go.mod"))(t)
	})

	t.Run("with a vendor directory", func(t *testing.T) {
		must(toolchain.Go(t.Context(), dir, "mod", "vendor"))(t)
		must(toolchain.Go(t.Context(), dir, "tool", "etcd-dv-patch"))(t)
		must(toolchain.Go(t.Context(), dir, "build", "-modfile=.build/go.mod", "-mod=readonly"))(t)
	})
}
