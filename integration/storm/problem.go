package storm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// A Problem is one error in a specification, with its position.
type Problem struct {
	Line, Column int
	// Where is the path within the specification, such as matrix.members[1]. It is empty for the
	// whole document.
	Where string
	// What describes the error and the allowed values.
	What string
}

// A SpecError lists all problems in a specification.
type SpecError struct {
	File     string
	Problems []Problem
}

func (e *SpecError) Error() string {
	var lines []string
	for _, p := range e.Problems {
		where := p.Where
		if where != "" {
			where += ": "
		}
		lines = append(lines, fmt.Sprintf("%s:%d:%d: %s%s", e.File, p.Line, p.Column, where, p.What))
	}
	return strings.Join(lines, "\n")
}

// sorted sorts problems by position.
func sorted(all []Problem) []Problem {
	slices.SortStableFunc(all, func(a, b Problem) int {
		return cmp.Or(a.Line-b.Line, a.Column-b.Column)
	})
	return all
}
