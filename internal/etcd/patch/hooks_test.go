package patch

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/format"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func read(t *testing.T, elem ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(elem...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// copyServer returns the directory of the server that go.mod names, and that of a writable copy.
func copyServer(t *testing.T) (original, dir string) {
	t.Helper()
	mod := etcdModules(t)[serverModule]
	dir = t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(mod.Dir)); err != nil {
		t.Fatal(err)
	}
	return mod.Dir, dir
}

func TestEveryHookIsDocumented(t *testing.T) {
	names := map[string]bool{}
	for _, h := range hooks {
		if h.name == "" || names[h.name] || !strings.HasSuffix(h.purpose, ".") || !strings.HasPrefix(h.flag, "--dv-") {
			t.Errorf("hook %q needs a unique name, a sentence on its purpose and a flag", h.name)
		}
		names[h.name] = true
	}
}

func TestDiffShowsHooksAndChanges(t *testing.T) {
	original, dir := copyServer(t)
	if err := patchTree(dir, "v3.7.9", hooks); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	if err := WriteDiff(&out, original, dir); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"# " + hooks[0].name, hooks[0].purpose, "--- a/etcdserver/server.go", "+\ttr := dvhooks.New(srv, ",
		"+++ b/etcdserver/dv_lease.go", `MarkHooked("v3.7.9")`,
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the diff lacks %q", want)
		}
	}

	var edits strings.Builder
	if err := WriteEdits(&edits, original, dir); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(edits.String(), "+++ b/etcdserver/dv_") || !strings.Contains(edits.String(), "@@ func NewServer(") {
		t.Errorf("the edits must omit the added files, and name the edited functions:\n%s", &edits)
	}
}

// The go command ignores the overlay, so no other check sees these files. An init function or a
// variable's initializer would run with --dv-mode=off.
func TestOverlayFilesAreFormattedAndHaveNoInitializers(t *testing.T) {
	files, err := parseTree("_overlay")
	if err != nil || len(files) == 0 {
		t.Fatalf("parsed %d files: %v", len(files), err)
	}
	for _, f := range files {
		if text, err := format.Source(f.text); err != nil || !bytes.Equal(text, f.text) {
			t.Errorf("%s is not formatted: %v", f.name, err)
		}
		for _, d := range f.syntax.Decls {
			if declared(d) == "init" || initializesVariable(d) {
				t.Errorf("%s has an init function or initializes a variable", f.name)
			}
		}
	}
}

func initializesVariable(d ast.Decl) bool {
	g, ok := d.(*ast.GenDecl)
	if !ok || g.Tok != token.VAR {
		return false
	}
	return slices.ContainsFunc(g.Specs, func(s ast.Spec) bool { return len(s.(*ast.ValueSpec).Values) > 0 })
}

// An assertion would turn a change in etcd into a failure at run time, or into a hook that does nothing.
func TestHooksMakeNoTypeAssertions(t *testing.T) {
	for _, h := range hooks {
		if text := fmt.Sprintf("%#v", h.edit); strings.Contains(text, ".(") {
			t.Errorf("hook %s makes a type assertion: %s", h.name, text)
		}
	}

	// This file looks only at our own transport.
	exempt := []string{"inject_byzantine.go"}
	for _, dir := range []string{"_overlay", filepath.Join(root(t), "raftdv/etcdhook/hooks")} {
		files, err := parseTree(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range files {
			for n := range ast.Preorder(f.syntax) {
				if a, ok := n.(*ast.TypeAssertExpr); ok && !slices.Contains(exempt, f.name) {
					t.Errorf("%s asserts the type of %s: use dvhooks.Server or addMethod", f.name, types.ExprString(a.X))
				}
			}
		}
	}
}

// TestPatchedServerEqualsStockEtcdInModeOff simplifies the patched server's syntax tree under the assumption that
// --dv-mode=off, and expects the result to equal etcd's own. TestModeOffDisablesEveryHook in package
// hooks checks that the simplifications are valid.
func TestPatchedServerEqualsStockEtcdInModeOff(t *testing.T) {
	if changed := changedWhenOff(t, hooks); len(changed) > 0 {
		t.Errorf("with --dv-mode=off these files differ from etcd's: %v", changed)
	}
}

// unguarded is an edit that changes a call's result whatever the mode is.
type unguarded struct{ redirect }

func (e unguarded) match(n ast.Node, _ []ast.Node) []splice {
	if c := callOf(n, e.call); c != nil {
		return []splice{insertAt(c.End(), " && s.steady()")}
	}
	return nil
}

func TestHookThatStaysActiveInModeOffIsDetected(t *testing.T) {
	planted := hook{name: "planted", pkg: "etcdserver", in: "EtcdServer.ensureLeadership", edit: unguarded{redirect{call: "s.isActive"}}}
	if changed := changedWhenOff(t, append(slices.Clone(hooks), planted)); !slices.Equal(changed, []string{"etcdserver/server.go"}) {
		t.Errorf("got %v, want the file with the planted hook", changed)
	}
}

// changedWhenOff applies hooks and returns the files that, with --dv-mode=off, differ from etcd's.
func changedWhenOff(t *testing.T, hooks []hook) (changed []string) {
	t.Helper()
	original, dir := copyServer(t)
	if err := patchTree(dir, "v3.7.9", hooks); err != nil {
		t.Fatal(err)
	}
	patched, err := parseTree(dir)
	if err != nil {
		t.Fatal(err)
	}
	upstream, err := parseTree(original)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range patched {
		i := slices.IndexFunc(upstream, func(o *sourceFile) bool { return o.name == f.name })
		if i < 0 {
			if _, err := fs.Stat(overlay, "_overlay/"+f.name); err != nil && f.name != versionFile {
				changed = append(changed, f.name)
			}
		} else if !slices.Equal(flattenOff(f.syntax), flattenOff(upstream[i].syntax)) {
			changed = append(changed, f.name)
		}
	}
	return changed
}

// flattenOff lists the nodes of a syntax tree without their positions, leaving out the hooks that
// do nothing with --dv-mode=off.
func flattenOff(root ast.Node) (nodes []string) {
	ast.Inspect(root, func(n ast.Node) bool {
		switch n := n.(type) {
		case nil:
			nodes = append(nodes, ")")
			return false
		case *ast.GenDecl:
			if n.Tok == token.IMPORT {
				return false
			}
		case *ast.Field:
			if len(n.Names) == 1 && strings.HasPrefix(strings.ToLower(n.Names[0].Name), "dv") {
				return false
			}
		case *ast.IfStmt:
			isGuard := callOf(n.Cond, "dvhooks.Enabled") != nil || types.ExprString(n.Cond) == localGuard
			if n.Init == nil && n.Else == nil && isGuard {
				return false
			}
		case *ast.CallExpr:
			if arg, ok := map[string]int{"dvhooks.Hook": 0, "dvhooks.New": 1}[types.ExprString(n.Fun)]; ok {
				nodes = append(nodes, flattenOff(n.Args[arg])...)
				return false
			}
		case *ast.TypeAssertExpr:
			if n.Type != nil && slices.Contains([]string{"dvhooks.Transport", "*rafthttp.Transport"}, types.ExprString(n.Type)) {
				nodes = append(append(nodes, "transport assertion"), flattenOff(n.X)...)
				return false
			}
		}
		v := reflect.ValueOf(n).Elem()
		nodes = append(nodes, v.Type().Name())
		for _, field := range v.Fields() {
			switch leaf := field.Interface().(type) {
			case string:
				nodes = append(nodes, leaf)
			case token.Token:
				nodes = append(nodes, leaf.String())
			}
		}
		return true
	})
	return nodes
}
