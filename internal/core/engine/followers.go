package engine

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// followers tells a leader whether the voters that respond to it are keeping up with its log.
//
// The leader's reads wait for every entry that it has offered for early commit. Suppose that m3 is fetching a
// snapshot, and m2 stops just after an offer. m3 still confirms the leader, so raft alone would serve reads. But
// the offered entry cannot be committed until m3 has caught up, and it cannot be withdrawn, because m2 may have
// answered a client. The leader therefore offers nothing while such a voter lags (invariant C5).
type followers struct {
	*env
	byPeer perPeer[follower]

	// The commit index is sampled once per election timeout. due is the sample before the last one.
	due       uint64
	sampled   uint64
	sampledAt time.Duration
}

// A follower is what a peer's responses have told its leader.
type follower struct {
	acked       uint64        // the index of its latest ack
	activeUntil time.Duration // an election timeout after its latest response
}

func (f *followers) removePeer(id fabric.MemberID) { f.byPeer.remove(id) }

// committed records the commit index that this member knows.
func (f *followers) committed(index uint64) {
	if f.now-f.sampledAt < f.cfg.RaftTimeout {
		return
	}

	f.due = f.sampled
	f.sampled = index
	f.sampledAt = f.now
}

// toRaft records a message that is being passed to raft.
func (f *followers) toRaft(m *raftpb.Message) {
	isResponse := m.GetType() == raftpb.MsgAppResp || m.GetType() == raftpb.MsgHeartbeatResp
	if !isResponse || f.peers.get(sender(m)) == nil {
		return
	}

	s := f.byPeer.of(sender(m))
	s.activeUntil = f.now + f.cfg.RaftTimeout
	if isAck(m) {
		s.acked = m.GetIndex()
	}
}

// anyLags reports whether one of the voters responds, but lacks an entry that was committed one to two election
// timeouts ago. A voter that responds although no fabric reaches it also lags, because it receives no offers.
func (f *followers) anyLags(voters []fabric.MemberID) bool {
	for _, id := range voters {
		p := f.peers.get(id)
		if p == nil {
			continue
		}

		s := f.byPeer.of(id)
		responds := f.now < s.activeUntil
		keepsUp := s.acked >= f.due && p.hasRoute()
		if responds && !keepsUp {
			return true
		}
	}
	return false
}
