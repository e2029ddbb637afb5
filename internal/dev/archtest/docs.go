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
	arrow = regexp.MustCompile(`(?m)^\s+(\S+) --> (\S+)$`)
	step  = regexp.MustCompile("(?m)^\\d+\\. `(?:\\w+\\.)?(\\w+)` in `([^`]+)`")
	named = regexp.MustCompile("`(\\w+/[\\w./-]+)`")
)

// loneNode matches a package that the diagram shows without an arrow.
var loneNode = regexp.MustCompile(`(?m)^ +(raftdv/[\w/]+)$`)

// ImportDiagram checks the import diagram in the architecture document. Every arrow must be a real
// import, every import between two packages in the diagram must follow from the arrows, and every
// package below raftdv must appear.
func ImportDiagram(t Tree) (faults []string, err error) {
	page, _, err := t.text(architecture)
	if err != nil {
		return nil, err
	}
	imports, err := t.imports()
	if err != nil {
		return nil, err
	}
	drawn := map[string][]string{}
	for _, m := range arrow.FindAllStringSubmatch(page, -1) {
		drawn[m[1]] = append(drawn[m[1]], m[2])
		drawn[m[2]] = append(drawn[m[2]], []string(nil)...)
		if !slices.Contains(imports[m[1]], m[2]) {
			faults = append(faults, fault(architecture, "%s does not import %s", m[1], m[2]))
		}
	}
	for _, m := range loneNode.FindAllStringSubmatch(page, -1) {
		drawn[m[1]] = append(drawn[m[1]], []string(nil)...)
	}
	for from := range imports {
		_, shown := drawn[from]
		if !shown && (from == "raftdv" || strings.HasPrefix(from, "raftdv/")) && !strings.HasSuffix(from, "pb") {
			faults = append(faults, fault(architecture, "the diagram lacks package %s", from))
		}
		for _, to := range imports[from] {
			if _, both := drawn[to]; shown && both && !reachable(drawn, from, to) {
				faults = append(faults, fault(architecture, "the diagram does not show that %s imports %s", from, to))
			}
		}
	}
	slices.Sort(faults)
	return faults, nil
}

// reachable reports whether there is a path between two nodes. The graph must be acyclic.
func reachable(graph map[string][]string, from, to string) bool {
	return slices.ContainsFunc(graph[from], func(next string) bool { return next == to || reachable(graph, next, to) })
}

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
