package plant

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// An Edit replaces text in a source file.
type Edit struct {
	// File is the path of the file, relative to the directory of the running test.
	File string
	// Old must occur in the file exactly once. If it is empty, New replaces the whole file.
	Old string
	// New is the text that replaces Old.
	New string
}

// Overlay applies the edits in order to temporary copies of their files, and returns a value for the
// go command's -overlay flag. It ends the test if an edit no longer matches the source.
func Overlay(tb testing.TB, edits ...Edit) string {
	tb.Helper()
	path, err := writeOverlay(tb.TempDir(), edits)
	if err != nil {
		tb.Fatalf("plant a bug: %v", err)
	}
	return path
}

// GoTest runs go test with the edits and the given arguments in the directory of the running test,
// and returns its output. It ignores the exit status, which does not distinguish a detected bug from
// a compile error: the caller must look for the checker's message.
func GoTest(tb testing.TB, edits []Edit, args ...string) string {
	tb.Helper()
	cmd := exec.CommandContext(tb.Context(), "go", "test", "-count=1", "-vet=off", "-overlay", Overlay(tb, edits...))
	cmd.Args = append(cmd.Args, args...)

	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		tb.Fatalf("run go test: %v", err)
	}
	return string(out)
}

// writeOverlay writes the edited files and their overlay to dir, and returns the overlay's path.
func writeOverlay(dir string, edits []Edit) (string, error) {
	copies := map[string]string{} // the latest copy of each file, by the file's absolute path
	for i, e := range edits {
		original, err := filepath.Abs(e.File)
		if err != nil {
			return "", err
		}
		latest, ok := copies[original]
		if !ok {
			latest = original
		}

		copies[original] = filepath.Join(dir, fmt.Sprintf("%d.go", i))
		if err := e.apply(latest, copies[original]); err != nil {
			return "", err
		}
	}

	overlay, err := json.Marshal(map[string]any{"Replace": copies})
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, overlay, 0o600)
}

// apply writes an edited copy of the file src to dst.
func (e Edit) apply(src, dst string) error {
	source, err := os.ReadFile(src)
	if err != nil {
		return err
	}

	edited := e.New
	if e.Old != "" {
		if n := strings.Count(string(source), e.Old); n != 1 {
			return fmt.Errorf("%s contains %q %d times, want once: adapt the edit to the code", e.File, e.Old, n)
		}
		edited = strings.Replace(string(source), e.Old, e.New, 1)
	}
	return os.WriteFile(dst, []byte(edited), 0o600)
}
