package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/dev/fingerprint"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

// Names under which the end-to-end tests expect to find their binaries.
const (
	progEtcd        = "etcd"
	progEtcdctl     = "etcdctl"
	progEtcdutl     = "etcdutl"
	progLastRelease = "etcd-last-release"
)

// keepBuilds is how long an unused build is kept.
const keepBuilds = 48 * time.Hour

// A buildSet holds the binaries that are needed to run one package's tests against one server
// (stock etcd or etcd-dv). It is immutable, and a later build creates a new set.
type buildSet struct {
	key  string // hash of the binaries and their settings
	dir  string // value of -bin-dir; empty if the server is linked into the test binary
	test string // path of the test binary
}

// A builder builds each binary once. The caller must hold the workspace's lock.
type builder struct {
	*workspace
	logf func(format string, args ...any)
	kept map[string]string // maps a build output to its immutable copy
	sets map[string]buildSet
}

func newBuilder(w *workspace, say func(string, ...any)) *builder {
	return &builder{workspace: w, logf: say, kept: map[string]string{}, sets: map[string]buildSet{}}
}

// set builds and returns the binaries that are needed to run a package's tests against the server
// k.
func (b *builder) set(ctx context.Context, s *suite, pkg string, k kind) (buildSet, error) {
	id := s.name + "\x00" + pkg + "\x00" + string(k)
	if have, ok := b.sets[id]; ok {
		return have, nil
	}
	test, err := b.testProgram(ctx, s, pkg, k)
	if err != nil {
		return buildSet{}, err
	}
	made := buildSet{test: test}
	parts := []string{b.identity(test)}
	server := test
	if !s.linked {
		programs, err := b.programs(ctx, s, k)
		if err != nil {
			return buildSet{}, err
		}
		server = programs[progEtcd]
		if made.dir, err = b.binDir(programs); err != nil {
			return buildSet{}, err
		}
		parts = append(parts, b.identity(made.dir))
	}
	if err := checkKind(server, k); err != nil {
		return buildSet{}, err
	}
	made.key = digest(append(append(parts, s.env...), dvSettings(k)...))
	b.sets[id] = made
	return made, nil
}

// hookSymbol is a symbol name that occurs in every binary that links the raftdv transport.
const hookSymbol = "github.com/raftdv/dv/raftdv/etcdhook/hooks.New"

// checkKind verifies that a binary built as etcd-dv contains the raftdv transport and that one
// built as stock etcd does not, so that the comparison is meaningful.
func checkKind(program string, k kind) error {
	text, err := os.ReadFile(program)
	if err != nil {
		return err
	}
	if hooked := bytes.Contains(text, []byte(hookSymbol)); hooked != (k == dv) {
		return fmt.Errorf("wrong server binary: %s was built as %s, but its symbols contradict that (contains the raftdv transport: %v)",
			filepath.Base(program), k, hooked)
	}
	return nil
}

// testProgram builds a package's test binary. A binary that does not link the server is used for
// both stock etcd and etcd-dv.
func (b *builder) testProgram(ctx context.Context, s *suite, pkg string, k kind) (string, error) {
	sub, mod := "any", stock
	if s.linked {
		sub, mod = string(k), k
	}
	args := []string{"test", "-c", "-trimpath", "-buildvcs=false", "-modfile=" + b.modFile(mod)}
	if s.tags != "" {
		args = append(args, "-tags="+s.tags)
	}
	if len(s.edits) > 0 {
		overlay, err := b.overlay(s)
		if err != nil {
			return "", err
		}
		args = append(args, "-overlay="+overlay)
	}
	out := filepath.Join(b.dir, "out", "test-"+sub, s.program(pkg))
	return b.build(ctx, out, b.root, append(args, "-o", out, testsModule+"/"+pkg))
}

// overlay applies the suite's edits to copies of the affected files, and returns the path of a file
// for the go command's -overlay flag.
func (b *builder) overlay(s *suite) (string, error) {
	dir := filepath.Join(b.dir, "overlay-"+s.name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}
	replace := map[string]string{}
	for i, e := range s.edits {
		from := filepath.Join(b.tests, filepath.FromSlash(e.file))
		text, err := os.ReadFile(cmp.Or(replace[from], from)) // an earlier edit may have changed the same file
		if err != nil {
			return "", err
		}
		if !bytes.Contains(text, []byte(e.old)) {
			return "", fmt.Errorf("cannot patch etcd's tests: %s no longer contains %q: update the edits of suite %s",
				e.file, e.old, s.name)
		}
		to := filepath.Join(dir, fmt.Sprintf("%d-%s", i, path.Base(e.file)))
		if err := os.WriteFile(to, bytes.ReplaceAll(text, []byte(e.old), []byte(e.new)), 0o644); err != nil {
			return "", err
		}
		replace[from] = to
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, text, 0o644)
}

// programs builds the binaries that end-to-end tests run, and returns their paths by name.
func (b *builder) programs(ctx context.Context, s *suite, k kind) (map[string]string, error) {
	server := serverModule
	if k == dv {
		server = "./cmd/etcd-dv"
	}
	type source struct {
		mod kind
		out string
		pkg string
	}
	have := map[string]string{}
	for prog, from := range map[string]source{
		progEtcd:    {k, progEtcd + "-" + string(k), server},
		progEtcdctl: {stock, progEtcdctl, etcdModule + "etcdctl/v3"},
		progEtcdutl: {stock, progEtcdutl, etcdModule + "etcdutl/v3"},
	} {
		out := filepath.Join(b.dir, "out", from.out)
		args := []string{"build", "-trimpath", "-buildvcs=false", "-modfile=" + b.modFile(from.mod), "-o", out, from.pkg}
		path, err := b.build(ctx, out, b.root, args)
		if err != nil {
			return nil, err
		}
		have[prog] = path
	}
	if !s.lastRelease {
		return have, nil
	}
	last, err := b.lastRelease(ctx)
	have[progLastRelease] = last
	return have, err
}

