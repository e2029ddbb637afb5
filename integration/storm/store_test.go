package storm

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func storeSpec(t *testing.T) *Spec {
	t.Helper()
	s, err := Parse("s.yaml", []byte("name: s\nclaim: x\nmatrix: {transport: dv}\nseeds: {count: 5}\nexpect: [failed.sum = 0]\n"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// openStore must not modify a results file that it rejects.
func TestRejectedResultsFileIsUnchanged(t *testing.T) {
	s := storeSpec(t)
	for name, text := range map[string]string{
		"other columns": "trial,seed\n",
		"other results": line(s.header()) + "1,2,3\n",
	} {
		dir := t.TempDir()
		file := filepath.Join(dir, resultsFile)
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if _, err := openStore(s, Shard{1, 1}, Simulated, dir); err == nil {
			t.Errorf("%s: openStore() succeeded, want an error", name)
		}
		if b, err := os.ReadFile(file); err != nil || string(b) != text {
			t.Errorf("%s: file changed to %q, error %v", name, b, err)
		}
	}
}

// A result whose write failed does not count as done, and is run again by the next run.
func TestResultIsNotMarkedDoneIfWritingItFails(t *testing.T) {
	s, dir := storeSpec(t), t.TempDir()
	st, err := openStore(s, Shard{1, 1}, Simulated, dir)
	if err != nil {
		t.Fatal(err)
	}
	add := func(i uint64) error { r := failed(i, "x"); return st.add(&r) }
	if err := errors.Join(add(0), add(2)); err != nil {
		t.Fatal(err)
	}
	if err := st.journal.Close(); err != nil { // makes the next write fail
		t.Fatal(err)
	}
	if err := add(1); err == nil || st.done(1) {
		t.Errorf("add() after the journal was closed = %v, want an error and no recorded result", err)
	}
	again, err := openStore(s, Shard{1, 1}, Simulated, dir)
	if err != nil {
		t.Fatal(err)
	}
	if !again.done(0) || again.done(1) || !again.done(2) {
		t.Errorf("%v", again.lines)
	}
	if err := again.close(); err != nil {
		t.Error(err)
	}
}

// Only one process at a time may write to a directory.
func TestRunRejectsLockedDirectory(t *testing.T) {
	s, dir := storeSpec(t), t.TempDir()
	try := func(i uint64) (Result, error) { return failed(i, ""), nil }
	run := func() error {
		return s.Run(t.Context(), RunConfig{Dir: dir, New: func() (Runner, error) { return tryFunc(try), nil }})
	}
	unlock, err := lock(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := run(); !errors.Is(err, ErrLocked) {
		t.Errorf("Run() on a locked directory = %v, want ErrLocked", err)
	}
	unlock()
	if err := run(); err != nil {
		t.Errorf("Run() after unlocking = %v, want nil", err)
	}
}
