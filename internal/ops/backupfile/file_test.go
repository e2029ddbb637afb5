package backupfile

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// begin returns a backup at path, to which content has been written.
func begin(t *testing.T, path, content string) *File {
	t.Helper()
	f, err := Create(path)
	must(t, err)
	t.Cleanup(f.Discard)

	_, err = f.Write([]byte(content))
	must(t, err)
	return f
}

func wantFiles(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	must(t, err)

	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("the directory has the files %q, want %q", got, want)
	}
}

func wantContent(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("%s holds %q (%v), want %q", path, got, err, want)
	}
}

func TestNameShowsTrust(t *testing.T) {
	for _, tt := range []struct {
		chosen string
		trust  Trust
		want   string
	}{
		{"backup.db", Sound, "backup.db"},
		{"backup.db", Doubtful, "backup.doubtful.db"},
		{"backup.db", Overruled, "backup.overruled.doubtful.db"},
		{"backup", Doubtful, "backup.doubtful"},
		{"undoubtful.db", Sound, "undoubtful.db"},
		{"", Sound, "etcd-c1-20270102T030405.000Z.db"},
		{"", Doubtful, "etcd-c1-20270102T030405.000Z.doubtful.db"},
	} {
		dir := t.TempDir()
		label := Label{Cluster: "c1", Time: time.Date(2027, 1, 2, 3, 4, 5, 0, time.UTC), Trust: tt.trust}
		path, err := begin(t, filepath.Join(dir, tt.chosen), "data").Publish(label)
		must(t, err)

		wantFiles(t, dir, tt.want)
		wantContent(t, path, "data")
		if IsDoubtful(path) != (tt.trust != Sound) {
			t.Errorf("IsDoubtful(%q) = %v", path, IsDoubtful(path))
		}
	}
}

func TestResetAndDiscardLeaveNothing(t *testing.T) {
	dir := t.TempDir()
	f := begin(t, filepath.Join(dir, "backup.db"), "a long first attempt")
	must(t, f.Close())
	must(t, f.Reset())

	_, err := f.Write([]byte("second"))
	must(t, err)
	path, err := f.Publish(Label{})
	must(t, err)
	begin(t, path, "third").Discard()

	wantFiles(t, dir, "backup.db")
	wantContent(t, path, "second")
}

func TestPartialFileOpensWithBbolt(t *testing.T) {
	f := begin(t, t.TempDir(), "")
	db, err := bolt.Open(f.PartialPath(), 0, &bolt.Options{Timeout: time.Nanosecond})
	must(t, err)
	must(t, db.Close())

	path, err := f.Publish(Label{})
	must(t, err)
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		t.Errorf("the published file lacks what bbolt has written: %v", err)
	}
}

func TestLinkIsReplacedAsByEtcdctl(t *testing.T) {
	dir := t.TempDir()
	old := filepath.Join(dir, "old.db")
	link := filepath.Join(dir, "latest.db")
	must(t, os.WriteFile(old, []byte("old"), 0o600))
	must(t, os.Symlink(old, link))

	_, err := begin(t, link, "new").Publish(Label{})
	must(t, err)
	wantContent(t, old, "old")
	wantContent(t, link, "new")
}

func TestErrorNamesDestination(t *testing.T) {
	dir := t.TempDir()
	f := begin(t, dir, "data")
	must(t, os.Remove(f.PartialPath()))

	_, err := f.Publish(Label{})
	if !errors.Is(err, ErrWrite) || !strings.Contains(err.Error(), "to "+dir+":") {
		t.Errorf("the error is %v", err)
	}
}
