package election

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/suspect"
	"github.com/raftdv/dv/internal/core/placement"
)

// A roster holds the configuration, the latest row of each peer, and whether that peer is alive.
type roster struct {
	*env

	members  Members
	peers    []*peer           // all other members, sorted by ID
	voterIDs []fabric.MemberID // IDs of the voting peers; the slice is replaced, never modified

	// report is this member's own, and is valid if reports is set.
	report  placement.Report
	reports bool
}

var errTooMany = errors.New("election: too many members")

// setMembers replaces the configuration. It keeps what is known about the peers that remain.
func (r *roster) setMembers(now time.Duration, m Members) (err error) {
	m.Voters = slices.Clone(m.Voters)
	m.Outgoing = slices.Clone(m.Outgoing)
	m.Learners = slices.Clone(m.Learners)

	ids := slices.Concat(m.Voters, m.Outgoing, m.Learners)
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if len(ids) > MaxMembers {
		err = fmt.Errorf("%w: %d exceeds the limit of %d; falling back to raft's own elections",
			errTooMany, len(ids), MaxMembers)
		m.Stock = true
	}
	r.members = m

	var peers []*peer
	r.voterIDs = nil
	for _, id := range ids {
		if id == r.cfg.Self {
			continue
		}

		p := r.peer(id)
		if p == nil {
			p = &peer{Monitor: suspect.Monitor{SuspectAfter: r.cfg.SuspectAfter}, id: id, progressAt: now}
		}
		peers = append(peers, p)

		// The row lists the voters, and has no room for a configuration that is too large.
		if r.isVoter(id) && !m.Stock {
			r.voterIDs = append(r.voterIDs, id)
		}
	}
	r.peers = peers
	return err
}

// peer returns the peer with the given ID. It returns nil for this member and for unknown IDs.
func (r *roster) peer(id fabric.MemberID) *peer {
	for _, p := range r.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

// isVoter reports whether id is a voter, including an outgoing voter of a joint configuration.
func (r *roster) isVoter(id fabric.MemberID) bool {
	return slices.Contains(r.members.Voters, id) || slices.Contains(r.members.Outgoing, id)
}

// majority reports whether f holds for a majority of the voters. In a joint configuration it must
// hold for a majority of both the incoming and the outgoing voters.
func (r *roster) majority(f func(fabric.MemberID) bool) bool {
	return r.members.Majority(f)
}

// majorityWithSelf is like majority, for a condition that this member is known to meet. It calls f
// only for peers.
func (r *roster) majorityWithSelf(f func(*peer) bool) bool {
	return r.majority(func(id fabric.MemberID) bool {
		return id == r.cfg.Self || f(r.peer(id))
	})
}

// hears reports whether id is this member or a peer that is not suspected.
func (r *roster) hears(id fabric.MemberID) bool {
	if id == r.cfg.Self {
		return true
	}
	p := r.peer(id)
	return p != nil && !p.suspected()
}

func (r *roster) hearsMajority() bool {
	return r.majority(r.hears)
}

// isConnected reports whether member id is alive and hears a majority. A peer without a row is assumed to.
func (r *roster) isConnected(id fabric.MemberID) bool {
	if id == r.cfg.Self {
		return r.hearsMajority()
	}
	if !r.hears(id) {
		return false
	}

	p := r.peer(id)
	return !p.seen || r.majority(func(voter fabric.MemberID) bool {
		return voter == id || p.row.hears(voter)
	})
}

// participates reports whether a peer takes part in elections. A member in mode On counts only
// peers in mode On. A member in mode Observe also counts peers in mode Observe.
func (r *roster) participates(p *peer) bool {
	if !p.hasLiveRow() {
		return false
	}
	return p.row.is(flagActs) || (r.mode == Observe && p.row.is(flagObserves))
}

// leaderLastEntry returns the last entry that the leader id, in its row, reports having sent.
func (r *roster) leaderLastEntry(id fabric.MemberID) entry {
	if p := r.peer(id); p != nil && p.seen && p.row.claim.isLeader(id) {
		return p.row.lower
	}
	return entry{term: ^uint64(0)} // matches no entry
}

// heardFrom records a sign of life from p, and reports whether its silence had been mistaken for a
// failure.
func (r *roster) heardFrom(p *peer) (falselySuspected bool) {
	p.lastMessageAt = r.now
	if !p.probed {
		return p.Alive(r.now, p.beat(&r.cfg), r.cfg.limits())
	}
	p.probed = false

	// After a delay this member asks for frequent heartbeats, so a leader that is still idle does not hear
	// it. The gaps between the messages of a deaf leader must not keep raising the threshold.
	expected := r.cfg.Beat
	if p.wasDelayed(&r.cfg) {
		expected = r.cfg.IdleBeat
	}

	falselySuspected = p.Alive(r.now, expected, r.cfg.limits())
	p.SetBeat(p.beat(&r.cfg), r.cfg.limits())
	return falselySuspected
}

// installRow makes p.next, which was decoded from row, the peer's current row.
func (r *roster) installRow(p *peer, row *fabric.Row) {
	if e := p.next.endorsement; e.attempt != 0 && e != p.endorsements[0] {
		copy(p.endorsements[1:], p.endorsements[:])
		p.endorsements[0] = e
	}

	if p.next.is(flagPledged) && !p.announces(flagPledged) {
		p.preVote.rowPledgedSince = r.now
	}

	// The old row becomes the scratch space, so that decoding does not allocate.
	p.row, p.next = p.next, p.row
	p.incarnation = row.Incarnation
	p.version = row.Version
	p.seen = true
	p.rowAt = r.now

	// The row may announce another heartbeat interval.
	p.SetBeat(p.beat(&r.cfg), r.cfg.limits())
}

// suspectSilent marks the peers whose silence exceeds their threshold.
func (r *roster) suspectSilent() {
	for _, p := range r.peers {
		if !p.suspected() && r.now-p.Last > p.SuspectAfter {
			p.Silent = true
		}
	}
}

// discountStall counts the silence of all peers from now, when a local stall has ended.
func (r *roster) discountStall(now time.Duration) {
	for _, p := range r.peers {
		p.Last = now
	}
}

func (r *roster) addTimers(next *earliest) {
	for _, p := range r.peers {
		if !p.suspected() {
			next.add(p.Last + p.SuspectAfter + 1)
		}
	}
}
