package barrier_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

var goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")

// The code of the example runs in TestProcessesKeepInStepAcrossRunsAndACrash.
func TestDocumentsShowTheCodeOfTheExample(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	words := func(code string) string { return strings.Join(strings.Fields(code), " ") }

	example := words(read("example_test.go"))
	found := false
	for _, page := range []string{"../README.md", "../docs/library/barrier.md"} {
		for _, match := range goBlock.FindAllStringSubmatch(read(page), -1) {
			code := match[1]
			if !strings.Contains(code, "barrier.Open") {
				continue
			}

			found = true
			if !strings.Contains(example, words(code)) {
				t.Errorf("%s shows code that is not in example_test.go:\n%s", page, code)
			}
		}
	}
	if !found {
		t.Error("no page shows the example")
	}
}
