//go:build long

package goinstall

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"

	"github.com/raftdv/dv/internal/dev/archtest"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

// release is the version under which the tests publish the working tree.
var release = module.Version{Path: "github.com/raftdv/dv", Version: "v0.999.0"}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// A sourceFile is a file of the working tree, for zip.Create.
type sourceFile struct{ root, name string }

func (f sourceFile) Path() string                 { return f.name }
func (f sourceFile) Lstat() (os.FileInfo, error)  { return os.Lstat(filepath.Join(f.root, f.name)) }
func (f sourceFile) Open() (io.ReadCloser, error) { return os.Open(filepath.Join(f.root, f.name)) }

// publish writes the root module to a file-based module proxy and returns the proxy's directory.
// The published go.mod ends with extraDirectives.
func publish(t *testing.T, extraDirectives string) string {
	root := must(toolchain.RepositoryRoot(t.Context()))(t)
	tree := must(archtest.Load(root))(t)
	var files []zip.File
	for _, name := range tree.Files {
		files = append(files, sourceFile{root, name})
	}
	var archive bytes.Buffer
	goMod := append(must(os.ReadFile(filepath.Join(root, "go.mod")))(t), extraDirectives...)
	proxy := t.TempDir()
	dir := filepath.Join(proxy, release.Path, "@v")
	file := filepath.Join(dir, release.Version)
	if err := errors.Join(
		zip.Create(&archive, release, files), // omits nested modules, as a real proxy does
		os.MkdirAll(dir, 0o755),
		os.WriteFile(filepath.Join(dir, "list"), []byte(release.Version+"\n"), 0o644),
		os.WriteFile(file+".info", []byte(`{"Version":"`+release.Version+`"}`), 0o644),
		os.WriteFile(file+".mod", goMod, 0o644),
		os.WriteFile(file+".zip", archive.Bytes(), 0o644),
	); err != nil {
		t.Fatal(err)
	}
	return proxy
}

// install runs go install with an empty module cache and returns the path of the binary. The
// dependencies come from this machine's module cache, which serves as a second proxy.
func install(t *testing.T, proxy string) (string, error) {
	root := must(toolchain.RepositoryRoot(t.Context()))(t)
	must(toolchain.Go(t.Context(), root, "mod", "download"))(t)
	cache := strings.TrimSpace(string(must(toolchain.Go(t.Context(), root, "env", "GOMODCACHE"))(t)))
	bin := t.TempDir()
	t.Setenv("GOBIN", bin)
	t.Setenv("GOMODCACHE", t.TempDir())
	t.Setenv("GOPROXY", "file://"+proxy+",file://"+filepath.Join(cache, "cache", "download"))
	t.Setenv("GOSUMDB", "off")
	// With -trimpath, the build cache does not depend on the location of the module cache.
	t.Setenv("GOFLAGS", "-modcacherw -trimpath")
	_, err := toolchain.Go(t.Context(), t.TempDir(), "install", release.Path+"/cmd/raftdv@"+release.Version)
	return filepath.Join(bin, "raftdv"), err
}

func TestInstalledToolReportsItsVersion(t *testing.T) {
	tool := must(install(t, publish(t, "")))(t)
	got := string(must(exec.CommandContext(t.Context(), tool, "--version").Output())(t))
	if want := "raftdv version " + release.Version + "\n"; got != want {
		t.Errorf("raftdv --version printed %q, want %q", got, want)
	}
}

func TestInstallFailsWithExcludeDirective(t *testing.T) {
	_, err := install(t, publish(t, "exclude golang.org/x/sys v0.1.0\n"))
	if err == nil || !strings.Contains(err.Error(), "exclude directives") {
		t.Errorf("go install = %v, want an error about exclude directives", err)
	}
}
