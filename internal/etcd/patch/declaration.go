package patch

import (
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/scanner"
	"go/token"
	"io/fs"
	"path"
	"strings"
)

// A declaration is the source of a function, method, type, constant or variable, without its doc comment.
// The zero value stands for one that does not exist.
type declaration struct {
	file string // relative to the root of the module
	text string
}

// declarationsIn returns the declarations of the package in the directory pkg, by their names. It ignores
// build constraints, and joins the declarations that have the same name.
func declarationsIn(tree fs.FS, pkg string) (map[string]declaration, error) {
	names, err := fs.Glob(tree, path.Join(pkg, "*.go"))
	if err != nil {
		return nil, err
	}

	all := map[string]declaration{}
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parseFile(tree, name)
		if err != nil {
			return nil, err
		}
		for decl, n := range f.declarations {
			text := f.text[n.Pos()-f.syntax.FileStart : n.End()-f.syntax.FileStart]
			all[decl] = declaration{file: name, text: all[decl].text + string(text) + "\n"}
		}
	}
	return all, nil
}

// declarations yields the top-level declarations of f with their names. Each member of a group stands alone.
func (f *sourceFile) declarations(yield func(string, ast.Node) bool) {
	for _, d := range f.syntax.Decls {
		nodes := []ast.Node{d}
		if group, ok := d.(*ast.GenDecl); ok {
			nodes = nil
			for _, spec := range group.Specs {
				nodes = append(nodes, spec)
			}
		}

		for _, n := range nodes {
			name := declared(n)
			if value, ok := n.(*ast.ValueSpec); ok {
				name = value.Names[0].Name
			}
			if name != "" && !yield(name, n) {
				return
			}
		}
	}
}

// digest returns a hash of the tokens of d, which neither comments nor line breaks affect. It hashes their
// spelling, because the numbers of tokens, the syntax tree and gofmt's output can change with the version of Go.
func (d declaration) digest() string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(d.text)), []byte(d.text), nil, 0)

	h := sha256.New()
	separator := "" // a comma or semicolon that has not been hashed yet
	for {
		_, tok, spelling := s.Scan()
		switch tok {
		case token.EOF:
			return fmt.Sprintf("%x", h.Sum(nil)[:16])
		case token.COMMA, token.SEMICOLON:
			// The header of a for statement can have two in a row.
			separator += tok.String()
			continue
		case token.RPAREN, token.RBRACK, token.RBRACE:
			// A list ends with a separator only if its closing bracket is on the next line.
			separator = ""
		}

		if spelling == "" {
			spelling = tok.String()
		}
		fmt.Fprintln(h, separator, spelling)
		separator = ""
	}
}
