package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

const (
	// MaxSize is the maximum size of a file in bytes.
	MaxSize = 1 << 20
	// MaxNodes is the maximum number of keys, values and collections in a file.
	MaxNodes = 10_000
)

// Read returns the text of a file without its byte order mark, and converts it from UTF-16 if the mark says so. It
// refuses a file that exceeds MaxSize without reading the rest.
func Read(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	text, err := io.ReadAll(io.LimitReader(f, MaxSize+1))
	if err != nil {
		return nil, err
	}
	if len(text) > MaxSize {
		return nil, fmt.Errorf("%s exceeds the limit of %d MiB: check that it is the right file", path, MaxSize>>20)
	}

	text, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), text)
	return text, err
}

// A Mistake is the reason why a text cannot be parsed. Lines and columns count from 1.
type Mistake struct {
	Line   int
	Column int
	Cause  string
}

// Parse returns the root of the only document in text, or nil if there is none. The text must be in UTF-8.
func Parse(text []byte) (*yaml.Node, *Mistake) {
	var root *yaml.Node
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document yaml.Node
		switch err := decoder.Decode(&document); {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			return nil, explain(text, err)
		case root != nil:
			return nil, &Mistake{document.Line, document.Column, "unexpected second document: put it in its own file"}
		}

		root = document.Content[0]
		if n := countNodes(root); n > MaxNodes {
			cause := fmt.Sprintf("the file has %d keys and values, but the limit is %d: split it", n, MaxNodes)
			return nil, &Mistake{root.Line, root.Column, cause}
		}
	}
}

func countNodes(n *yaml.Node) int {
	count := 1
	for _, child := range n.Content {
		count += countNodes(child)
	}
	return count
}

// maxQuoted bounds the characters of a line that a Mistake quotes.
const maxQuoted = 100

// quoteAdvice is true of every file, whatever its mistake.
const quoteAdvice = `put text that contains punctuation in single quotes as a whole, like 'Why: is it "fast"?'`

// explain converts an error of the parser. It does not guess the cause, which can precede the line at which the parser
// has failed.
func explain(text []byte, err error) *Mistake {
	e, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return &Mistake{1, 1, "invalid YAML: " + err.Error()}
	}
	cause := "invalid YAML: " + e.Message

	if e.Stage == yaml.ReaderStage {
		lines := bytes.Split(text[:min(e.Mark.Index, len(text))], []byte("\n"))
		return &Mistake{len(lines), len(lines[len(lines)-1]) + 1, cause + ": save the file as plain text in UTF-8"}
	}

	// The context is the bracket, quote or key that the parser could not finish, unless it is a whole block.
	at := e.Mark
	where := "in or before"
	if e.ContextMark.Line > 0 && e.ContextMark.Line < at.Line && unfinished(e.ContextMsg) {
		at = e.ContextMark
		where = "in or after"
	}

	// The parser may fail at the end of the file, which is no line.
	lines := strings.Split(strings.TrimRight(string(text), "\r\n"), "\n")
	number := min(max(at.Line, 1), len(lines))
	line := strings.TrimRight(lines[number-1], " \r")

	advice := quoteAdvice
	if strings.HasPrefix(strings.TrimLeft(line, " "), "\t") {
		advice = "indent with spaces, not with tabs"
	}
	return &Mistake{number, max(at.Column, 1), fmt.Sprintf("%s, %s the line %s: %s", cause, where, quote(line), advice)}
}

// unfinished reports whether the parser notices only later, in the given context, that something is missing.
func unfinished(context string) bool {
	return strings.Contains(context, "flow") || strings.Contains(context, "quoted") || strings.Contains(context, "key")
}

// quote returns the beginning of a line, with visible tabs and control characters.
func quote(line string) string {
	line = strings.TrimLeft(line, " ")
	if characters := []rune(line); len(characters) > maxQuoted {
		line = string(characters[:maxQuoted]) + "…"
	}
	if strings.Contains(line, "\t") {
		return strconv.Quote(line)
	}
	return fmt.Sprintf("%#q", line)
}
