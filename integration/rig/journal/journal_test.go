package journal

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOpenResumesAndDropsPartialLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "results")
	begin := func() (j *Journal, head string, all []string) {
		t.Helper()
		j, err := Open(path, "head", func(line []byte) error {
			head = string(line)
			return nil
		}, func(line []byte) error {
			all = append(all, string(line))
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return j, head, all
	}
	j, head, all := begin()
	if head != "" || all != nil {
		t.Errorf("a new journal has header %q and results %q, want none", head, all)
	}
	for _, n := range []int{1, 2} {
		if err := j.Add(n); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := j.file.WriteString("3, but killed"); err != nil {
		t.Fatal(err)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"1\n2\n", "1\n2\n4\n"} {
		if j, head, all = begin(); head != "\"head\"\n" || strings.Join(all, "") != want {
			t.Errorf("header = %q, results = %q, want results %q", head, all, want)
		}
		if err := errors.Join(j.Add(4), j.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOpenLeavesRejectedFileUnchanged(t *testing.T) {
	path, text := filepath.Join(t.TempDir(), "results"), "\"other\"\n1\n"
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	other := errors.New("another run")
	if _, err := Open(path, "head", func([]byte) error { return other }, nil); !errors.Is(err, other) ||
		!strings.Contains(err.Error(), path) {
		t.Errorf("Open() = %v, want the error of checkHeader and the path", err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != text {
		t.Errorf("file contains %q, %v; want it unchanged", got, err)
	}
}

// After a failed write nothing more is appended, so that a partial line remains the last line.
func TestAddFailsAfterWriteError(t *testing.T) {
	path := filepath.Join(t.TempDir(), "results")
	j, err := Open(path, "head", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	readOnly, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer readOnly.Close()
	for _, file := range []*os.File{readOnly, j.file} {
		j.file = file
		if err := j.Add(1); err == nil {
			t.Error("Add() = nil, want the write error")
		}
	}
}

func TestTwoWritersShareOneFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "results")
	a, errA := OpenLines(path, nil, nil, nil)
	b, errB := OpenLines(path, nil, nil, nil)
	if err := errors.Join(errA, errB, a.Add(1), b.Add(2), a.Add(3), a.Close(), b.Close()); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "1\n2\n3\n" {
		t.Errorf("file contains %q, %v; want the three results in order", got, err)
	}
}

func TestNilJournalDiscardsResults(t *testing.T) {
	var j *Journal
	if err := errors.Join(j.Add(1), j.Close()); err != nil {
		t.Error(err)
	}
}

func TestEndlessLineIsRefused(t *testing.T) {
	zeros, err := os.Open("/dev/zero")
	if err != nil {
		t.Fatal(err)
	}
	defer zeros.Close()

	if _, err := Read(zeros, nil, nil); err == nil || !strings.Contains(err.Error(), "limit of 64 MiB") {
		t.Errorf("Read() = %v, want an error that states the limit", err)
	}
}
