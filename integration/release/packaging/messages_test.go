//go:build e2e

package packaging

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// placeholder represents the variable part of a message that the documentation quotes.
const placeholder = "…"

// minMessage is the minimum number of fixed bytes needed to identify a message.
const minMessage = 12

// Messages returns the error messages that a page documents. These are the headings that consist of
// a single code span.
func Messages(page string) (all []string) {
	for line := range strings.Lines(page) {
		title := strings.TrimLeft(line, "#")
		if title == line {
			continue
		}
		title = strings.TrimSpace(title)
		if inner := strings.Trim(title, "`"); "`"+inner+"`" == title {
			all = append(all, inner)
		}
	}
	return all
}

// CheckMessages reports the messages that match no string constant in texts, and those that are too
// short to identify.
func CheckMessages(messages, texts []string) (faults []string) {
	for _, m := range messages {
		switch {
		case len(strings.ReplaceAll(m, placeholder, "")) < minMessage:
			faults = append(faults, fmt.Sprintf("message %q is too short to search for", m))
		case !occurs(m, texts):
			faults = append(faults, fmt.Sprintf("message %q does not occur in the code", m))
		}
	}
	return faults
}

// occurs reports whether a documented message can come from one of the source code's string
// constants, which are given in texts. The message must either be a substring of a constant, or
// match a format string. In the second case, each variable part of the message must be a
// placeholder or another constant.
func occurs(message string, texts []string) bool {
	for _, t := range texts {
		if strings.Contains(t, message) || fills(message, t, texts) {
			return true
		}
	}
	return false
}

func fills(message, text string, texts []string) bool {
	if !strings.Contains(text, placeholder) || len(strings.ReplaceAll(text, placeholder, "")) < minMessage {
		return false
	}
	parts := strings.Split(text, placeholder)
	for i, p := range parts {
		parts[i] = regexp.QuoteMeta(p)
	}
	m := regexp.MustCompile("^" + strings.Join(parts, "(.+)") + "$").FindStringSubmatch(message)
	if m == nil {
		return false
	}
	return !slices.ContainsFunc(m[1:], func(fill string) bool { return fill != placeholder && !slices.Contains(texts, fill) })
}

// verb matches a fmt verb.
var verb = regexp.MustCompile(`%[-+# 0]*[0-9]*(\.[0-9]+)?[a-zA-Z]`)

// StringConstants returns the string literals in the non-test Go files below the given directories,
// with fmt verbs replaced by placeholders. A concatenation counts as one string, with placeholders
// for the operands that are not literals.
func StringConstants(root string, dirs ...string) (all []string, err error) {
	for _, dir := range dirs {
		err := filepath.WalkDir(filepath.Join(root, dir), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			texts, err := textsOf(path)
			all = append(all, texts...)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

func textsOf(path string) (all []string, err error) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	ast.Inspect(file, func(n ast.Node) bool {
		e, ok := n.(ast.Expr)
		if !ok {
			return true
		}
		text, constant := joined(e)
		if constant {
			all = append(all, verb.ReplaceAllString(text, placeholder))
		}
		return !constant
	})
	return all, nil
}

// joined returns the text of a string literal, or of a concatenation that contains one.
func joined(e ast.Expr) (text string, ok bool) {
	switch e := e.(type) {
	case *ast.BasicLit:
		if e.Kind != token.STRING {
			return "", false
		}
		text, err := strconv.Unquote(e.Value)
		return text, err == nil
	case *ast.BinaryExpr:
		if e.Op != token.ADD {
			return "", false
		}
		left, a := joined(e.X)
		right, b := joined(e.Y)
		if !a {
			left = placeholder
		}
		if !b {
			right = placeholder
		}
		return left + right, a || b
	}
	return "", false
}
