package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"slices"
)

// Skips checks that tests are skipped only through internal/dev/testenv, which probes for the missing
// requirement and names it. A direct call of Skip could keep skipping after the requirement is met.
// A test case that does not apply should not be run at all.
func Skips(t Tree) (faults []string, err error) {
	for _, f := range t.GoFiles() {
		if path.Dir(f) == "internal/dev/testenv" {
			continue
		}

		text, err := t.read(f)
		if err != nil {
			return nil, err
		}
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, f, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}

		ast.Inspect(file, func(n ast.Node) bool {
			if call, ok := n.(*ast.CallExpr); ok && skips(call) {
				faults = append(faults, fault(f, "line %d skips a test directly: "+
					"declare the requirement with internal/dev/testenv", fset.Position(call.Pos()).Line))
			}
			return true
		})
	}
	return faults, nil
}

// skips reports whether call is a Skip method on a variable with one of the usual names for a
// testing.TB.
func skips(call *ast.CallExpr) bool {
	fn, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || !slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, fn.Sel.Name) {
		return false
	}
	on, ok := fn.X.(*ast.Ident)
	return ok && slices.Contains([]string{"t", "b", "tb", "f"}, on.Name)
}
