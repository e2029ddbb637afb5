package backup

import (
	"errors"
	"fmt"

	"github.com/dustin/go-humanize"

	"github.com/raftdv/dv/internal/etcd/space"
	"github.com/raftdv/dv/internal/ops/survey"
)

// measureAfter is the number of bytes after which the free space is measured again, because others may write too. It is
// less than the margin in survey.MinWALSpace.
const measureAfter = 16 << 20

var errStarves = errors.New("no backup was saved, because it would starve a member")

// A room guards the free space of the members that are known to use the file system of a backup.
type room struct {
	dir     string
	measure func(path string) space.FileSystem
	tenants []*survey.Member
}

func newRoom(dir string, members []*survey.Member, measure func(string) space.FileSystem) room {
	r := room{dir: dir, measure: measure}
	id := measure(dir).ID
	for _, m := range members {
		if id == "" || m.State == nil || m.State.Space == nil {
			continue
		}
		if s := m.State.Space; s.WALFileSystem == id || s.DataFileSystem == id {
			r.tenants = append(r.tenants, m)
		}
	}
	return r
}

// free returns the free space, and false if it is unknown or no member is known to depend on it.
func (r room) free() (uint64, bool) {
	if len(r.tenants) == 0 {
		return 0, false
	}
	if free := r.measure(r.dir).Free; free != nil {
		return *free, true
	}
	return 0, false
}

// check returns an error if the members would lack space after size more bytes. The segment that a member has reserved
// does not count, because it reserves the next one as soon as it uses that.
func (r room) check(size uint64) error {
	needed := uint64(len(r.tenants)) * survey.MinWALSpace
	free, known := r.free()
	if !known || free >= size+needed {
		return nil
	}

	return fmt.Errorf("%w: %s is on the file system of %s, which needs %s for its WAL, and the backup would leave %s: "+
		"make room, or name a destination on another file system",
		errStarves, r.dir, labels(r.tenants), humanize.Bytes(needed), humanize.Bytes(free-min(size, free)))
}

// warnings says whether the members are now low on space.
func (r room) warnings() []string {
	free, known := r.free()
	if !known || free >= survey.LowSpace {
		return nil
	}
	return []string{fmt.Sprintf("%s is on the file system of %s, which has only %s left: keep the backups elsewhere",
		r.dir, labels(r.tenants), humanize.Bytes(free))}
}
