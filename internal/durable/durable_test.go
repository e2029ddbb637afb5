package durable

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// Whoever lists the folder while a file is replaced finds those names afterwards, too.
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
			t.Fatalf("a copy of the folder would fail: %v", err)
		}
	}
}

func TestWriteOverwritesLeftoverTempFile(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "view")
	if err := os.WriteFile(file+tempSuffix, []byte("half of something longer"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := Write(file, []byte("votes")); err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(file); string(b) != "votes" {
		t.Errorf("the file holds %q, %v", b, err)
	}
	if err := Remove(file); err != nil {
		t.Fatal(err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("Remove left %v", left)
	}
}

// What is in the way of the next write cannot be opened: a folder stands in for another user's file, which root could open.
func TestWriteReplacesUnwritableTempFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "view")
	if err := os.Mkdir(file+tempSuffix, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Write(file, []byte("votes")); err != nil {
		t.Error(err)
	}
}

// Incarnations of a member rise with each start, also when its clock falls or
// its disk is lost.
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
			t.Fatalf("incarnation %d after %d", next, last)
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
		t.Errorf("incarnation %d after %d, with the disk lost", next, last)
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
		t.Errorf("a bad file was changed to %q", b)
	}
	if _, err := NextIncarnation(filepath.Join(dir, "none", "incarnation"), time.Now()); err == nil {
		t.Error("a missing directory was no error")
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*.tmp*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}
