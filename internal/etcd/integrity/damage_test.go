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

func (f *fakeMember) ActiveSince(types.ID) time.Time { return time.Now() }

func (f *fakeMember) monitor() *Monitor {
	return &Monitor{cfg: Config{
		Logger:    zap.NewNop(),
		Server:    f,
		Store:     f,
		Transport: f,
	}}
}

// runFor runs a monitor for a little longer than d.
func runFor(t *testing.T, m *Monitor, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d+time.Millisecond)
	defer cancel()
	m.Run(ctx)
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
