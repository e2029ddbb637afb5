package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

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

// unfinished has a remedy for each context in which the parser notices only later that something is missing.
var unfinished = map[string]string{
	"while parsing a flow sequence":  "this list lacks a comma or its closing ]",
	"while parsing a flow mapping":   "this mapping lacks a comma or its closing }",
	"while scanning a quoted scalar": "this text lacks its closing quote, or has an invalid escape",
	"while scanning a simple key":    "write a colon and a space after the key",
}

// explain converts an error of the parser.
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
	if remedy, ok := unfinished[e.ContextMsg]; ok {
		return &Mistake{e.ContextMark.Line, e.ContextMark.Column,
			fmt.Sprintf("%s in line %d: %s", cause, e.Mark.Line, remedy)}
	}

	// The scanner reads ahead of the parser, so it can fail at a mere consequence of an unclosed bracket.
	characters := bytes.Runes(text) // The index counts these.
	at := min(e.Mark.Index, len(characters))
	before, rest := characters[:at], characters[at:]
	if e.Stage == yaml.ScannerStage && e.ContextMsg == "" && len(rest) > 0 {
		if _, earlier := Parse([]byte(string(before))); earlier != nil && earlier.Line < e.Mark.Line {
			return earlier
		}
	}

	switch {
	case len(rest) > 0 && rest[0] == '\t':
		cause = "invalid YAML: found a tab: indent with spaces"
	case e.ContextMsg == "while parsing a block mapping", e.ContextMsg == "while parsing a block collection":
		cause += ": check the indentation"
	}
	return &Mistake{e.Mark.Line, e.Mark.Column, cause}
}
