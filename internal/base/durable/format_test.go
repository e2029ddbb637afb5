package durable

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestReleasedIncarnationFileStaysReadable(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "dv-incarnation")

	// With this clock, the number can come only from the file.
	const want = 1799216819413081
	if got, err := NextIncarnation(file, time.Unix(0, 0)); got != want || err != nil {
		t.Errorf("NextIncarnation() = %d, %v, want %d", got, err, uint64(want))
	}
	if text, _ := os.ReadFile(file); string(text) != "1799216819413081\n" {
		t.Errorf("the file has become %q", text)
	}
}
