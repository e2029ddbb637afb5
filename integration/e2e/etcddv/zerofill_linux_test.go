//go:build long

package etcddv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// A filledMember is the only member of a cluster, with its data on ext4.
type filledMember struct {
	*cluster.Member
	t    *testing.T
	cli  *clientv3.Client
	keys int64
}

func (m *filledMember) check(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func startOnExt4(t *testing.T, args ...string) *filledMember {
	testenv.Require(t, testenv.Disks()...)
	run := func(args ...string) {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", args, err, out)
		}
	}
	dir, image := t.TempDir(), filepath.Join(t.TempDir(), "image")
	run("mkfs.ext4", "-q", "-b", "4096", image, "1G")
	run("mount", "-o", "loop", image, dir)
	t.Cleanup(func() { run("umount", dir) })

	m := &filledMember{t: t}
	c, err := cluster.New(t.Context(), cluster.Config{Binary: binary(t, cluster.EtcdDV), Dir: dir, Size: 1, Args: args})
	m.check(err)
	t.Cleanup(c.Close)
	m.Member = c.Members()[0]
	m.cli, err = m.Client()
	m.check(err)
	t.Cleanup(func() { m.cli.Close() })
	return m
}

func (m *filledMember) put(count, size int) {
	m.t.Helper()
	for range count {
		m.keys++
		_, err := m.cli.Put(m.t.Context(), fmt.Sprint("key", m.keys), strings.Repeat("v", size))
		m.check(err)
	}
}

// zerosAhead returns the number of segments, and the number of zeros that have been written after
// the records of the last one.
func (m *filledMember) zerosAhead() (segments, zeros int) {
	names, err := filepath.Glob(filepath.Join(m.DataDir(), "member", "wal", "*.wal"))
	m.check(err)
	f, err := os.Open(names[len(names)-1])
	m.check(err)
	defer f.Close()
	// SEEK_HOLE treats an unwritten block as a hole unless it is cached.
	m.check(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	hole, err := f.Seek(0, unix.SEEK_HOLE)
	m.check(err)
	written := make([]byte, hole)
	_, err = f.ReadAt(written, 0)
	m.check(err)
	return len(names), len(written) - len(strings.TrimRight(string(written), "\x00"))
}

// filledBytes is more than the page cache can make an unfilled segment appear to have.
const filledBytes = 3 << 20

func (m *filledMember) awaitZeros(wantSegments int) {
	m.t.Helper()
	poll.NoError(m.t, fmt.Sprintf("segment %d is filled", wantSegments), func() error {
		m.put(10, 100)
		segments, zeros := m.zerosAhead()
		if segments != wantSegments || zeros < filledBytes {
			return fmt.Errorf("segment %d has %d zeros after its records, want %d", segments, zeros, filledBytes)
		}
		return nil
	})
}

func TestWALIsFilledAfterStartCutAndCrashAndStockEtcdReadsIt(t *testing.T) {
	m := startOnExt4(t)
	m.awaitZeros(1)
	m.put(62, 1<<20)
	m.awaitZeros(2)
	m.Kill()
	m.check(m.Restart(t.Context()))
	m.awaitZeros(2)

	m.Kill()
	m.SetBinary(binary(t, cluster.Etcd))
	m.check(m.Restart(t.Context()))
	resp, err := m.cli.Get(t.Context(), "key", clientv3.WithPrefix(), clientv3.WithCountOnly())
	m.check(err)
	if resp.Count != m.keys {
		t.Errorf("stock etcd has %d keys, want %d", resp.Count, m.keys)
	}
}

func TestWALIsNotFilledIfSwitchedOffOrNeverSynced(t *testing.T) {
	for _, flag := range []string{"--dv-disable=wal-zero-fill", "--dv-mode=off", "--unsafe-no-fsync"} {
		t.Run(flag, func(t *testing.T) {
			m := startOnExt4(t, flag)
			m.put(100, 100)
			log, err := os.ReadFile(m.LogPath())
			m.check(err)
			if _, zeros := m.zerosAhead(); zeros >= filledBytes || strings.Contains(string(log), "filling WAL segments") {
				t.Errorf("the segment has %d zeros after its records, and the log ends with:\n%s", zeros, m.LogTail())
			}
		})
	}
}
