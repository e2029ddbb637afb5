package patch

import (
	"fmt"
	"go/ast"
	"go/format"
	"go/token"
	"go/types"
	"strings"
)

// An edit is a kind of change to the syntax tree.
//
// The kinds are chosen so that a hook cannot change the server's behavior with --dv-mode=off.
// Inserted statements are guarded by dvhooks.Enabled, redirected calls go through dvhooks.Hook,
// and dvhooks.New returns the literal that it wraps. Packages mvcc and lease cannot import hooks, so
// their statements are guarded by localGuard.
type edit interface {
	// String describes the kind of source code that the edit looks for.
	fmt.Stringer
	// match returns the changes for node n, or nil if the edit does not apply to n. The ancestors
	// of n are in stack, outermost first.
	match(n ast.Node, stack []ast.Node) []splice
}

// A splice replaces the source between two positions.
type splice struct {
	pos  token.Pos
	end  token.Pos
	text string
}

func insertAt(pos token.Pos, text string) splice { return splice{pos: pos, end: pos, text: text} }

// callOf returns n if it is a call expression whose function, as written in the source, equals the
// string fun. Otherwise it returns nil.
func callOf(n ast.Node, fun string) *ast.CallExpr {
	if c, ok := n.(*ast.CallExpr); ok && types.ExprString(c.Fun) == fun {
		return c
	}
	return nil
}

// statementOf returns the innermost node of stack that belongs to a list of statements, or nil.
func statementOf(stack []ast.Node) ast.Stmt {
	for i := len(stack) - 1; i > 0; i-- {
		switch stack[i-1].(type) {
		case *ast.BlockStmt, *ast.CaseClause, *ast.CommClause:
			s, _ := stack[i].(ast.Stmt)
			return s
		}
	}
	return nil
}

// localGuard is a condition in packages mvcc and lease that is false until a hook has enabled that package.
const localGuard = "dvEnabled.Load()"

func guarded(stmt string) string { return "if dvhooks.Enabled() {\n" + stmt + "\n}" }

// insertGuarded inserts stmt at pos, under localGuard if local is set.
func insertGuarded(pos token.Pos, stmt string, local bool) []splice {
	if local {
		return []splice{insertAt(pos, "if "+localGuard+" {\n"+stmt+"\n}\n")}
	}
	return []splice{insertAt(pos, guarded(stmt)+"\n")}
}

// A redirect is an edit that replaces the callee in a function call with another function of the
// same signature.
type redirect struct {
	call string
	to   string
}

func (e redirect) String() string { return "calls of " + e.call }

func (e redirect) match(n ast.Node, _ []ast.Node) []splice {
	c := callOf(n, e.call)
	if c == nil {
		return nil
	}
	return []splice{{pos: c.Fun.Pos(), end: c.Fun.End(), text: "dvhooks.Hook(" + e.call + ", " + e.to + ")"}}
}

// An insertBefore is an edit that finds a given function call and inserts a new statement before
// it.
type insertBefore struct {
	call string
	stmt string
	// local selects localGuard.
	local bool
}

func (e insertBefore) String() string { return "calls of " + e.call }

func (e insertBefore) match(n ast.Node, stack []ast.Node) []splice {
	if callOf(n, e.call) == nil || statementOf(stack) == nil {
		return nil
	}
	return insertGuarded(statementOf(stack).Pos(), e.stmt, e.local)
}

// An insertBeforeIf is an edit that finds an if statement with a given condition and inserts a new
// statement before it.
type insertBeforeIf struct {
	cond string
	stmt string
	// local selects localGuard.
	local bool
}

func (e insertBeforeIf) String() string { return "tests of " + e.cond }

func (e insertBeforeIf) match(n ast.Node, _ []ast.Node) []splice {
	if s, ok := n.(*ast.IfStmt); !ok || types.ExprString(s.Cond) != e.cond {
		return nil
	}
	return insertGuarded(n.Pos(), e.stmt, e.local)
}

// An insertAfter is an edit that finds a given function call and inserts a new statement after it.
type insertAfter struct {
	call string
	stmt string
}

func (e insertAfter) String() string { return "calls of " + e.call }

func (e insertAfter) match(n ast.Node, stack []ast.Node) []splice {
	if callOf(n, e.call) == nil || statementOf(stack) == nil {
		return nil
	}
	return []splice{insertAt(statementOf(stack).End(), "\n"+guarded(e.stmt))}
}

// An addField appends a field to the struct type that the hook names.
type addField struct{ field string }

func (e addField) String() string { return "struct types" }

func (e addField) match(n ast.Node, _ []ast.Node) []splice {
	if spec, ok := n.(*ast.TypeSpec); ok {
		if s, ok := spec.Type.(*ast.StructType); ok {
			return []splice{insertAt(s.Fields.Closing, "\n"+e.field+"\n")}
		}
	}
	return nil
}

// An addMethod appends a method to the interface type that the hook names. It takes the place of a type
// assertion: if etcd puts another type behind the interface, the patched server no longer compiles.
type addMethod struct{ signature string }

func (e addMethod) String() string { return "interface types" }

func (e addMethod) match(n ast.Node, _ []ast.Node) []splice {
	if spec, ok := n.(*ast.TypeSpec); ok {
		if i, ok := spec.Type.(*ast.InterfaceType); ok {
			return []splice{insertAt(i.Methods.Closing, "\n"+e.signature+"\n")}
		}
	}
	return nil
}

// A wrapLiteral wraps an expression &typ{...} in a function call. The expression takes the place of
// %s in call.
type wrapLiteral struct {
	typ  string
	call string
}

func (e wrapLiteral) String() string { return "literals &" + e.typ + "{...}" }

func (e wrapLiteral) match(n ast.Node, _ []ast.Node) []splice {
	addr, ok := n.(*ast.UnaryExpr)
	if !ok || addr.Op != token.AND {
		return nil
	}
	if lit, ok := addr.X.(*ast.CompositeLit); !ok || lit.Type == nil || types.ExprString(lit.Type) != e.typ {
		return nil
	}
	before, after, _ := strings.Cut(e.call, "%s")
	return []splice{insertAt(addr.Pos(), before), insertAt(addr.End(), after)}
}

// A wrapResult makes a constructor return a wrapper around its result. The result takes the place of
// %s in with.
type wrapResult struct{ with string }

func (e wrapResult) String() string { return "returns of one result" }

func (e wrapResult) match(n ast.Node, _ []ast.Node) []splice {
	r, ok := n.(*ast.ReturnStmt)
	if !ok || len(r.Results) != 1 {
		return nil
	}

	// types.ExprString would abbreviate a composite literal.
	var result strings.Builder
	if err := format.Node(&result, token.NewFileSet(), r.Results[0]); err != nil {
		return nil
	}
	wrapped := strings.Replace(e.with, "%s", result.String(), 1)
	return []splice{insertAt(r.Pos(), guarded("return "+wrapped)+"\n")}
}

// A widenAssertion replaces the type in a type assertion with an interface that the type
// implements.
type widenAssertion struct {
	typ string
	to  string
}

func (e widenAssertion) String() string { return "assertions of type " + e.typ }

func (e widenAssertion) match(n ast.Node, _ []ast.Node) []splice {
	if a, ok := n.(*ast.TypeAssertExpr); ok && a.Type != nil && types.ExprString(a.Type) == e.typ {
		return []splice{{pos: a.Type.Pos(), end: a.Type.End(), text: e.to}}
	}
	return nil
}
