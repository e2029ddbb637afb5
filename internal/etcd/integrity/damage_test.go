package integrity

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"github.com/raftdv/dv/internal/core/datacheck"
)

const commitIndex = 5000

// A fakeMember is the server, store and transport of member 1, which leads members 2 and 3. Its
// transfers of leadership have no effect.
type fakeMember struct {
	Server
	Transport

	damaged   int
	locked    bool
	keyBytes  int
	peers     []datacheck.Peer
	down      types.ID
	progress  map[uint64]tracker.Progress
	transfers []uint64
	scrubbed  int
}

func newFakeMember() *fakeMember {
	return &fakeMember{
		damaged: 1,
		peers:   []datacheck.Peer{{ID: 2, Voter: true}, {ID: 3, Voter: true}},
		progress: map[uint64]tracker.Progress{
			2: {State: tracker.StateReplicate, Match: commitIndex},
			3: {State: tracker.StateReplicate, Match: commitIndex - 1},
		},
	}
}

func (f *fakeMember) MemberID() types.ID               { return 1 }
func (f *fakeMember) Leader() types.ID                 { return 1 }
func (f *fakeMember) DVDatabaseLocked() bool           { return f.locked }
func (f *fakeMember) Digest() uint64                   { return 1 }
func (f *fakeMember) Recheck(int)                      {}
func (f *fakeMember) PeerHealth(types.ID) (bool, bool) { return false, false }
func (f *fakeMember) DataState() datacheck.State       { return datacheck.State{Voter: true, Peers: f.peers} }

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

func (f *fakeMember) MoveLeader(_ context.Context, _, to uint64) error {
	f.transfers = append(f.transfers, to)
	return nil
}

func (f *fakeMember) monitor() *Monitor {
	status := raft.Status{Progress: f.progress}
	status.HardState = &raftpb.HardState{Commit: new(uint64(commitIndex))}
	return &Monitor{cfg: Config{
		Logger:          zap.NewNop(),
		Server:          f,
		Store:           f,
		Transport:       f,
		RaftStatus:      func() raft.Status { return status },
		ElectionTimeout: time.Second,
		Quarantine:      true,
	}}
}

// runFor runs a monitor for a little longer than d.
func runFor(t *testing.T, m *Monitor, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d+time.Millisecond)
	defer cancel()
	m.Run(ctx)
}

func TestDamagedMemberYieldsAndRefusesOnlyIfOthersCanTakeOver(t *testing.T) {
	for name, tc := range map[string]struct {
		change        func(*fakeMember)
		wantTransfers []uint64
		wantRefusal   bool
	}{
		"all peers are sound": {func(*fakeMember) {}, []uint64{2}, true},
		"no damage":           {func(f *fakeMember) { f.damaged = 0 }, nil, false},
		"a peer is down":      {func(f *fakeMember) { f.down = 2 }, []uint64{3}, false},
		"a peer is damaged":   {func(f *fakeMember) { f.peers[0].Damaged = true }, []uint64{3}, false},
		"a peer is a learner": {func(f *fakeMember) { f.peers[0].Voter = false }, []uint64{3}, false},
		"no peer is sound": {func(f *fakeMember) {
			f.peers[0].Damaged = true
			f.peers[1].Diverged = true
		}, nil, false},
		"all peers are behind": {func(f *fakeMember) {
			f.progress[2] = tracker.Progress{State: tracker.StateSnapshot, Match: commitIndex}
			f.progress[3] = tracker.Progress{State: tracker.StateReplicate, Match: commitIndex - maxSuccessorLag - 1}
		}, nil, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeMember()
			tc.change(f)
			m := f.monitor()
			runFor(t, m, patrolInterval)

			if refuses := m.Refusal() != nil; refuses != tc.wantRefusal || !slices.Equal(f.transfers, tc.wantTransfers) {
				t.Errorf("%s: refuses clients is %v, and the successors were %v", name, refuses, f.transfers)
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

func TestFailedTransfersBecomeRare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakeMember()
		runFor(t, f.monitor(), time.Hour)
		if n := len(f.transfers); n < 12 || n > 25 {
			t.Errorf("got %d attempts in an hour, want about 20", n)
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
