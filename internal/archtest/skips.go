package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path"
	"slices"
)

// Skips: a test is skipped by internal/testenv, which looks whether what it needs of the machine is there, and names what
// is not. Who skips on its own may go on when the feature is back, and what does not apply is no skip: it is not run.
func Skips(t Tree) (faults []string, err error) {
	for _, f := range t.GoFiles() {
		if path.Dir(f) == "internal/testenv" {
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
				faults = append(faults, fault(f, "line %d skips a test on its own: say in internal/testenv what it needs", fset.Position(call.Pos()).Line))
			}
			return true
		})
	}
	return faults, nil
}

// skips reports whether a call is one of testing's, on what tests call their parameter.
func skips(call *ast.CallExpr) bool {
	fn, ok := call.Fun.(*ast.SelectorExpr)
	if !ok || !slices.Contains([]string{"Skip", "Skipf", "SkipNow"}, fn.Sel.Name) {
		return false
	}
	on, ok := fn.X.(*ast.Ident)
	return ok && slices.Contains([]string{"t", "b", "tb", "f"}, on.Name)
}
