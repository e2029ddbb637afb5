package main

import (
	"context"
	"crypto/sha256"
	_ "embed"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

const (
	etcdModule   = "go.etcd.io/etcd/"
	serverModule = etcdModule + "server/v3"
	testsModule  = etcdModule + "tests/v3"
	// lastRelease is the previous minor version of etcd, which mixed-version tests run.
	lastRelease = "v3.6.16"
)

//go:embed inject/failpoint.go.txt
var failpointChoice []byte

// A workspace is the directory for all generated files and binaries. Its contents are never
// committed.
type workspace struct {
	root         string // directory of the main module
	dir          string
	version      string // version of the etcd server in the main module's go.mod
	testsVersion string // version of etcd's test module in the laboratory's go.mod
	tests        string // the copy of etcd's test module
}

// openWorkspace copies etcd's test module, and writes one go.mod file for
// stock etcd and one for etcd-dv. It is idempotent, and a file lock serializes concurrent calls.
func openWorkspace(ctx context.Context, root, dir string) (*workspace, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	unlock, err := toolchain.Lock(filepath.Join(dir, "lock"))
	if err != nil {
		return nil, err
	}
	defer unlock()
	w := &workspace{root: root, dir: dir}
	out, err := toolchain.Go(ctx, root, "list", "-m", "-f", "{{.Version}}", serverModule)
	if err != nil {
		return nil, err
	}
	w.version = strings.TrimSpace(string(out))

	out, err = toolchain.Go(ctx, filepath.Join(root, "integration"), "list", "-m", "-f", "{{.Version}}", testsModule)
	if err != nil {
		return nil, err
	}
	w.testsVersion = strings.TrimSpace(string(out))

	if err := w.copyTests(ctx); err != nil {
		return nil, fmt.Errorf("copy %s: %w", testsModule, err)
	}
	for _, k := range bothKinds {
		if err := w.writeModFile(ctx, k); err != nil {
			return nil, err
		}
	}
	return w, nil
}

func (w *workspace) modFile(k kind) string { return filepath.Join(w.dir, string(k)+".mod") }

// copyTests makes a writable, adapted copy of the test module. The complete copy is moved into
// place atomically.
func (w *workspace) copyTests(ctx context.Context) error {
	src, err := w.download(ctx, testsModule+"@"+w.testsVersion)
	if err != nil {
		return err
	}
	key := sha256.New()
	fmt.Fprintln(key, src.Sum, copyFormat)
	key.Write(failpointChoice)
	w.tests = filepath.Join(w.dir, "tests-"+w.testsVersion+"-"+hex.EncodeToString(key.Sum(nil))[:8])
	if _, err := os.Stat(w.tests); err == nil {
		return nil
	}
	tmp, err := os.MkdirTemp(w.dir, "tests.tmp-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	tree := filepath.Join(tmp, "tests")
	if err := copyTree(tree, src.Dir, func(string) bool { return true }); err != nil {
		return err
	}
	if err := w.adapt(ctx, tree); err != nil {
		return err
	}
	return os.Rename(tree, w.tests)
}

// copyFormat is the version of the adapted copy of etcd's test module. It must be incremented
// whenever the method adapt changes, so that old copies are not reused.
const copyFormat = 1

// adapt fixes the parts of the test module that do not build or run outside etcd's repository.
func (w *workspace) adapt(ctx context.Context, tree string) error {
	// cache_test.go needs the unpublished module cache/v3, and antithesis needs its own SDK.
	for _, gone := range []string{"integration/cache_test.go", "antithesis"} {
		if err := os.RemoveAll(filepath.Join(tree, gone)); err != nil {
			return err
		}
	}
	if _, err := toolchain.Go(ctx, tree, "mod", "edit", "-droprequire="+etcdModule+"cache/v3", "-toolchain=none"); err != nil {
		return err
	}
	if err := linkFixtures(tree); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(tree, "robustness", "failpoint", "choice_suites.go"), failpointChoice, 0o644)
}

// linkFixtures restores the repository's symbolic links, which Go modules cannot contain. Tests
// look for ../fixtures relative to their own directory.
func linkFixtures(tree string) error {
	for _, dir := range []string{"integration", "integration/clientv3", "integration/clientv3/experimental", "integration/proxy"} {
		up := strings.Repeat("../", strings.Count(dir, "/")+1)
		if err := os.Symlink(up+"fixtures", filepath.Join(tree, dir, "fixtures")); err != nil {
			return err
		}
	}
	return nil
}

// writeModFile writes the go.mod file for building the server k with etcd's tests. The file for stock
// etcd keeps the libraries of etcd's release, so that a test that fails because of a newer library
// fails only with etcd-dv.
func (w *workspace) writeModFile(ctx context.Context, k kind) error {
	// A relative path keeps the location of the checkout out of the binaries.
	tests, err := filepath.Rel(w.root, w.tests)
	if err != nil || strings.HasPrefix(tests, "..") {
		tests = w.tests
	} else {
		tests = "./" + filepath.ToSlash(tests)
	}
	replace := testsModule + "=" + tests
	require := []string{
		testsModule + "/...@" + w.testsVersion,
		etcdModule + "etcdctl/v3@" + w.version,
		etcdModule + "etcdutl/v3@" + w.version,
	}
	if k == stock {
		return w.writeStockModFile(ctx, replace, require)
	}

	args := []string{"run", "./cmd/etcd-dv-patch", "-q", "-out", w.modFile(k), "-replace", replace}
	for _, r := range require {
		args = append(args, "-require", r)
	}
	_, err = toolchain.Go(ctx, w.root, args...)
	return err
}

// writeStockModFile copies the module that builds stock etcd, and adds a replacement and requirements.
func (w *workspace) writeStockModFile(ctx context.Context, replace string, require []string) error {
	mod := w.modFile(stock)
	for _, ext := range []string{".mod", ".sum"} {
		if err := copyFile(strings.TrimSuffix(mod, ".mod")+ext, filepath.Join(w.root, "integration", "stock", "go"+ext)); err != nil {
			return err
		}
	}
	if _, err := toolchain.Go(ctx, w.root, "mod", "edit", "-replace="+replace, mod); err != nil {
		return err
	}
	_, err := toolchain.Go(ctx, w.root, append([]string{"get", "-t", "-modfile=" + mod}, require...)...)
	return err
}

// A module is the JSON output of go mod download.
type module struct{ Dir, Sum, Error string }

func (w *workspace) download(ctx context.Context, path string) (m module, err error) {
	out, err := toolchain.Go(ctx, w.root, "mod", "download", "-json", path)
	if jerr := json.Unmarshal(out, &m); jerr == nil && m.Error != "" {
		return m, fmt.Errorf("download %s: %s", path, m.Error)
	}
	return m, err
}

// copyTree copies all directories and symbolic links in src, and the files that take accepts. The
// copy is writable.
func copyTree(dst, src string, take func(path string) bool) error {
	return filepath.WalkDir(src, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(src, path)
		if err != nil {
			return err
		}
		to := filepath.Join(dst, rel)
		switch {
		case d.IsDir():
			return os.MkdirAll(to, 0o755)
		case d.Type() == fs.ModeSymlink:
			return copyLink(to, path)
		case take(rel):
			return copyFile(to, path)
		}
		return nil
	})
}

func copyLink(dst, src string) error {
	target, err := os.Readlink(src)
	if err != nil {
		return err
	}
	return os.Symlink(target, dst)
}

func copyFile(dst, src string) error {
	from, err := os.Open(src)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Create(dst)
	if err != nil {
		return err
	}
	if _, err := io.Copy(to, from); err != nil {
		to.Close()
		return err
	}
	return to.Close()
}
