package forward

import (
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
)

// A Tracker knows the leader to which requests must be forwarded, even while the raft loop waits for the disk.
//
// The server learns of a leader only from the raft loop, which first syncs the new term. Asking raft's node would
// not suffice either: if this member was a candidate, its term can be above that of a leader that the others still
// follow. A Tracker therefore also considers who has sent heartbeats and appends lately.
//
// A Tracker is safe for concurrent use. Its result only routes requests, and proves nothing about leadership.
type Tracker struct {
	electionTimeout time.Duration
	confirms        func() bool

	mu        sync.Mutex // guards the fields below
	term      uint64     // the latest term that the raft loop has seen
	published types.ID   // the leader that the raft loop has published, or 0
	heard     sender     // the leader with the highest term among those that were heard lately
	leader    types.ID   // the last result of refresh
	changed   chans.Broadcast
}

// A sender is a member that has sent a message as the leader of a term.
type sender struct {
	id   types.ID
	term uint64
	at   time.Time
}

// NewTracker returns a Tracker that knows no leader. confirms reports whether a leader answers requests about
// leases only while a majority confirms it.
func NewTracker(electionTimeout time.Duration, confirms func() bool) *Tracker {
	return &Tracker{electionTimeout: electionTimeout, confirms: confirms}
}

// Leader returns the leader, or 0 if none is known.
func (t *Tracker) Leader() types.ID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.refresh()
}

// LeaderChanged returns a channel that is closed when a new leader is known.
func (t *Tracker) LeaderChanged() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed.Next()
}

// BeginReady is called by the raft loop before it writes rd.
func (t *Tracker) BeginReady(rd *raft.Ready) {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.term = max(t.term, rd.HardState.GetTerm())
	if rd.SoftState != nil {
		t.published = types.ID(rd.SoftState.Lead)
	}
	t.refresh()
}

// Hear must be called with the messages for raft, among which it looks for those of leaders.
func (t *Tracker) Hear(m *raftpb.Message) {
	if m.GetType() != raftpb.MsgHeartbeat && m.GetType() != raftpb.MsgApp {
		return
	}
	s := sender{id: types.ID(m.GetFrom()), term: m.GetTerm(), at: time.Now()}

	t.mu.Lock()
	defer t.mu.Unlock()

	if s.term >= t.heard.term || t.isSilent(t.heard) {
		t.heard = s
		t.refresh()
	}
}

func (t *Tracker) isSilent(s sender) bool { return time.Since(s.at) >= t.electionTimeout }

// refresh returns the leader, and announces it if it is new. The caller must hold t.mu.
func (t *Tracker) refresh() types.ID {
	leader := t.published
	if t.prefersHeard() {
		leader = t.heard.id
	}

	if leader != t.leader && leader != types.ID(raft.None) {
		t.changed.Wake()
	}
	t.leader = leader
	return leader
}

// prefersHeard reports whether the messages of leaders say more than the raft loop has published. The caller must
// hold t.mu.
func (t *Tracker) prefersHeard() bool {
	switch {
	case t.published != types.ID(raft.None) && t.heard.term <= t.term:
		return false
	case t.isSilent(t.heard):
		return false
	case t.heard.term < t.term:
		// The sender may have been replaced. Without confirmations, it would still renew leases.
		return t.confirms()
	}
	return true
}
