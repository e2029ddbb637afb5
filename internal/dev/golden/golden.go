package golden

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite golden files")

// Updating reports whether the -update flag is set.
func Updating() bool { return *update }

// Write replaces the file with text if the -update flag is set, and does nothing otherwise.
func Write(tb testing.TB, path, text string) {
	tb.Helper()
	if !*update {
		return
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		tb.Fatal(err)
	}
}

// Compare fails the test if got differs from the golden file at path. With the -update flag it
// rewrites the file instead.
func Compare(tb testing.TB, path, got string) {
	tb.Helper()
	Write(tb, path, got)

	want, err := os.ReadFile(path)
	if err != nil {
		tb.Fatalf("%v: run go test -update to create the file", err)
	}
	if got != string(want) {
		tb.Errorf("output differs from %s (run go test -update if the change is intended): %s",
			path, difference(string(want), got))
	}
}

func difference(want, got string) string {
	w := strings.Split(want, "\n")
	g := strings.Split(got, "\n")
	for i := range min(len(w), len(g)) {
		if w[i] != g[i] {
			return fmt.Sprintf("line %d\nwant %s\ngot  %s", i+1, w[i], g[i])
		}
	}
	return fmt.Sprintf("%d lines, want %d; full output:\n%s", len(g), len(w), got)
}
