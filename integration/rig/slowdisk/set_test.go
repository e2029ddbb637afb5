//go:build long

package slowdisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newSet(t *testing.T, m Model) (s *Set, dir string) {
	t.Helper()
	testenv.Require(t, testenv.SlowDisks()...)
	dir = testenv.ShortTempDir(t)
	s, err := New(m)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s, dir
}

// shell starts a script in the directory of d. The returned function reads what the script has printed.
func shell(t *testing.T, d *Disk, script string) (*cluster.Process, func() string) {
	t.Helper()
	log := filepath.Join(t.TempDir(), "log")
	p, err := cluster.StartProcess("sh", []string{"-ec", `cd "$0"; ` + script, d.Dir()}, os.Environ(), log, d.Prepare)
	must(t, err)
	return p, func() string {
		text, _ := os.ReadFile(log)
		return string(text)
	}
}

func TestSyncTakesAtLeastTheDelayOfItsOwnDisk(t *testing.T) {
	const delay = 200 * time.Millisecond
	for _, kind := range []Kind{Sync, Block} {
		t.Run(string(kind), func(t *testing.T) {
			s, dir := newSet(t, Model{kind, 0})
			for _, name := range []string{"slow", "fast"} {
				_, err := s.Add(filepath.Join(dir, name))
				must(t, err)
			}
			s.Disk(0).SetDelay(delay)
			s.Disk(1).SetDelay(0)
			begin := time.Now()
			p, output := shell(t, s.Disk(0), "fallocate -l 4096 file; echo x >>file; sync file; echo done")
			poll.Until(t, "the script has ended", func() bool { return !p.Running() })
			if took := time.Since(begin); output() != "done\n" || took < delay*8/10 {
				t.Errorf("the script printed %q after %v", output(), took)
			}
		})
	}
}

func TestPowerCutKeepsOnlyWhatWasSynced(t *testing.T) {
	s, dir := newSet(t, Model{Block, time.Millisecond})
	d, err := s.Add(dir)
	must(t, err)
	p, output := shell(t, d, "echo x >synced; sync synced .")
	poll.Until(t, "the script has ended", func() bool { return !p.Running() })
	if output() != "" {
		t.Fatal(output())
	}
	must(t, s.CutPower())
	p, output = shell(t, d, "echo x >late; echo $$; exec sync late .")
	var pid int
	poll.Until(t, "the sync blocks", func() bool {
		_, _ = fmt.Sscan(output(), &pid)
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		return strings.Contains(string(stat), "(sync) D")
	})
	must(t, s.Reboot(t.Context(), pid, 0))
	poll.Until(t, "the process has been reaped", func() bool { return !p.Running() })
	files, _ := filepath.Glob(filepath.Join(dir, "*"))
	text, err := os.ReadFile(filepath.Join(dir, "synced"))
	if string(text) != "x\n" || len(files) != 1 {
		t.Errorf("the disk has the files %q, and the synced one contains %q (error %v)", files, text, err)
	}
}

func TestRebootFailsIfAnotherMountKeepsTheCache(t *testing.T) {
	s, dir := newSet(t, Model{Block, 0})
	d, err := s.Add(filepath.Join(dir, "disk"))
	must(t, err)
	other := t.TempDir()
	must(t, syscall.Mount(d.Dir(), other, "", syscall.MS_BIND, ""))
	defer func() { must(t, syscall.Unmount(other, 0)) }()
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if err := s.Reboot(ctx); !errors.Is(err, syscall.EBUSY) {
		t.Errorf("got %v, want EBUSY", err)
	}
}

func TestDisksAreRemovedIfTheirOwnerIsKilled(t *testing.T) {
	const variable = "SLOWDISK_TEST_DIR"
	if dir := os.Getenv(variable); dir != "" {
		s, err := New(Model{Block, time.Millisecond})
		must(t, err)
		d, err := s.Add(filepath.Join(dir, "disk"))
		must(t, err)
		f, err := os.Create(filepath.Join(d.Dir(), "file"))
		must(t, errors.Join(err, s.CutPower()))
		fmt.Println("syncing")
		t.Fatal("the sync ended before this process was killed:", f.Sync())
	}
	testenv.Require(t, testenv.SlowDisks()...)
	dir, log := t.TempDir(), filepath.Join(t.TempDir(), "log")
	p, err := cluster.StartProcess(os.Args[0], []string{"-test.run=^" + t.Name() + "$"},
		append(os.Environ(), variable+"="+dir, "TMPDIR="+dir), log, nil)
	must(t, err)
	// inUse reports whether a mount or a loop device refers to dir.
	inUse := func() bool {
		files, _ := filepath.Glob("/sys/block/loop*/loop/backing_file")
		return slices.ContainsFunc(append(files, "/proc/mounts"), func(file string) bool {
			text, _ := os.ReadFile(file)
			return strings.Contains(string(text), dir)
		})
	}
	poll.Until(t, "the owner syncs", func() bool {
		text, _ := os.ReadFile(log)
		return string(text) == "syncing\n" && inUse()
	})
	must(t, p.Signal(syscall.SIGKILL))
	poll.Until(t, "all is removed", func() bool { return !p.Running() && !inUse() })
}

func TestPlaceKeepsTheNetworkAndReplacesDisksWhenClusterStartsOver(t *testing.T) {
	testenv.Require(t, testenv.Bridges()...)
	s, dir := newSet(t, Model{Sync, 0})
	n, err := netns.New(t.Context(), 1)
	must(t, err)
	defer n.Close()
	for range 2 {
		p, err := s.Place(n.Placement)(0, dir)
		must(t, err)
		if want := netns.Host(0); p.Host != want {
			t.Fatalf("Host = %q, want %q", p.Host, want)
		}
		if p.Prepare == nil {
			t.Fatal("the placement has no Prepare function")
		}
		if len(s.disks) != 1 {
			t.Fatalf("the set has %d disks, want 1", len(s.disks))
		}
		if got, want := s.Disk(0).Dir(), filepath.Join(dir, "data"); got != want {
			t.Fatalf("the disk has the directory %q, want %q", got, want)
		}
	}
}