// lastRelease builds the previous minor version of etcd in a separate module, so that it uses its
// own dependencies.
func (b *builder) lastRelease(ctx context.Context) (string, error) {
	mod := filepath.Join(b.dir, "last-"+lastRelease)
	if _, err := os.Stat(filepath.Join(mod, "go.sum")); err != nil {
		if err := os.MkdirAll(mod, 0o755); err != nil {
			return "", err
		}
		text := "module lastrelease\n\ngo 1.24\n"
		if err := os.WriteFile(filepath.Join(mod, "go.mod"), []byte(text), 0o644); err != nil {
			return "", err
		}
		if _, err := toolchain.Go(ctx, mod, "get", serverModule+"@"+lastRelease); err != nil {
			return "", err
		}
	}
	out := filepath.Join(b.dir, "out", progLastRelease)
	return b.build(ctx, out, mod, []string{"build", "-trimpath", "-buildvcs=false", "-o", out, serverModule})
}

// build runs the go command, which skips up-to-date targets, and returns a copy of the output that
// later builds do not overwrite.
func (b *builder) build(ctx context.Context, out, from string, args []string) (string, error) {
	if path, ok := b.kept[out]; ok {
		return path, nil
	}
	if _, err := os.Stat(out); err != nil {
		b.logf("building %s (the first build compiles all of etcd and takes a few minutes)", filepath.Base(out))
	}
	if err := os.MkdirAll(filepath.Dir(out), 0o755); err != nil {
		return "", err
	}
	if _, err := toolchain.Go(ctx, from, args...); err != nil {
		return "", fmt.Errorf("build %s: %w", filepath.Base(out), err)
	}
	path, err := b.keep(out)
	b.kept[out] = path
	return path, err
}

// identity returns a name for a stored binary that does not depend on the workspace's location.
func (b *builder) identity(path string) string { return strings.TrimPrefix(path, b.storeDir()) }

func (b *builder) storeDir() string { return filepath.Join(b.dir, "store") }

// keep copies a binary into a directory that is named after its hash.
func (b *builder) keep(out string) (string, error) {
	sum, err := fingerprint.Files(out)
	if err != nil {
		return "", err
	}
	dir := filepath.Join(b.storeDir(), sum[:keyLength])
	path := filepath.Join(dir, filepath.Base(out))
	if touch(dir) == nil {
		return path, nil
	}
	tmp, err := os.MkdirTemp(b.dir, "store.tmp-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(tmp)
	into := filepath.Join(tmp, sum)
	if err := os.MkdirAll(into, 0o755); err != nil {
		return "", err
	}
	copied := filepath.Join(into, filepath.Base(out))
	if err := copyFile(copied, out); err != nil {
		return "", err
	}
	if err := os.Chmod(copied, 0o755); err != nil {
		return "", err
	}
	if err := os.MkdirAll(b.storeDir(), 0o755); err != nil {
		return "", err
	}
	return path, os.Rename(into, dir)
}

// binDir creates a directory that contains the binaries under the names that tests expect.
func (b *builder) binDir(programs map[string]string) (string, error) {
	var parts []string
	for _, name := range []string{progEtcd, progEtcdctl, progEtcdutl, progLastRelease} {
		parts = append(parts, name, b.identity(programs[name]))
	}
	dir := filepath.Join(b.storeDir(), "bin-"+digest(parts))
	if touch(dir) == nil {
		return dir, nil
	}
	tmp, err := os.MkdirTemp(b.dir, "store.tmp-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(tmp)
	into := filepath.Join(tmp, "bin")
	if err := os.Mkdir(into, 0o755); err != nil {
		return "", err
	}
	for name, path := range programs {
		if err := os.Link(path, filepath.Join(into, name)); err != nil {
			return "", err
		}
	}
	return dir, os.Rename(into, dir)
}

// removeOld removes builds that have not been used for keepBuilds.
func (b *builder) removeOld() {
	entries, _ := os.ReadDir(b.storeDir())
	for _, e := range entries {
		info, err := e.Info()
		if err == nil && time.Since(info.ModTime()) > keepBuilds {
			os.RemoveAll(filepath.Join(b.storeDir(), e.Name()))
		}
	}
}

// touch marks a directory as recently used. It fails if the directory does not exist.
func touch(dir string) error {
	now := time.Now()
	return os.Chtimes(dir, now, now)
}

// keyLength is the number of hex digits in the hash that identifies a build.
const keyLength = 16

func digest(parts []string) string {
	h := sha256.New()
	for _, p := range parts {
		fmt.Fprintf(h, "%d %s\n", len(p), p)
	}
	return hex.EncodeToString(h.Sum(nil))[:keyLength]
}

const dvEnvPrefix = "ETCD_DV_"

// dvSettings returns the ETCD_DV_* environment variables of this process if k is etcd-dv, and nil
// if k is stock etcd.
func dvSettings(k kind) []string {
	if k == stock {
		return nil
	}
	var set []string
	for _, kv := range os.Environ() {
		if strings.HasPrefix(kv, dvEnvPrefix) {
			set = append(set, kv)
		}
	}
	return set
}
