package raftdv

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/raftdv/dv/internal/base/format"
)

// withMembersFile returns a directory that holds only the membership.
func withMembersFile(t *testing.T, content []byte) (dir, file string) {
	dir = t.TempDir()
	file = filepath.Join(dir, "dv-members")
	must(t, os.WriteFile(file, content, 0o600))
	return dir, file
}

// The sample is from a cluster that has added and removed member 26, and has begun to replace 3 with 4.
func TestReleasedMembershipStaysReadable(t *testing.T) {
	sample, err := os.ReadFile("testdata/dv-members")
	must(t, err)
	dir, file := withMembersFile(t, sample)
	d, err := openStateDir(dir, 4096, 1)
	must(t, err)
	defer d.close()

	founders := []uint64{1, 2, 3}
	want := &stateDir{
		ClusterID: 4096,
		Member:    1,
		URLs:      map[uint64]string{26: "http://127.0.0.1:24414"},
		Removed:   []uint64{26},
		Configs: []configRecord{
			{Index: 1, Epoch: 1, Voters: founders},
			{Index: 2, Epoch: 2, Voters: founders},
			{Index: 3, Epoch: 3, Voters: founders},
			{Index: 6, Epoch: 6, Voters: []uint64{1, 2, 3, 26}},
			{Index: 7, Epoch: 7, Voters: founders},
			{Index: 10, Epoch: 9, Voters: []uint64{1, 2, 4}, Outgoing: founders},
		},

		file:  file,
		saved: sample,
		lock:  d.lock,
	}
	if !reflect.DeepEqual(d, want) {
		t.Errorf("the membership is %+v, want %+v", d, want)
	}

	must(t, d.save())
	if got, _ := os.ReadFile(file); !bytes.Equal(got, sample) {
		t.Errorf("the file is now written as %s", got)
	}
}

func TestMembershipOfLaterVersionIsReportedAndKept(t *testing.T) {
	const later = `{"version":2,"cluster_id":4096,"member":1}`
	dir, file := withMembersFile(t, []byte(later))

	if _, err := openStateDir(dir, 4096, 1); !errors.Is(err, format.ErrLater) {
		t.Errorf("openStateDir() = %v, want ErrLater", err)
	}
	if got, _ := os.ReadFile(file); string(got) != later {
		t.Errorf("the file has become %s", got)
	}
}

// The sample is from a single member that was asked to remove itself.
func TestReleasedListOfChangesStaysReadable(t *testing.T) {
	sample, err := os.ReadFile("testdata/dv-changes")
	must(t, err)
	a, err := readAppliedChanges("testdata")
	must(t, err)

	want := []appliedChange{{Index: 1, Term: 1}, {Index: 7, Term: 2, Rejected: true}}
	if !reflect.DeepEqual(a.Changes, want) {
		t.Errorf("the changes are %+v, want %+v", a.Changes, want)
	}

	dir := t.TempDir()
	a, err = readAppliedChanges(dir)
	must(t, err)
	must(t, a.replace(want))
	if got, _ := os.ReadFile(filepath.Join(dir, "dv-changes")); !bytes.Equal(got, sample) {
		t.Errorf("the file is now written as %s", got)
	}
}

func TestUnreadableListOfChangesIsReportedAndKept(t *testing.T) {
	for content, want := range map[string]string{`{"version":2}`: format.ErrLater.Error(), `{"vers`: "is corrupt"} {
		rc, cfg := single(t)
		file := filepath.Join(cfg.Dir, "dv-changes")
		must(t, os.WriteFile(file, []byte(content), 0o600))

		_, err := RestartNode(rc, cfg)
		wantError(t, err, want)
		if got, _ := os.ReadFile(file); string(got) != content {
			t.Errorf("the file has become %s", got)
		}
	}
}
