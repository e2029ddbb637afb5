package patch

import (
	"cmp"
	"embed"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

const (
	rafthttpPath = serverModule + "/etcdserver/api/rafthttp"
	// etcd has variables named hooks, so the import has another name.
	hookImport = `import dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"`

	// versionFile is generated to tell package hooks that the binary contains the patched
	// server, and to give it that server's code for stopped members.
	versionFile = "etcdserver/dv_version.go"
	versionText = "package etcdserver\n\n" + hookImport + "\n\nfunc init() {\n\tdvhooks.MarkHooked(%q)\n\tdvhooks.SetOffline(dvOffline{})\n}\n"
)

// overlay holds the files that are added to the server, under their paths in its module.
//
//go:embed all:_overlay
var overlay embed.FS

// A sourceFile is a file of the server, with the changes that hooks make to it.
type sourceFile struct {
	name    string // relative to the root of the module
	text    []byte
	syntax  *ast.File
	splices []splice
}

// patchTree applies the hooks to the copy of the server in dir and adds the overlay. If any hook
// does not match exactly the expected number of source locations, patchTree changes nothing and
// returns an error that lists every mismatch.
func patchTree(dir, version string, hooks []hook) error {
	files, err := parseTree(dir)
	if err != nil {
		return err
	}

	var faults []string
	for _, h := range hooks {
		got := h.locate(files)
		want := cmp.Or(h.places, 1)
		if got != want {
			faults = append(faults,
				fmt.Sprintf("hook %s: found %d %v in %s, want %d", h.name, got, h.edit, h.scope(), want))
		}
	}
	if uses := usesOfTransport(files); len(uses) != 1 {
		faults = append(faults,
			fmt.Sprintf("rafthttp.Transport is used in %d places, want 1: %s", len(uses), strings.Join(uses, ", ")))
	}
	if faults != nil {
		return fmt.Errorf(`cannot patch %s@%s, because it differs from the server that the hooks were written for:
  %s
Build with a supported version (go get %[1]s@%[4]s), or adapt internal/etcd/patch/hooks*.go to this one`,
			serverModule, version, strings.Join(faults, "\n  "), parseReview(reviewText)[serverModule])
	}

	for _, f := range files {
		if err := f.rewrite(dir); err != nil {
			return err
		}
	}

	// CopyFS refuses to overwrite, so the overlay cannot replace a file of etcd's.
	added, err := fs.Sub(overlay, "_overlay")
	if err != nil {
		return err
	}
	if err := os.CopyFS(dir, added); err != nil {
		return fmt.Errorf("add the overlay to the server: %w", err)
	}
	return os.WriteFile(filepath.Join(dir, versionFile), fmt.Appendf(nil, versionText, version), 0o644)
}

// parseTree parses the Go files below dir, except tests.
func parseTree(dir string) (files []*sourceFile, err error) {
	tree := os.DirFS(dir)
	err = fs.WalkDir(tree, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}

		f, err := parseFile(tree, name)
		files = append(files, f)
		return err
	})
	return files, err
}

func parseFile(tree fs.FS, name string) (*sourceFile, error) {
	text, err := fs.ReadFile(tree, name)
	if err != nil {
		return nil, err
	}
	syntax, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
	return &sourceFile{name: name, text: text, syntax: syntax}, err
}

func (h hook) scope() string { return strings.TrimSuffix(h.pkg+"."+h.in, ".") }

// locate records the hook's changes in files and returns the number of source locations that
// matched.
func (h hook) locate(files []*sourceFile) (places int) {
	for _, f := range files {
		if path.Dir(f.name) != h.pkg {
			continue
		}
		ast.PreorderStack(f.syntax, nil, func(n ast.Node, stack []ast.Node) bool {
			if !h.covers(n, stack) {
				return true
			}
			if s := h.edit.match(n, stack); s != nil {
				f.splices = append(f.splices, s...)
				places++
			}
			return true
		})
	}
	return places
}

// covers reports whether n, whose ancestors are in stack, belongs to the declaration that h edits.
func (h hook) covers(n ast.Node, stack []ast.Node) bool {
	isTarget := func(n ast.Node) bool { return declared(n) == h.in }
	return h.in == "" || isTarget(n) || slices.ContainsFunc(stack, isTarget)
}

// declared returns the name of the function, method or type that n declares, or "".
func declared(n ast.Node) string {
	switch n := n.(type) {
	case *ast.TypeSpec:
		return n.Name.Name
	case *ast.FuncDecl:
		if n.Recv == nil {
			return n.Name.Name
		}
		return strings.TrimPrefix(types.ExprString(n.Recv.List[0].Type), "*") + "." + n.Name.Name
	}
	return ""
}

// rewrite writes the file with its changes, if it has any. It edits the text instead of printing
// the syntax tree, so that comments stay where they are: etcd's failpoints are comments.
func (f *sourceFile) rewrite(dir string) error {
	if len(f.splices) == 0 {
		return nil
	}

	splices := slices.Clone(f.splices)
	if slices.ContainsFunc(splices, func(s splice) bool { return strings.Contains(s.text, "dvhooks.") }) {
		splices = append(splices, insertAt(f.syntax.Name.End(), "\n\n"+hookImport))
	}

	// The sort is stable, so that statements inserted at one place keep the order of their hooks.
	slices.SortStableFunc(splices, func(a, b splice) int {
		return cmp.Or(cmp.Compare(a.pos, b.pos), cmp.Compare(a.end, b.end))
	})

	var text []byte
	done := 0
	for _, s := range splices {
		pos := int(s.pos - f.syntax.FileStart)
		end := int(s.end - f.syntax.FileStart)
		if pos < done {
			return fmt.Errorf("patch %s: two hooks change %q: merge them into one", f.name, f.text[pos:end])
		}
		text = append(text, f.text[done:pos]...)
		text = append(text, s.text...)
		done = end
	}

	text, err := format.Source(append(text, f.text[done:]...))
	if err != nil {
		return fmt.Errorf("patch %s: a hook produced invalid Go: %w", f.name, err)
	}
	return os.WriteFile(filepath.Join(dir, f.name), text, 0o644)
}

// usesOfTransport returns a file name for each use of rafthttp.Transport outside type assertions.
// The server must have exactly one, because a second transport would bypass the hook.
func usesOfTransport(files []*sourceFile) (uses []string) {
	isRafthttp := func(s *ast.ImportSpec) bool { return s.Path.Value == strconv.Quote(rafthttpPath) }
	for _, f := range files {
		i := slices.IndexFunc(f.syntax.Imports, isRafthttp)
		if i < 0 {
			continue
		}

		// The file may import the package under another name, or with a dot.
		typ := "rafthttp.Transport"
		if alias := f.syntax.Imports[i].Name; alias != nil {
			typ = strings.TrimPrefix(alias.Name+".Transport", "..")
		}

		ast.Inspect(f.syntax, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.SelectorExpr, *ast.Ident:
				if types.ExprString(n.(ast.Expr)) == typ {
					uses = append(uses, f.name)
				}
			case *ast.TypeAssertExpr:
				return false
			}
			return true
		})
	}
	return uses
}
