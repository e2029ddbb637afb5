package simulate

import "go.etcd.io/raft/v3/raftpb"

const checkX4 = "X4"

// callOrderCheck checks that the puts of one Node commit in the order of their calls while the leader stays the same
// (invariant X4), that is, within one term.
//
// It leaves out configuration changes, whose retries lose their place. It also leaves out a put that commits in a
// later term than that of its call, if some member has no retries. Raft may then have forwarded it from one leader
// to the next. The last exception of X4 does not arise, because the simulated Nodes have no fallback.
type callOrderCheck struct {
	open map[uint64]openPut // by number, which grows with each call
	last map[*node]committedPut
}

// An openPut is a put that no member has applied yet.
type openPut struct {
	by   *node
	term uint64 // the proposer's at the call
}

type committedPut struct{ number, term, index uint64 }

func (k *callOrderCheck) init() {
	k.open = map[uint64]openPut{}
	k.last = map[*node]committedPut{}
}

// called records a put at n.
func (k *callOrderCheck) called(n *node, number uint64) {
	if n.c.cfg.library {
		k.open[number] = openPut{by: n, term: n.term}
	}
}

// applied records that n applies the put in e. The first members to apply each put do so in the order of the log.
func (k *callOrderCheck) applied(n *node, number uint64, e *raftpb.Entry) {
	put, ok := k.open[number]
	if !ok {
		return
	}
	delete(k.open, number)
	n.c.report.OrderedPuts++

	last := k.last[put.by]
	if last.term != e.GetTerm() || last.number < number {
		k.last[put.by] = committedPut{number: number, term: e.GetTerm(), index: e.GetIndex()}
		return
	}
	if excepted := n.c.cfg.Mixed && put.term != e.GetTerm(); !excepted {
		n.c.fail(checkX4, "put %d of %s is committed at index %d, after its later put %d at index %d, both in term %d",
			number, put.by.m.id, e.GetIndex(), last.number, last.index, last.term)
	}
}
