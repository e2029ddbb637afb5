package transport

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

func TestLeaderHasAWindowOnlyIfItsVoterHasStoredIt(t *testing.T) {
	for name, writable := range map[string]bool{"stored": true, "not stored": false} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			rafts := startRaftsWith(t, 3, ElectionsOn, func(_ int, o *nodeOptions) {
				o.config.ConfirmLeader = true
				o.config.WindowFile = filepath.Join(t.TempDir(), "window")
				if !writable {
					o.config.WindowFile = filepath.Join(t.TempDir(), "missing", "window")
				}
			})
			leader := leaderOf(t, rafts)
			followers := others(rafts, leader)
			timeout := leader.dv.cfg.ElectionTimeout
			time.Sleep(time.Second)

			followers[1].dv.Pause()
			if err := confirmWithin(time.Second, leader, true); err != nil {
				t.Fatal(err)
			}
			time.Sleep(timeout)

			leader.dv.Pause()
			time.Sleep(timeout / 2)
			if got := leader.dv.IsLeaderConfirmed(); got != writable {
				t.Errorf("IsLeaderConfirmed() = %t after half an election timeout without a majority", got)
			}

			followers[0].dv.FenceTerm(leader.status().GetTerm() + 1)
			if leader.dv.IsLeaderConfirmed() {
				t.Error("IsLeaderConfirmed() = true after the voter has passed the fence")
			}

			time.Sleep(timeout)
			if _, err := os.Stat(followers[0].dv.cfg.WindowFile); err == nil {
				t.Error("the file outlasts the window")
			}
		})
	}
}

func TestStartingMemberKeepsTheWindowInItsFile(t *testing.T) {
	for name, c := range map[string]struct {
		content string
		want    time.Duration
	}{
		"intact":    {string(encodeWindow(engine.Window{Leader: 2, Term: 5, Duration: 3 * time.Second})), 3 * time.Second},
		"empty":     {"", 0},
		"truncated": {`{"version":1,"leader":2,"te`, 0},
		"no term":   {`{"version":1,"leader":2,"duration_ns":3000000000}`, 0},
		"endless":   {string(encodeWindow(engine.Window{Leader: 2, Term: 5, Duration: time.Hour})), 0},
	} {
		peertest.RunVirtual(t, name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "window")
			if err := os.WriteFile(file, []byte(c.content), 0o600); err != nil {
				t.Fatal(err)
			}
			n := startUnconnected(t, nodeOptions{config: Config{
				ConfirmLeader: true,
				WindowFile:    file,
				Members:       func() Members { return Members{Voters: []fabric.MemberID{1, 2, 3}} },
			}})[0]

			began := time.Now()
			n.dv.FenceTerm(5)
			if waited := time.Since(began); waited != 0 {
				t.Errorf("the window's own term has waited for %v", waited)
			}

			n.dv.FenceTerm(6)
			if waited := time.Since(began).Round(100 * time.Millisecond); waited != c.want {
				t.Errorf("a later term has waited for %v, want %v", waited, c.want)
			}
		})
	}
}
