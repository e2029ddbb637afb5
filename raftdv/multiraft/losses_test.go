package multiraft

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/internal/dev/poll"
)

const lostGroup = 1

// loseEntries gives host 3 an old log of lostGroup, and waits until the host has stopped that replica.
func loseEntries(t *testing.T, c map[uint64]*member) *member {
	t.Helper()
	addEverywhere(c, 2)
	c[1].lead(lostGroup)
	awaitSleep(t, c)

	m := c[3]
	must(t, m.RemoveGroup(lostGroup))
	m.add(lostGroup, 1, 2, 3)
	m.awaitLoss()
	return m
}

// awaitLoss waits for a Ready that reports the loss, and forgets that Ready.
func (m *member) awaitLoss() {
	m.t.Helper()
	poll.Until(m.t, "a Ready reports the loss", func() bool {
		return m.inspect(lostGroup, func(r *replica) bool {
			err := r.err
			r.err = nil
			return errors.Is(err, ErrLostEntries)
		})
	})
}

func TestHostRemembersLostEntriesAfterTheLeaderIsGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		m := loseEntries(t, c)
		if _, err := os.Stat(filepath.Join(m.cfg.Dir, lossesFile)); err != nil {
			t.Errorf("the loss is reported before it is saved: %v", err)
		}
		c[1].stop()

		m.stop()
		m.start()
		m.awaitLoss()

		must(t, m.RemoveGroup(lostGroup))
		m.add(lostGroup, 1, 2, 3)
		m.awaitLoss()

		m.proposeAll(1, "b")
		m.awaitAll(1, "b")
	})
}

func TestEmptyReplicaReplacesOneThatHasLostEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		m := loseEntries(t, c)
		must(t, m.RemoveGroup(lostGroup))
		m.add(lostGroup)

		m.stop()
		m.start()
		if loss := m.losses.get(lostGroup); !loss.Replaced {
			t.Errorf("after a restart, the loss is %+v, want that of a replaced replica", loss)
		}

		must(t, c[1].Propose(t.Context(), lostGroup, []byte("a")))
		poll.Until(t, "the replica catches up", func() bool {
			return m.inspect(lostGroup, func(r *replica) bool { return len(r.values) > 0 })
		})

		m.stop()
		m.start()
		if loss := m.losses.get(lostGroup); loss.Index != 0 || m.Stats().Stopped != 0 {
			t.Errorf("the host still remembers the loss %+v, or has stopped the replica", loss)
		}
	})
}

func TestUnreadableListOfLossesIsReportedAndKept(t *testing.T) {
	for content, want := range map[string]string{
		`{"version": 2, "groups": []}`: "format version 2",
		`{"version": 1, "gro`:          "is corrupt",
		`{}`:                           "is corrupt",
	} {
		cfg := single(t)
		file := filepath.Join(cfg.Dir, lossesFile)
		must(t, os.WriteFile(file, []byte(content), 0o600))

		if _, err := Start(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with the file %s, Start returned %v, want an error that says %q", content, err, want)
		}
		if got, _ := os.ReadFile(file); string(got) != content {
			t.Errorf("the file %s has become %s", content, got)
		}
	}
}
