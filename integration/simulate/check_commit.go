package simulate

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// commitCheck checks three properties of committed entries:
//
//   - State machine safety: all members apply the same entries.
//   - Durability: a majority of the voters has an entry on disk when it is first committed.
//   - Leader completeness: every later leader has the entry.
type commitCheck struct {
	entries []committedEntry // starting at firstIndex+1
	in      []uint64         // term in which each entry was first committed
	states  []uint64         // state machine digest after each entry; zero if unknown

	// deciders holds, for each entry, the configuration of the member that first regarded it as committed.
	deciders []*raftpb.ConfState
}

type committedEntry struct {
	term, digest uint64
}

// A promotion describes a new leader whose log must be checked after its next write.
type promotion struct {
	term, known uint64
}

func (k *commitCheck) last() uint64 { return firstIndex + uint64(len(k.entries)) }

// decided records raft's commit index at n. A change of the voters takes effect when it is applied, so a leader
// may commit later entries with the old voters, although it then applies them under the new ones. Invariant C2
// keeps a follower from committing early with outdated voters.
func (k *commitCheck) decided(n *node, commit uint64) {
	for firstIndex+uint64(len(k.deciders)) < commit {
		k.deciders = append(k.deciders, n.conf)
	}
}

func (k *commitCheck) committed(n *node, entries []*raftpb.Entry) {
	for _, e := range entries {
		index := e.GetIndex()
		is := committedEntry{term: e.GetTerm(), digest: digest(e)}

		switch {
		case index == k.last()+1:
			k.entries = append(k.entries, is)
			k.in = append(k.in, n.term)
			k.states = append(k.states, 0)
			k.durable(n, e)
		case index > k.last():
			n.c.fail(checkMachine, "%s applies index %d, but no member has applied index %d", n.m.id, index, k.last()+1)
			return
		case k.entries[index-firstIndex-1] != is:
			n.c.fail(checkMachine, "%s applies a different entry at index %d (term %d) than other members (term %d)",
				n.m.id, index, is.term, k.entries[index-firstIndex-1].term)
		}
	}
}

// durable checks that a majority has e on disk, in both halves of a joint configuration.
func (k *commitCheck) durable(n *node, e *raftpb.Entry) {
	k.decided(n, e.GetIndex())
	conf := k.deciders[e.GetIndex()-firstIndex-1]

	for _, voters := range [][]uint64{conf.GetVoters(), conf.GetVotersOutgoing()} {
		holders := 0
		for _, id := range voters {
			if n.c.member(fabric.MemberID(id)).holds(e.GetIndex(), e.GetTerm()) {
				holders++
			}
		}

		if len(voters) > 0 && holders <= len(voters)/2 {
			n.c.fail(checkDurable, "%s commits index %d of term %d, which %d of %d voters have on disk",
				n.m.id, e.GetIndex(), e.GetTerm(), holders, len(voters))
		}
	}
}

// applied checks that members that applied the same entries have the same state.
func (k *commitCheck) applied(n *node, index uint64) {
	if index > k.last() {
		return // commitCheck.committed has already reported this index
	}
	k.compare(n, index)
}

func (k *commitCheck) restored(n *node, s *raftpb.Snapshot) {
	index := s.GetMetadata().GetIndex()
	recorded := index > firstIndex && index <= k.last()
	if recorded && k.states[index-firstIndex-1] != 0 {
		k.compare(n, index)
	}
}

// compare checks the state of n against that of the first member that applied the index.
func (k *commitCheck) compare(n *node, index uint64) {
	is := n.state.digest()
	was := &k.states[index-firstIndex-1]
	if *was == 0 {
		*was = is
	}
	if *was != is {
		n.c.fail(checkMachine, "the state of %s after index %d differs from that of other members", n.m.id, index)
	}
}

// newLeader records the entries that were committed when n was elected. Its log must contain them.
func (k *commitCheck) newLeader(n *node) { n.promoted = &promotion{term: n.term, known: k.last()} }

// complete checks the log of a new leader after its first write. The leader may have stalled since
// its election, so entries that were committed in a later term are not required.
func (k *commitCheck) complete(n *node) {
	p := n.promoted
	if p == nil {
		return
	}
	n.promoted = nil

	first, err := n.log.FirstIndex()
	n.must(err)
	for index := max(first, firstIndex+1); index <= p.known; index++ {
		e := k.entries[index-firstIndex-1]
		term, err := n.log.Term(index)
		missing := err != nil || term != e.term
		committedEarlier := k.in[index-firstIndex-1] < p.term
		if missing && committedEarlier {
			n.c.fail(checkComplete, "%s leads term %d but lacks the committed index %d of term %d: Term() = %d, %v",
				n.m.id, p.term, index, e.term, term, err)
			return
		}
	}
}
