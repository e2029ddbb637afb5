package backup

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/internal/etcd/space"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

func TestBackupFailsOnlyIfItIsKnownToStarveMember(t *testing.T) {
	for name, tt := range map[string]struct {
		member  status.Space
		id      string // of the destination
		spare   int    // what the backup leaves beyond the member's need
		starves bool
	}{
		"WAL":                {member: status.Space{WALFileSystem: "a"}, id: "a", spare: -1, starves: true},
		"database":           {member: status.Space{DataFileSystem: "a"}, id: "a", spare: -1, starves: true},
		"just enough":        {member: status.Space{WALFileSystem: "a"}, id: "a"},
		"other file system":  {member: status.Space{WALFileSystem: "b"}, id: "a", spare: -1},
		"neither identified": {spare: -1},
	} {
		t.Run(name, func(t *testing.T) {
			c := newFakeCluster(t)
			c.members[0].space = &tt.member // It is not the member that gives the backup.
			content := bytes.Join(c.members[1].parts, nil)
			c.members[1].parts = [][]byte{content[:len(content)-32], content[len(content)-32:]}

			const old = "etcd-c1-20200101T000000.000Z.db"
			must(t, os.WriteFile(filepath.Join(c.dir, old), content, 0o600))

			free := uint64(survey.MinWALSpace + len(content) - 32 + tt.spare)
			measure := func(string) space.FileSystem { return space.FileSystem{ID: tt.id, Free: &free} }
			_, err := c.save(t.Context(), Options{Path: c.dir, Keep: 1, measure: measure}, 2)
			if !tt.starves {
				must(t, err)
				return
			}

			wantText(t, err, c.dir+" is on the file system of m1")
			c.wantFiles(old)
			if n := c.snapshots.Load(); n != 1 {
				t.Errorf("%d downloads have begun", n)
			}
		})
	}
}

func TestBackupEndsIfOthersTakeTheSpaceMeanwhile(t *testing.T) {
	c := newFakeCluster(t)
	m := c.members[1]
	m.space = &status.Space{WALFileSystem: "a"}
	for range measureAfter >> 20 {
		m.parts = append(m.parts, make([]byte, 1<<20))
	}

	const other = "etcd-c2-20200101T000000.000Z.db"
	must(t, os.WriteFile(filepath.Join(c.dir, other), nil, 0o600))

	free := uint64(survey.LowSpace)
	_, err := c.save(t.Context(), Options{
		Path:     c.dir,
		Keep:     1,
		Progress: func(uint64, uint64, string) { free = survey.MinWALSpace - 1 },
		measure:  func(string) space.FileSystem { return space.FileSystem{ID: "a", Free: &free} },
	}, 2)
	if !errors.Is(err, errStarves) {
		t.Errorf("the error is %v", err)
	}
	wantText(t, err, "no longer need, such as "+filepath.Join(c.dir, other))
	c.wantFiles(other)
}
