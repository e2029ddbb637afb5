package testenv

import (
	"os"
	"testing"
)

// ShortTempDir is like t.TempDir, but the path does not contain the test's name. Use it for
// directories that will hold Unix sockets, whose paths are limited to about 100 bytes.
func ShortTempDir(t testing.TB) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "dv")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}
