package transport

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3"
)

// A named pipe stands in for a frozen disk: opening it for writing blocks until it has a reader.
func TestStalledLeaderIsReplacedOnlyAfterFollowersCheckTheirOwnDisks(t *testing.T) {
	var pipes []string
	rafts := startRaftsWith(t, 3, ElectionsOn, func(_ int, c *Config) {
		c.LogDir = t.TempDir()
		pipes = append(pipes, filepath.Join(c.LogDir, probeFile))
	})
	old := leaderOf(t, rafts)
	waitArbitrated(t, rafts)
	for _, pipe := range pipes {
		if err := syscall.Mkfifo(pipe, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	thaw := func() {
		for _, pipe := range pipes {
			if f, err := os.OpenFile(pipe, os.O_RDWR, 0); err == nil {
				t.Cleanup(func() { f.Close() })
			}
		}
	}
	t.Cleanup(thaw)
	term, rest := old.status().GetTerm(), others(rafts, old)
	old.disk.Lock()
	defer old.disk.Unlock()

	// Wait until raft's election timers have fired at both followers. If the transport's election
	// state machine did not intervene, one of them would now be elected.
	eventually(t, "both followers are pre-candidates, or the term has changed", func() bool {
		a, b := rest[0].status(), rest[1].status()
		return a.RaftState == raft.StatePreCandidate && b.RaftState == raft.StatePreCandidate || a.GetTerm() != term
	})
	if got := rest[0].status().GetTerm(); got != term {
		t.Fatalf("the term rose from %d to %d while the followers' disks were frozen", term, got)
	}
	thaw()
	leaderOf(t, rest)
}

func TestDiskProbeLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	if err := writeAndSync(filepath.Join(dir, probeFile)); err != nil {
		t.Fatal(err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("the directory holds %v (%v), want nothing", left, err)
	}
}
