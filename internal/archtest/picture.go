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

// architecture is the page that tells readers where things are.
const architecture = "docs/architecture.md"

// maxPathSteps is the most files that a message passes on its way from raft to a port.
const maxPathSteps = 7

var (
	arrow = regexp.MustCompile(`(?m)^\s+(\S+) --> (\S+)$`)
	step  = regexp.MustCompile("(?m)^\\d+\\. `(?:\\w+\\.)?(\\w+)` in `([^`]+)`")
	named = regexp.MustCompile("`(\\w+/[\\w./-]+)`")
)

// ImportDiagram: the architecture page draws the imports as they are: each arrow is an import, and each import between two
// packages of the picture is an arrow or follows from some. All packages of raftdv are in it.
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
	for from := range imports {
		_, shown := drawn[from]
		if !shown && (from == "raftdv" || strings.HasPrefix(from, "raftdv/")) && !strings.HasSuffix(from, "pb") {
			faults = append(faults, fault(architecture, "%s is missing in the picture", from))
		}
		for _, to := range imports[from] {
			if _, both := drawn[to]; shown && both && !reachable(drawn, from, to) {
				faults = append(faults, fault(architecture, "the picture lacks that %s imports %s", from, to))
			}
		}
	}
	slices.Sort(faults)
	return faults, nil
}

// reachable reports whether there is a way from one to another, and the graph has no cycles.
func reachable(graph map[string][]string, from, to string) bool {
	return slices.ContainsFunc(graph[from], func(next string) bool { return next == to || reachable(graph, next, to) })
}

// imports are those within the module, by package, without those of tests.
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

// MessagePath: the steps of a message that the architecture page tells are there: each names a function and its file, the
// function is called by a file before it, no file comes twice, and there are at most maxWay.
func MessagePath(t Tree) (faults []string, err error) {
	page, _, err := t.text(architecture)
	if err != nil {
		return nil, err
	}
	steps := step.FindAllStringSubmatch(page, -1)
	if len(steps) < 2 || len(steps) > maxPathSteps {
		faults = append(faults, fault(architecture, "a message passes %d files: want 2 to %d", len(steps), maxPathSteps))
	}
	files, called := map[string]bool{}, map[string]bool{}
	for i, s := range steps {
		name, file := s[1], s[2]
		if files[file] {
			faults = append(faults, fault(architecture, "a message comes back to %s", file))
		}
		files[file] = true
		if !slices.Contains(t.Files, file) {
			faults = append(faults, fault(architecture, "there is no %s", file))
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
			faults = append(faults, fault(architecture, "no step before calls %s", name))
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

// Paths: what pages name in the repository is there.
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
				faults = append(faults, fault(f, "there is no %s", m[1]))
			}
		}
	}
	return faults, nil
}
