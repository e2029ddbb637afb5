package twin

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/base/format"
)

func TestReleasedRecordStaysReadable(t *testing.T) {
	const sample = "testdata/dv-founded"
	want := record{Version: 1, Cluster: 1<<64 - 1, Founded: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), Former: 26}
	if got, err := readRecord(sample); err != nil || got != want {
		t.Errorf("readRecord() = %+v, %v, want %+v", got, err, want)
	}

	path := filepath.Join(t.TempDir(), "record")
	if err := want.write(path); err != nil {
		t.Fatal(err)
	}
	released, _ := os.ReadFile(sample)
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, released) {
		t.Errorf("the file is now written as %s (error: %v), want %s", got, err, released)
	}
}

func TestRecordOfLaterReleaseIsNotUsed(t *testing.T) {
	path := filepath.Join(t.TempDir(), "record")
	if err := os.WriteFile(path, []byte(`{"version":2,"cluster":1}`), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := readRecord(path); !errors.Is(err, format.ErrLater) || got != (record{}) {
		t.Errorf("readRecord() = %+v, %v, want %v", got, err, format.ErrLater)
	}
}
