package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// architecture is the path of the architecture document.
const architecture = "docs/contributing/architecture.md"

// maxPathSteps is the maximum number of files that a message may pass through from raft to the
// network, according to the architecture document.
const maxPathSteps = 7

var (
	step  = regexp.MustCompile("(?m)^\\d+\\. `(?:\\w+\\.)?(\\w+)` in `([^`]+)`")
	named = regexp.MustCompile("`(\\w+/[\\w./-]+)`")
)

// imports returns each package's imports from this repository, ignoring test files.
func (t Tree) imports() (map[string][]string, error) {
	all := map[string][]string{}
	for _, f := range t.GoFiles() {
		if strings.HasSuffix(f, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(t.Root, filepath.FromSlash(f)), nil, parser.ImportsOnly)
		if err != nil {
			return nil, err
		}
		dir := path.Dir(f)
		all[dir] = append(all[dir], []string(nil)...)
		for _, spec := range file.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return nil, err
			}
			if ours, ok := strings.CutPrefix(imported, module+"/"); ok && !slices.Contains(all[dir], ours) {
				all[dir] = append(all[dir], ours)
			}
		}
	}
	return all, nil
}

// MessagePath checks the numbered steps that trace a message in the architecture document. Each
// step must name a function and the file that declares it, and a file from an earlier step must
// call that function. No file may appear twice, and there may be at most maxPathSteps steps.
func MessagePath(t Tree) (faults []string, err error) {
	page, _, err := t.text(architecture)
	if err != nil {
		return nil, err
	}
	steps := step.FindAllStringSubmatch(page, -1)
	if len(steps) < 2 || len(steps) > maxPathSteps {
		faults = append(faults, fault(architecture, "the message path has %d steps, want 2 to %d", len(steps), maxPathSteps))
	}
	files, called := map[string]bool{}, map[string]bool{}
	for i, s := range steps {
		name, file := s[1], s[2]
		if files[file] {
			faults = append(faults, fault(architecture, "the message path lists %s twice", file))
		}
		files[file] = true
		if !slices.Contains(t.Files, file) {
			faults = append(faults, fault(architecture, "%s does not exist", file))
			continue
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), filepath.Join(t.Root, filepath.FromSlash(file)), nil, 0)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(parsed.Decls, func(d ast.Decl) bool { f, ok := d.(*ast.FuncDecl); return ok && f.Name.Name == name }) {
			faults = append(faults, fault(architecture, "%s has no function %s", file, name))
		}
		if i > 0 && !called[name] {
			faults = append(faults, fault(architecture, "no earlier step calls %s", name))
		}
		ast.Inspect(parsed, func(n ast.Node) bool {
			if c, ok := n.(*ast.CallExpr); ok {
				switch f := c.Fun.(type) {
				case *ast.SelectorExpr:
					called[f.Sel.Name] = true
				case *ast.Ident:
					called[f.Name] = true
				}
			}
			return true
		})
	}
	return faults, nil
}

// Paths checks that the repository paths mentioned in Markdown files exist.
func Paths(t Tree) (faults []string, err error) {
	for _, f := range t.Files {
		if path.Ext(f) != ".md" {
			continue
		}
		page, _, err := t.text(f)
		if err != nil {
			return nil, err
		}
		for _, m := range named.FindAllStringSubmatch(page, -1) {
			dir, _, _ := strings.Cut(m[1], "/")
			if _, ours := rank[dir]; ours && !slices.ContainsFunc(t.Files, func(f string) bool { return within(f, strings.TrimSuffix(m[1], "/")) }) {
				faults = append(faults, fault(f, "%s does not exist", m[1]))
			}
		}
	}
	return faults, nil
}
