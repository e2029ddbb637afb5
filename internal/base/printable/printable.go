package printable

import (
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf16"
)

// Line escapes text that must stay on one line. It escapes newlines and tabs too.
func Line(text string) string { return escape(text, "") }

// Text escapes text, except for its newlines and tabs.
func Text(text string) string { return escape(text, "\n\t") }

func escape(text, except string) string {
	var b strings.Builder
	for _, r := range text {
		if !unicode.In(r, unicode.Cc, unicode.Cf) || strings.ContainsRune(except, r) {
			// The loop has turned an invalid byte into U+FFFD.
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	return b.String()
}

// A Writer applies [Text] to each write, which must consist of whole characters. It is safe for concurrent use
// if To is.
type Writer struct {
	To io.Writer
}

// Write writes the escaped form of p in one call. It returns 0 if that fails.
func (w Writer) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.To, Text(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}
