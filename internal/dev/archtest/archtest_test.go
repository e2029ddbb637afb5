package archtest

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

type rule struct {
	name  string
	check func(Tree) ([]string, error)
}

var rules = []rule{
	{"TopLevel", TopLevel}, {"Sizes", Sizes}, {"Layers", Layers}, {"PackageDocs", PackageDocs},
	{"Formatted", Formatted}, {"Clocks", Clocks}, {"Skips", Skips},
	{"Installable", Installable}, {"PublicAPI", PublicAPI}, {"Paths", Paths},
	{"EtcdServer", EtcdServer}, {"InvariantNames", InvariantNames}, {"Prose", Prose}, {"LineWidths", LineWidths},
	{"Terms", Terms},
}

func TestRepositoryPassesAllConventionChecks(t *testing.T) {
	tree, err := Load(filepath.Join("..", "..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(tree.Files, "internal/dev/archtest/archtest_test.go") {
		t.Fatal("the loaded tree is not this repository")
	}
	for _, r := range rules {
		t.Run(r.name, func(t *testing.T) {
			faults, err := r.check(tree)
			if err != nil {
				t.Fatal(err)
			}
			for _, f := range faults {
				t.Error(f)
			}
		})
	}
}

// validFiles returns a minimal tree that satisfies every rule.
func validFiles() map[string]string {
	files := map[string]string{
		"fabric/doc.go":               "// Package fabric carries bytes.\npackage fabric\n",
		"barrier/doc.go":              "// Package barrier waits.\npackage barrier\n",
		"ordered/doc.go":              "// Package ordered orders.\npackage ordered\n",
		"fabric/testdata/x.go":        "package    broken",
		"raftdv/doc.go":               "// Package raftdv carries messages.\npackage raftdv\n\nimport (\n\t_ \"go.etcd.io/raft/v3\"\n\n\t_ \"github.com/raftdv/dv/fabric\"\n)\n",
		"raftdv/etcdhook/doc.go":      "// Package plug is called by etcd.\npackage plug\n\nimport _ \"github.com/raftdv/dv/raftdv\"\n",
		"integration/x/x_test.go":     "package x\n\nimport _ \"github.com/raftdv/dv/integration/rig/cluster\"\n",
		"cmd/etcd-dv/doc.go":          "// Etcd-dv is etcd.\npackage main\n\nimport _ \"github.com/raftdv/dv/raftdv/etcdhook\"\n",
		"integration/x/doc.go":        "// Package x runs clusters.\npackage x\n",
		"internal/base/x/doc.go":      "// Package x helps.\npackage x\n",
		"docs/x.md":                   "See `fabric/carry.go`.",
		"internal/transport/send.go":  "package transport\n\nimport \"github.com/raftdv/dv/fabric\"\n\nfunc Send() { fabric.Carry() }\n",
		"internal/transport/doc.go":   "// Package transport sends.\npackage transport\n",
		"internal/etcd/compat/doc.go": "// Package compat adapts.\npackage compat\n\nimport _ \"go.etcd.io/etcd/server/v3/config\"\n",
		"fabric/carry.go":             "package fabric\n\nfunc Carry() {}\n",
		"bin/etcd-dv":                 "not looked at\n",
		".build/server/x.go":          "package    broken",
	}
	for name, must := range top {
		if _, dir := map[string]bool{
			"raftdv":      true,
			"ordered":     true,
			"barrier":     true,
			"fabric":      true,
			"cmd":         true,
			"integration": true,
			"docs":        true,
			"internal":    true,
		}[name]; must && !dir {
			files[name] = "x\n"
		}
	}
	files[invariantsPage] = goodInvariants
	files[".ci/run"] = "x\n"
	delete(files, ".ci")
	return files
}

func load(t *testing.T, files map[string]string) Tree {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		p := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(p), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(p, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	tree, err := Load(dir)
	if err != nil {
		t.Fatal(err)
	}
	return tree
}

func TestValidRepositoryPassesAllConventionChecks(t *testing.T) {
	tree := load(t, validFiles())
	for _, r := range rules {
		if faults, err := r.check(tree); err != nil || len(faults) > 0 {
			t.Errorf("%s: %v, %q", r.name, err, faults)
		}
	}
}

// Each case adds or replaces one file in the valid tree, and expects exactly one violation.
func TestEachConventionCheckDetectsItsViolation(t *testing.T) {
	for name, tc := range map[string]struct {
		rule       func(Tree) ([]string, error)
		file, text string
		want       string
	}{
		"unknown top-level file":      {TopLevel, "notes.txt", "x", "notes.txt: does not belong"},
		"unknown top-level directory": {TopLevel, "pkg/x/y", "x", "pkg: does not belong"},
		"large":                       {Sizes, "docs/large", strings.Repeat("x", maxFile+1), "docs/large: 1048577 bytes"},
		"upwards": {
			Layers,
			"fabric/up.go",
			"package fabric\n\nimport _ \"github.com/raftdv/dv/raftdv\"\n",
			"fabric is a lower layer than raftdv",
		},
		"upward import in a test": {
			Layers,
			"fabric/up_test.go",
			"package fabric\n\nimport _ \"github.com/raftdv/dv/raftdv\"\n",
			"fabric is a lower layer than raftdv",
		},
		"viewchange imports ordered": {
			Layers,
			"internal/order/viewchange/up.go",
			"package viewchange\n\nimport _ \"github.com/raftdv/dv/ordered\"\n",
			"order is a lower layer than ordered",
		},
		"raftdv imports cmd": {
			Layers,
			"raftdv/up.go",
			"package raftdv\n\nimport _ \"github.com/raftdv/dv/cmd/etcd-dv\"\n",
			"raftdv is a lower layer than cmd",
		},
		"raftdv imports integration": {
			Layers,
			"raftdv/up.go",
			"package raftdv\n\nimport _ \"github.com/raftdv/dv/integration/x\"\n",
			"must not depend on the integration module",
		},
		"test imports integration": {
			Layers,
			"cmd/etcd-dv/x_test.go",
			"package main\n\nimport _ \"github.com/raftdv/dv/integration/x\"\n",
			"must not depend on the integration module",
		},
		"exclude directive": {Installable, "go.mod", "module x\n\nexclude a v1.0.0\n", "go.mod: has the directive exclude"},
		"replace directive": {
			Installable, "go.mod", "module x\n\nreplace (\n\ta => ./a\n)\n", "go.mod: has the directive replace",
		},
		"raftdv imports etcdhook": {
			Layers,
			"raftdv/up.go",
			"package raftdv\n\nimport _ \"github.com/raftdv/dv/raftdv/etcdhook\"\n",
			"raftdv is a lower layer than etcdhook",
		},
		"transport imports etcd": {
			EtcdServer,
			"internal/transport/x.go",
			"package transport\n\nimport _ \"go.etcd.io/etcd/server/v3/config\"\n",
			"internal/transport: depends on etcd's server",
		},
		"transport imports etcd's API": {
			EtcdServer,
			"internal/transport/x.go",
			"package transport\n\nimport _ \"go.etcd.io/etcd/api/v3/version\"\n",
			"internal/transport: depends on etcd's server or API",
		},
		"multiraft imports compat": {
			EtcdServer,
			"raftdv/multiraft/x.go",
			"package multiraft\n\nimport _ \"github.com/raftdv/dv/internal/etcd/compat\"\n",
			"raftdv/multiraft: depends on etcd's server or API through internal/etcd/compat/doc.go",
		},
		"helper imports fabric": {
			Layers,
			"internal/base/x/up.go",
			"package x\n\nimport _ \"github.com/raftdv/dv/fabric\"\n",
			"helpers is a lower layer than fabric",
		},
		"fabric imports raft": {
			Layers,
			"fabric/udp/raft.go",
			"package udp\n\nimport _ \"go.etcd.io/raft/v3/raftpb\"\n",
			"must not depend on raft",
		},
		"viewchange imports etcd": {
			Layers,
			"internal/order/viewchange/etcd.go",
			"package viewchange\n\nimport _ \"go.etcd.io/etcd/server/v3/config\"\n",
			"must not depend on raft",
		},
		"test imports zaptest": {
			Layers,
			"fabric/x_test.go",
			"package fabric\n\nimport _ \"go.uber.org/zap/zaptest\"\n",
			"use internal/dev/testlog",
		},
		"no doc.go": {
			PackageDocs,
			"fabric/udp/udp.go",
			"// Package udp has a comment.\npackage udp\n",
			"fabric/udp: has no doc.go",
		},
		"no comment": {
			PackageDocs,
			"fabric/udp/doc.go",
			"package udp\n",
			`fabric/udp/doc.go: the package comment does not start with ["Package udp "]`,
		},
		"detached comment": {PackageDocs, "fabric/udp/doc.go", "// Package udp is apart.\n\npackage udp\n", "does not start"},
		"wrong command name": {
			PackageDocs,
			"cmd/tool/doc.go",
			"// Package main does it.\npackage main\n",
			`does not start with ["Tool " "Command tool "]`,
		},
		"spaces": {Formatted, "fabric/ugly.go", "package   fabric\n", "fabric/ugly.go: is not formatted"},
		"not simplified": {
			Formatted,
			"fabric/ugly.go",
			"package fabric\n\nvar x = [][]int{[]int{1}}\n",
			"fabric/ugly.go: is not formatted",
		},
		"wall clock in the engine": {
			Clocks, "internal/core/engine/x.go", "package engine\n\nvar x = now.UnixNano()\n", "line 3 measures",
		},
		"wall clock": {
			Clocks,
			"raftdv/x.go",
			"package raftdv\n\nvar x = time.Now().UnixNano()\n",
			"raftdv/x.go: line 3 measures time with the wall clock",
		},
		"wall clock from a variable": {Clocks, "raftdv/x.go", "package raftdv\n\nvar x = now.UnixNano()\n", "line 3 measures"},
		"time from a Unix timestamp": {Clocks, "fabric/x.go", "package fabric\n\nvar x = time.Unix(0, 1)\n", "line 3 measures"},
		"direct skip": {
			Skips,
			"raftdv/y_test.go",
			"package raftdv\n\nfunc TestX(t *testing.T) { t.Skip(\"no time\") }\n",
			"raftdv/y_test.go: line 3 skips a test directly",
		},
		"direct skip in a subtest": {
			Skips,
			"raftdv/y_test.go",
			"package raftdv\n\nfunc TestX(t *testing.T) {\n\tt.Run(\"x\", func(t *testing.T) { t.SkipNow() })\n}\n",
			"line 4 skips",
		},
		"mesh imports etcd's client": {
			Layers,
			"fabric/mesh/x.go",
			"package mesh\n\nimport _ \"go.etcd.io/etcd/client/pkg/v3/types\"\n",
			"must not depend on etcd",
		},
		"long line":    {Prose, "docs/x.md", strings.Repeat("word ", 25), "line 1 is too long"},
		"no such file": {Paths, "docs/x.md", "See `raftdv/gone.go`.\n", "raftdv/gone.go does not exist"},
	} {
		t.Run(name, func(t *testing.T) {
			files := validFiles()
			files[tc.file] = tc.text
			faults, err := tc.rule(load(t, files))
			if err != nil {
				t.Fatal(err)
			}
			if len(faults) != 1 || !strings.Contains(faults[0], tc.want) {
				t.Errorf("got %q, want one with %q", faults, tc.want)
			}
		})
	}
}

func TestLayersSeparateDirectoriesOfOneTree(t *testing.T) {
	for _, tc := range []struct{ file, imported, want string }{
		{file: "fabric/udp/x.go", imported: "fabric/mesh", want: "fabric is a lower layer than mesh"},
		{file: "internal/order/viewchange/x.go", imported: "fabric/mesh", want: "without the mesh"},
		{file: "internal/core/engine/x.go", imported: "ordered", want: "needs only internal/order/endpoint"},
		{file: "internal/order/viewchange/x.go", imported: "barrier", want: "order is a lower layer than barrier"},
		{file: "internal/core/engine/x.go", imported: "barrier", want: "needs only barrier/frontier"},
		{file: "raftdv/status/x.go", imported: "raftdv", want: "transport is a lower layer than raftdv"},
		{file: "raftdv/x.go", imported: "internal/etcd/compat", want: "raftdv is a lower layer than etcd"},
		{file: "internal/new/x.go", imported: "fabric", want: "belongs to no layer"},
	} {
		source := "package x; import _ `" + module + "/" + tc.imported + "`"
		faults, err := Layers(load(t, map[string]string{tc.file: source}))
		if err != nil || len(faults) != 1 || !strings.Contains(faults[0], tc.want) {
			t.Errorf("%s: got %q, %v, want one fault with %q", tc.file, faults, err, tc.want)
		}
	}
}

func TestTopLevelReportsMissingEntries(t *testing.T) {
	for name, must := range top {
		files := validFiles()
		for f := range files {
			if f == name || strings.HasPrefix(f, name+"/") {
				delete(files, f)
			}
		}
		faults, err := TopLevel(load(t, files))
		want := []string{name + ": is missing"}
		if !must {
			want = nil
		}
		if err != nil || !slices.Equal(faults, want) {
			t.Errorf("without %s: %q, %v", name, faults, err)
		}
	}
}

// This list is separate from the table that TopLevel reads, so that an entry cannot be dropped or made
// optional there.
func TestTopLevelRequiresTheTenEntriesOfTheLayout(t *testing.T) {
	layout := []string{
		"go.mod", "raftdv", "ordered", "barrier", "fabric", "cmd", "integration", "docs", "Dockerfile", "Makefile",
	}
	for _, name := range layout {
		files := validFiles()
		maps.DeleteFunc(files, func(file, _ string) bool { return within(file, name) })

		faults, err := TopLevel(load(t, files))
		if want := []string{name + ": is missing"}; err != nil || !slices.Equal(faults, want) {
			t.Errorf("without %s: got %q and the error %v, want %q", name, faults, err, want)
		}
	}
}

// The rules must ignore exactly the files that git ignores, or a violation could be committed
// unchecked.
func TestIgnoredMatchesGitignore(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "..", ".gitignore"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		name, dir := strings.CutSuffix(strings.TrimPrefix(line, "/"), "/")
		if !ignored(strings.Replace(name, "*", "x", 1), dir) {
			t.Errorf("git ignores %s, but the rules do not", line)
		}
	}
}
