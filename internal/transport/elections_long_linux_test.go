//go:build long

package transport

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// The tests in this file repeat scenarios from virtual time with udp and real files. They run against
// the 50 ms failure detector, so they need an idle machine.

func TestCrashedLeaderIsReplacedInOneRoundOverUDP(t *testing.T) {
	for _, problem := range crashLeader(t, 3, ElectionsOn) {
		t.Error(problem)
	}
}

func TestClosedConnectionsDoNotDeposeLeaderOverUDP(t *testing.T) {
	for _, problem := range closeConnections(t, func(*raftNode, *raftNode) {}) {
		t.Error(problem)
	}
}

// A named pipe stands in for a frozen disk: opening it for writing blocks until it has a reader.
func TestStalledLeaderIsNotReplacedWhileDiskProbesBlock(t *testing.T) {
	var pipes []string
	rafts := startRaftsWith(t, 3, ElectionsOn, func(_ int, o *nodeOptions) {
		o.config.LogDir = t.TempDir()
		pipes = append(pipes, filepath.Join(o.config.LogDir, probeFile))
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
	stallLeader(t, rafts, old, thaw)
}
