package recovery

import (
	"errors"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/raftdv/dv/internal/base/durable"
)

// An owner is the user and the group of a member's files.
type owner struct{ uid, gid int }

// ownerOf returns the owner that the member in dir needs. That is the owner of the data directory, or of the nearest
// parent that exists. If that is root, as for a volume of a container, the owner of the old database is a better guess.
// Only root can give files away.
func ownerOf(dir Directory) owner {
	if os.Geteuid() != 0 {
		return owner{uid: os.Geteuid(), gid: -1}
	}

	path := dir.Data
	for !exists(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}

	var o owner
	for _, candidate := range []string{path, dir.database()} {
		if info, err := os.Stat(candidate); err == nil && o.uid == 0 {
			stat := info.Sys().(*syscall.Stat_t)
			o = owner{uid: int(stat.Uid), gid: int(stat.Gid)}
		}
	}
	return o
}

func (o owner) String() string {
	uid := strconv.Itoa(o.uid)
	if u, err := user.LookupId(uid); err == nil {
		return u.Username
	}
	return "user " + uid
}

// take durably gives the file at path to the owner.
func (o owner) take(path string) error {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	if os.Geteuid() == 0 {
		if err := file.Chown(o.uid, o.gid); err != nil {
			return err
		}
	}
	return file.Sync()
}

// takeAll calls take for everything in the tree at root.
func (o owner) takeAll(root string) error {
	return filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return o.take(path)
	})
}

// mkdirAll durably creates a directory and its parents, unless they exist. None appears with another owner, from
// which a repeated restore would draw the wrong conclusion.
func (o owner) mkdirAll(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	parent := filepath.Dir(path)
	if err := o.mkdirAll(parent); err != nil {
		return err
	}

	temporary := path + ".mkdir.tmp"
	if err := os.MkdirAll(temporary, 0o700); err != nil {
		return err
	}
	if err := o.take(temporary); err != nil {
		return err
	}
	if err := os.Rename(temporary, path); err != nil {
		return err
	}
	return durable.SyncDir(parent)
}
