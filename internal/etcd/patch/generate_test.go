package patch

import (
	"go/build"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func etcdModules(t *testing.T) map[string]module {
	t.Helper()
	modules, err := findModules(t.Context(), root(t))
	if err != nil {
		t.Fatal(err)
	}
	return modules
}

func generate(t *testing.T, o Options) Result {
	t.Helper()
	r, err := Generate(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestGenerateIsIdempotent(t *testing.T) {
	o := Options{Root: root(t), Dir: t.TempDir()}
	first := generate(t, o)
	stale := filepath.Join(o.Dir, "server.tmp-123")
	if err := os.MkdirAll(filepath.Join(stale, "server"), 0o755); err != nil {
		t.Fatal(err)
	}
	if !first.Fresh {
		t.Error("the first run made no copy")
	}
	before := modTimes(t, first)
	second := generate(t, o)
	if second.Fresh {
		t.Error("the second run made a copy again")
	}
	if second.ServerDir != first.ServerDir {
		t.Errorf("server directory changed from %s to %s", first.ServerDir, second.ServerDir)
	}
	if after := modTimes(t, second); before != after {
		t.Errorf("files were written again:\n%s\n%s", before, after)
	}
	if _, err := os.Stat(stale); err == nil {
		t.Error("the temporary directory of an interrupted run was not removed")
	}
}

func modTimes(t *testing.T, r Result) string {
	t.Helper()
	var b strings.Builder
	for _, p := range []string{r.ModFile, sumOf(r.ModFile), filepath.Join(r.ServerDir, versionFile)} {
		info, err := os.Stat(p)
		if err != nil {
			t.Fatal(err)
		}
		b.WriteString(info.ModTime().String() + "\n")
	}
	return b.String()
}

func TestConcurrentGenerateMakesOneCopy(t *testing.T) {
	o := Options{Root: root(t), Dir: t.TempDir()}
	var wg sync.WaitGroup
	results, errs := make([]Result, 4), make([]error, 4)
	for i := range results {
		wg.Go(func() { results[i], errs[i] = Generate(t.Context(), o) })
	}
	wg.Wait()
	made := 0
	for i := range results {
		if errs[i] != nil {
			t.Fatal(errs[i])
		}
		if results[i].Fresh {
			made++
		}
	}
	if made != 1 {
		t.Errorf("%d runs made a copy, want 1", made)
	}
}

// If the key omitted an input, a stale copy would stay in use.
func TestCacheKeyOfPatchedServerCoversEveryInput(t *testing.T) {
	keys := map[string]bool{}
	for _, m := range []module{{Version: "v1", Sum: "a"}, {Version: "v2", Sum: "a"}, {Version: "v1", Sum: "b"}} {
		k, err := copyKey(m)
		if err != nil {
			t.Fatal(err)
		}
		keys[k] = true
	}
	if len(keys) != 3 {
		t.Errorf("3 different modules have %d distinct keys, want 3", len(keys))
	}
	pkg, err := build.ImportDir(".", 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range append(pkg.GoFiles, "_overlay/etcdserver/dv_server.go") {
		if _, err := generator.ReadFile(f); err != nil {
			t.Errorf("%s is not part of the key: %v", f, err)
		}
	}
}

func TestCacheKeyOfDirectoryCoversItsFiles(t *testing.T) {
	local := module{Version: "v1+local", Dir: t.TempDir()}
	keys := map[string]bool{}
	for _, text := range []string{"package a", "package b", "package a"} {
		if err := os.WriteFile(filepath.Join(local.Dir, "fix.go"), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		k, err := copyKey(local)
		if err != nil {
			t.Fatal(err)
		}
		keys[k] = true
	}
	if len(keys) != 2 {
		t.Errorf("2 different contents have %d distinct keys, want 2", len(keys))
	}
}

func TestModFileContainsReplacements(t *testing.T) {
	dir := t.TempDir()
	out := filepath.Join(dir, "with", "more.mod")
	if err := os.MkdirAll(filepath.Dir(out), 0o755); err != nil {
		t.Fatal(err)
	}
	r := generate(t, Options{
		Root: root(t), Dir: dir, ModFile: out,
		Replace: []string{"example.org/other=../other"},
		// go.mod already requires this module, so the test needs no network.
		Require: []string{"go.uber.org/goleak@v1.3.0"},
	})
	text := read(t, out)
	for _, want := range []string{
		"go.etcd.io/etcd/server/v3 => " + r.ServerDir,
		"example.org/other => ../other",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("module file lacks %q:\n%s", want, text)
		}
	}
	if read(t, dir, "with", "more.sum") == "" {
		t.Error("the checksum file is empty")
	}
	if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
		t.Error("the default module file was written too")
	}
}

func TestReplaceDirectiveUsesRelativePathInsideModule(t *testing.T) {
	for _, tc := range [][3]string{
		{"/m", "/m/.build/server", "./.build/server"},
		{"/m", "/other/server", "/other/server"},
	} {
		if got := replacement(tc[0], tc[1]); got != tc[2] {
			t.Errorf("replacement(%q, %q) = %q, want %q", tc[0], tc[1], got, tc[2])
		}
	}
}

func TestGenerateReportsMissingServerModule(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go.mod"), []byte("module example.org/empty\n\ngo 1.27\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	_, err := Generate(t.Context(), Options{Root: dir})
	if err == nil || !strings.Contains(err.Error(), serverModule) || !strings.Contains(err.Error(), filepath.Join(dir, "go.mod")) {
		t.Errorf("Generate() in a module without etcd = %v, want an error that names the server module and go.mod", err)
	}
}
