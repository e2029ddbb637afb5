package durable

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Every name seen in a directory listing during a Write must still exist afterwards.
func TestWriteKeepsDirectoryEntriesStable(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "view")
	written := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < 50 && err == nil; i++ {
			err = Write(file, []byte("votes"))
		}
		written <- err
	}()
	listed := map[string]bool{}
	for len(written) == 0 {
		entries, _ := os.ReadDir(dir)
		for _, e := range entries {
			listed[e.Name()] = true
		}
	}
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	for name := range listed {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Fatalf("a listed entry disappeared, which would break a copy of the directory: %v", err)
		}
	}
}

func TestWriteOverwritesLeftoverTempFile(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "view")
	if err := os.WriteFile(file+tempSuffix, []byte("partial content from an interrupted write"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Write(file, []byte("votes")); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(file); string(b) != "votes" {
		t.Errorf("ReadFile() = %q, %v; want the new content", b, err)
	}
	if err := Remove(file); err != nil {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("Remove left files behind: %v", left)
	}
}

// A directory stands in for another user's temporary file, because root could open such a file.
func TestWriteReplacesUnwritableTempFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "view")
	if err := os.Mkdir(file+tempSuffix, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Write(file, []byte("votes")); err != nil {
		t.Error(err)
	}
}

// The incarnation must increase on every start, even if the clock moves backwards or the disk is
// lost.
func TestIncarnationAlwaysIncreases(t *testing.T) {
	file := filepath.Join(t.TempDir(), "incarnation")
	now := time.Unix(1_000_000, 0)
	var last uint64
	for _, clock := range []time.Time{now, now, now.Add(-time.Hour), now.Add(time.Second)} {
		next, err := NextIncarnation(file, clock)
		if err != nil {
			t.Fatal(err)
		}
		if next <= last {
			t.Fatalf("incarnation %d follows %d, want an increase", next, last)
		}
		last = next
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	next, err := NextIncarnation(file, now.Add(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	if next <= last {
		t.Errorf("after losing the file, incarnation %d follows %d, want an increase", next, last)
	}
}

func TestNextIncarnationRejectsBadFile(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "incarnation")
	if err := os.WriteFile(file, []byte("many"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := NextIncarnation(file, time.Now()); err == nil || !strings.Contains(err.Error(), file) {
		t.Errorf("garbage in the file: got %v, want an error that names the file", err)
	}
	if b, _ := os.ReadFile(file); string(b) != "many" {
		t.Errorf("the corrupt file was overwritten with %q", b)
	}
	if _, err := NextIncarnation(filepath.Join(dir, "none", "incarnation"), time.Now()); err == nil {
		t.Error("NextIncarnation succeeded in a missing directory, want an error")
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*.tmp*")); len(left) > 0 {
		t.Errorf("temporary files left behind: %v", left)
	}
}
