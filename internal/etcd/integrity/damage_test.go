package integrity

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/core/datacheck"
)

// A fakeMember is the server, store and transport of member 1, whose peers are 2 and 3.
type fakeMember struct {
	Server
	Transport

	damaged  int
	locked   bool
	keyBytes int
	peers    []datacheck.Peer
	down     types.ID
	scrubbed int
}

func newFakeMember() *fakeMember {
	return &fakeMember{
		damaged: 1,
		peers:   []datacheck.Peer{{ID: 2, Voter: true}, {ID: 3, Voter: true}},
	}
}

func (f *fakeMember) MemberID() types.ID         { return 1 }
func (f *fakeMember) Leader() types.ID           { return 1 }
func (f *fakeMember) DVDatabaseLocked() bool     { return f.locked }
func (f *fakeMember) Digest() uint64             { return 1 }
func (f *fakeMember) Recheck(int)                {}
func (f *fakeMember) DataState() datacheck.State { return datacheck.State{Voter: true, Peers: f.peers} }

func (f *fakeMember) Damage() (int, int64) { return f.damaged, 7 }

func (f *fakeMember) Scrub(maxKeys, maxBytes int) (keys, bytes int, finished bool) {
	for keys < maxKeys && bytes < maxBytes {
		keys++
		bytes += f.keyBytes
	}
	f.scrubbed += keys
	return keys, bytes, false
}

func (f *fakeMember) ActiveSince(id types.ID) time.Time {
	if id == f.down {
		return time.Time{}
	}
	return time.Now()
}

func (f *fakeMember) monitor() *Monitor {
	return &Monitor{cfg: Config{
		Logger:     zap.NewNop(),
		Server:     f,
		Store:      f,
		Transport:  f,
		Quarantine: true,
	}}
}

// runFor runs a monitor for a little longer than d.
func runFor(t *testing.T, m *Monitor, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d+time.Millisecond)
	defer cancel()
	m.Run(ctx)
}

func TestDamagedMemberRefusesOnlyIfSoundPeersAreAMajority(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*fakeMember)
		want   bool
	}{
		"all peers are sound": {func(*fakeMember) {}, true},
		"no damage":           {func(f *fakeMember) { f.damaged = 0 }, false},
		"a peer is down":      {func(f *fakeMember) { f.down = 2 }, false},
		"a peer is damaged":   {func(f *fakeMember) { f.peers[0].Damaged = true }, false},
		"a peer has diverged": {func(f *fakeMember) { f.peers[0].Diverged = true }, false},
		"a peer is a learner": {func(f *fakeMember) { f.peers[0].Voter = false }, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeMember()
			tc.change(f)
			m := f.monitor()
			runFor(t, m, patrolInterval)

			if refuses := m.Refusal() != nil; refuses != tc.want {
				t.Errorf("%s: refuses clients is %v", name, refuses)
			}
		})
	}
}

func TestRefusalNeedsQuarantineAndEndsWithTheDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeMember()
		m := f.monitor()
		for _, tc := range []struct {
			quarantine bool
			damaged    int
			want       bool
		}{{false, 1, false}, {true, 1, true}, {true, 0, false}} {
			m.cfg.Quarantine = tc.quarantine
			f.damaged = tc.damaged
			runFor(t, m, patrolInterval)
			if got := m.Refusal() != nil; got != tc.want {
				t.Errorf("%+v: refuses clients is %v", tc, got)
			}
		}
	})
}

func TestScrubberKeepsItsRate(t *testing.T) {
	for name, tc := range map[string]struct {
		keyBytes int
		locked   bool
		wantKeys int
	}{
		"small records":   {keyBytes: 100, wantKeys: 1000},
		"large records":   {keyBytes: 1 << 20, wantKeys: 4},
		"defragmentation": {keyBytes: 100, locked: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeMember()
			f.keyBytes = tc.keyBytes
			f.locked = tc.locked
			runFor(t, f.monitor(), time.Second)
			if f.scrubbed != tc.wantKeys {
				t.Errorf("%s: checked %d keys in a second, want %d", name, f.scrubbed, tc.wantKeys)
			}
		})
	}
}
