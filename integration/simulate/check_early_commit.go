package simulate

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

const (
	checkC1 = "C1"
	checkC2 = "C2"
	checkC3 = "C3"
	checkC4 = "C4"
	checkC7 = "C7"
	checkQ1 = "Q1"
)

// earlyCheck checks the invariants of early commit and quorum reads.
type earlyCheck struct {
	heard map[*node]time.Duration // local time at which raft last received a message from a leader
	acked uint64                  // highest index of an acknowledged put

	byLeader uint64 // highest commit index that any raft has had as the leader
}

// observe must be called whenever the commit index of n's raft may have risen.
func (k *earlyCheck) observe(n *node) {
	if status := n.rn.BasicStatus(); status.RaftState == raft.StateLeader {
		k.byLeader = max(k.byLeader, status.GetCommit())
	}
}

// mayAcknowledge checks an entry whose answer n's engine does not hold back.
func (k *earlyCheck) mayAcknowledge(n *node, index uint64) {
	if index > k.byLeader {
		n.c.fail(checkC7, "%s would acknowledge index %d, but leaders have committed only index %d", n.m.id, index, k.byLeader)
	}
}

// isEarly reports whether m is a heartbeat that a follower's engine generated locally to advance
// raft's commit index, or raft's response to such a heartbeat.
func isEarly(m *raftpb.Message) bool { return len(m.Context) == 9 }

// stepped checks a message that is passed to raft.
func (k *earlyCheck) stepped(n *node, m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgHeartbeatResp:
		if isEarly(m) {
			n.c.fail(checkC3, "leader %s receives a response to a heartbeat that it did not send", n.m.id)
		}
	case raftpb.MsgApp, raftpb.MsgSnap, raftpb.MsgHeartbeat:
		if !isEarly(m) {
			k.heard[n] = n.m.clock()
			return
		}

		n.c.report.EarlyCommits++
		if silent := n.m.clock() - k.heard[n]; silent > electionTicks*raftTick/4 {
			n.c.fail(checkC3, "%s synthesizes a heartbeat from leader %x, which has been silent for %v",
				n.m.id, m.GetFrom(), silent)
		}
		k.committed(n, m)
	}
}

// committed checks an entry that follower n considers committed before the leader has announced it.
// The entry must be from the leader's term and be on the disks of the leader, of n and of a
// majority (invariant C1). No unapplied entry up to it may change the configuration (C2).
func (k *earlyCheck) committed(n *node, m *raftpb.Message) {
	index := m.GetCommit()
	voters := n.conf.GetVoters()
	holds := func(id uint64) bool { return n.c.member(fabric.MemberID(id)).holds(index, m.GetTerm()) }

	holders := 0
	for _, id := range voters {
		if holds(id) {
			holders++
		}
	}

	self := uint64(n.m.id)
	durable := holds(m.GetFrom()) && holds(self) && holders > len(voters)/2
	if !durable || !slices.Contains(voters, self) {
		n.c.fail(checkC1, "%s considers index %d of term %d committed, but only %d of %d voters have it on disk",
			n.m.id, index, m.GetTerm(), holders, len(voters))
	}

	for _, e := range n.m.disk.entries {
		unapplied := e.GetIndex() > n.applied && e.GetIndex() <= index
		if unapplied && e.GetType() != raftpb.EntryNormal {
			n.c.fail(checkC2,
				"%s considers index %d committed but has not applied the configuration change at index %d",
				n.m.id, index, e.GetIndex())
		}
	}
}

// read checks that a get reflects all puts that were acknowledged before it began.
func (k *earlyCheck) read(n *node, r *read) {
	if !n.c.cfg.hasFastFollowers() {
		return // The linearizability check covers plain raft reads.
	}

	check := checkC4
	if !r.byRaft {
		check = checkQ1
		n.c.report.QuorumReads++
	}

	if n.applied < r.call.minIndex {
		n.c.fail(check, "%s serves a get at index %d, but the put at index %d was acknowledged before the get began",
			n.m.id, n.applied, r.call.minIndex)
	}
}
