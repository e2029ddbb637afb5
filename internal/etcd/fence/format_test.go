package fence

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/internal/base/format"
)

func TestReleasedFenceStaysReadable(t *testing.T) {
	const sample = "testdata/fence-1"
	want := Fence{Revision: 1616000000000, WALDir: "/var/lib/etcd-wal", Cleared: true}
	if got, err := Read(sample); err != nil || got == nil || *got != want {
		t.Errorf("Read() = %+v, %v, want %+v", got, err, want)
	}

	if content, _ := os.ReadFile(sample); !bytes.Equal(want.Encode(), content) {
		t.Errorf("the file is now written as %s, want %s", want.Encode(), content)
	}
}

func TestOnlyFenceOfKnownVersionIsRead(t *testing.T) {
	read := func(content string) (*Fence, error) {
		path := filepath.Join(t.TempDir(), "db")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return Read(path)
	}

	for _, other := range []string{"", "{}", string(make([]byte, 2*maxSize))} {
		if f, err := read(other); f != nil || err != nil {
			t.Errorf("for another file of %d bytes, Read() = %+v, %v, want neither", len(other), f, err)
		}
	}
	if _, err := read(heading + `{"version":2}`); !errors.Is(err, format.ErrLater) {
		t.Errorf("for a later version, Read() returned %v, want %v", err, format.ErrLater)
	}
	if _, err := read(heading + `{"vers`); err == nil {
		t.Error("Read() has accepted a truncated fence")
	}
}
