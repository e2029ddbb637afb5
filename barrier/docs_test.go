package barrier_test

import (
	"go/doc/comment"
	"go/parser"
	"go/token"
	"os"
	"strings"
	"testing"
)

// The code of the example runs in TestProcessesKeepInStepAcrossRunsAndACrash.
func TestPackageCommentShowsTheCodeOfTheExample(t *testing.T) {
	example, err := os.ReadFile("example_test.go")
	if err != nil {
		t.Fatal(err)
	}
	file, err := parser.ParseFile(token.NewFileSet(), "doc.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }

	found := false
	for _, block := range new(comment.Parser).Parse(file.Doc.Text()).Content {
		code, ok := block.(*comment.Code)
		if !ok || !strings.Contains(code.Text, "barrier.Open") {
			continue
		}

		found = true
		if !strings.Contains(words(string(example)), words(code.Text)) {
			t.Errorf("doc.go shows code that is not in example_test.go:\n%s", code.Text)
		}
	}
	if !found {
		t.Error("doc.go does not show the example")
	}
}
