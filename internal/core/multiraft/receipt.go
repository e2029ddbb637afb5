package multiraft

import (
	"slices"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/decode"
)

// A proposer sends an attempt again only if the leader lacks it. An attempt that merely waits, for a
// busy link or a slow disk, costs the link nothing more.
//
// The network's acknowledgement cannot decide that. A leader discards an attempt that has arrived if
// its predecessor has not, or if raft refuses it for the moment. A proposer whose attempts are
// outstanding therefore sends an inquiry, which follows them through the append lane. The leader
// answers with a receipt, which names the last attempts that it has appended. An attempt that was sent
// before the inquiry and is not covered by the receipt is lost.
//
// The inquiry is repeated on the proposer's timer, so either message may be lost. A wrong receipt only
// causes duplicates, which the leader ignores.

// An inquiry asks the leader of a term for a receipt.
type inquiry struct {
	term   uint64
	serial uint64
}

func (q *inquiry) append(b []byte) []byte {
	return appendUvarints(b, q.term, q.serial)
}

func readInquiry(r *decode.Reader) inquiry {
	return inquiry{term: r.Uvarint(), serial: r.Uvarint()}
}

// A receipt answers an inquiry.
type receipt struct {
	inquiry
	// serials identifies the proposer's last attempt of each class that the leader has appended.
	serials [classes]uint64
}

func (rc *receipt) append(b []byte) []byte {
	b = rc.inquiry.append(b)
	return appendUvarints(b, rc.serials[:]...)
}

func readReceipt(r *decode.Reader) receipt {
	rc := receipt{inquiry: readInquiry(r)}
	for class := range rc.serials {
		rc.serials[class] = r.Uvarint()
	}
	return rc
}

// inquire asks the group's leader which attempts it has appended.
func (c *Core) inquire(g *group, term uint64) {
	c.route(g, g.lead, record{inquiry: &inquiry{term: term, serial: c.nextSerial()}})
}

// receiveInquiry answers an inquiry, if this replica would accept the proposer's attempts.
func (c *Core) receiveInquiry(g *group, p *peer, q inquiry) {
	if !g.leadsTerm(q.term) || !g.hasMember(p.id) || !p.reachable {
		return
	}

	rc := receipt{inquiry: q}
	if f := g.follower(p.id); f.incarnation == p.incarnation {
		rc.serials = f.serials
	}

	c.sendRecord(p, kindReceipt, g.id, rc.append(nil))
}

// leadsTerm reports whether the replica is the leader of the given term. g.term is never below raft's
// term, so raft still leads if it did in its last Ready, unless it has been removed from the group.
func (g *group) leadsTerm(term uint64) bool {
	return g.state == raft.StateLeader && term == g.voteTerm && term == g.term
}

// receiveReceipt schedules the attempts that the leader lacks to be sent again.
func (c *Core) receiveReceipt(g *group, p *peer, rc receipt) {
	q := g.requests
	if q == nil || q.term != rc.term || g.lead != p.id {
		return
	}

	// The leader also discards the attempts that follow a lost one, even if they were sent after the
	// inquiry.
	var lost [classes]bool
	for i := range q.proposals {
		prop := &q.proposals[i]
		class := prop.class()
		if prop.term != rc.term || prop.serial <= rc.serials[class] {
			continue
		}

		if prop.sentAt != 0 && prop.sentAt < rc.serial {
			lost[class] = true
		}
		if lost[class] {
			prop.sentAt = 0
			q.unsent = true
			c.stats.Resends++
		}
	}

	p.withdraw(g, func(r record) bool { return r.attempt != nil && lost[r.attempt.class()] })
}

// withdraw removes the records for which obsolete is true from a group's backlog.
func (p *peer) withdraw(g *group, obsolete func(record) bool) {
	b := p.backlogs[g]
	if b == nil {
		return
	}

	b.records = slices.DeleteFunc(b.records, obsolete)
	if len(b.records) == 0 {
		delete(p.backlogs, g)
		p.turns = slices.DeleteFunc(p.turns, func(other *backlog) bool { return other == b })
	}
}
