package space

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestPathsOfOneFileSystemHaveTheMembersID(t *testing.T) {
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("/proc", link); err != nil {
		t.Fatal(err)
	}

	id := FileSystemOf(t.TempDir()).ID
	if other := measureWAL(t.TempDir()).ID; id == "" || other != id {
		t.Errorf("two directories of one file system have the IDs %q and %q", id, other)
	}
	if FileSystemOf(link).ID == id {
		t.Error("a link to another file system has the ID of its own")
	}
	if got := FileSystemOf(filepath.Join(link, "missing")).ID; got != "" {
		t.Errorf("a missing path has the ID %q", got)
	}
}

func TestIDDependsOnBootAndDevice(t *testing.T) {
	boot := []byte("5b0f2c1e-7d4a-4c57-9a43-0c6f1f6f2a11\n")
	otherBoot := []byte("5b0f2c1e-7d4a-4c57-9a43-0c6f1f6f2a12\n")
	if id := identify(boot, 1); id == "" || id == identify(otherBoot, 1) || id == identify(boot, 2) {
		t.Errorf("the ID %q is empty, or also that of another boot or device", id)
	}

	// A container may mask the file.
	for _, masked := range []string{"", "\n", "00000000-0000-0000-0000-000000000000\n"} {
		if id := identify([]byte(masked), 1); id != "" {
			t.Errorf("the boot %q gives the ID %q, want none", masked, id)
		}
	}
}

func TestInodesAreKnownOnlyIfTheyAreLimited(t *testing.T) {
	for name, tc := range map[string]struct {
		fs   unix.Statfs_t
		want bool
	}{
		"ext4":  {unix.Statfs_t{Type: unix.EXT4_SUPER_MAGIC, Files: 100}, true},
		"btrfs": {unix.Statfs_t{}, false},
		"FUSE":  {unix.Statfs_t{Type: unix.FUSE_SUPER_MAGIC, Files: 100}, false},
	} {
		if got := describe(&tc.fs, "").FreeInodes != nil; got != tc.want {
			t.Errorf("%s: the free inodes are known: %t, want %t", name, got, tc.want)
		}
	}
}
