package transport

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"go.uber.org/zap/zapcore"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// A blocked system call would stop the virtual clock. This test therefore freezes a disk by making
// one probe fail, and blocking the goroutine that runs the probes while it logs the failure.
func TestStalledLeaderIsReplacedOnlyAfterFollowersCheckTheirOwnDisks(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		frozen, thaw := context.WithCancel(t.Context())
		defer thaw()

		var blocked atomic.Int32
		rafts := startRaftsWith(t, 3, ElectionsOn, func(_ int, o *nodeOptions) {
			o.config.LogDir = t.TempDir()
			o.logged = func(e zapcore.Entry) error {
				if strings.HasPrefix(e.Message, "disk probe failed") {
					blocked.Add(1)
					<-frozen.Done()
				}
				return nil
			}
		})
		old := leaderOf(t, rafts)
		waitArbitrated(t, rafts)

		for i, r := range rafts {
			obstacle := filepath.Join(r.dv.cfg.LogDir, probeFile)
			if err := os.Mkdir(obstacle, 0o700); err != nil {
				t.Fatal(err)
			}
			chans.Signal(r.dv.prober.requested)
			poll.Until(t, "the probe has failed", func() bool { return int(blocked.Load()) > i })
			if err := os.Remove(obstacle); err != nil {
				t.Fatal(err)
			}
		}
		stallLeader(t, rafts, old, thaw)
	})
}

// stallLeader stalls the leader old while the disks of its followers are frozen, and checks that it
// is replaced only after thaw has been called.
func stallLeader(t *testing.T, rafts []*raftNode, old *raftNode, thaw func()) {
	term, rest := old.status().GetTerm(), others(rafts, old)
	old.stalled.Store(true)

	// Wait until raft's election timers have fired at both followers. If the transport's election
	// state machine did not intervene, one of them would now be elected.
	poll.Until(t, "both followers are pre-candidates, or the term has changed", func() bool {
		a, b := rest[0].status(), rest[1].status()
		return a.RaftState == raft.StatePreCandidate && b.RaftState == raft.StatePreCandidate || a.GetTerm() != term
	})
	if got := rest[0].status().GetTerm(); got != term {
		t.Fatalf("the term rose from %d to %d while the followers' disks were frozen", term, got)
	}
	thaw()
	leaderOf(t, rest)
}

func TestStoppedMemberLeavesNoProbeFile(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		r := startRaftsWith(t, 1, ElectionsOn, func(_ int, o *nodeOptions) { o.config.LogDir = dir })[0]
		exists := func() bool {
			_, err := os.Stat(filepath.Join(dir, probeFile))
			return err == nil
		}

		chans.Signal(r.dv.prober.requested)
		poll.Until(t, "the probe has written its file", exists)
		r.dv.Stop()
		if exists() {
			t.Error("the file of the probe remains after the stop")
		}
	})
}
