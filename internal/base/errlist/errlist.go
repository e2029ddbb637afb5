package errlist

import (
	"errors"
	"fmt"
)

// A List holds the errors that a check has found. Pass its elements to errors.Join.
type List []error

// Add appends an error, formatted as by fmt.Errorf.
func (l *List) Add(format string, args ...any) { *l = append(*l, fmt.Errorf(format, args...)) }

// AddIf is like Add, but does nothing unless bad is true.
func (l *List) AddIf(bad bool, format string, args ...any) {
	if bad {
		l.Add(format, args...)
	}
}

// Require is like AddIf, but appends the error unless ok is true.
func (l *List) Require(ok bool, format string, args ...any) { l.AddIf(!ok, format, args...) }

// Wrap joins the errors, each preceded by kind. It returns nil if there are none.
func (l List) Wrap(kind error) error {
	var wrapped List
	for _, err := range l {
		wrapped.AddIf(err != nil, "%w: %w", kind, err)
	}
	return errors.Join(wrapped...)
}
