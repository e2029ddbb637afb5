package barrier

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// peer holds this member's knowledge of another member.
type peer struct {
	id       fabric.MemberID
	instance Instance
	row      *section // newest state that the peer has published, or nil if there is none
	spare    *section // storage to reuse for the peer's next state update, or nil
	value    *View    // Paxos value that the peer has accepted, or nil if it has none for the current view
	progress uint64   // see PeerProgress
}

// HasRow reports whether raw is byte for byte equal to the newest membership and ordering state
// received from the peer, in which case calling Row would have no effect.
func (c *Core) HasRow(from fabric.MemberID, incarnation uint64, raw *fabric.Section) bool {
	p := c.peer(from)
	return p != nil && p.row != nil && p.instance.Incarnation == incarnation && raw.Version == sectionVersion && bytes.Equal(p.row.raw, raw.Value)
}

// Row processes this package's section of the state that a peer has published (its row), and keeps
// no reference to raw. It ignores rows of older instances. It returns an error if the peer is
// unknown or the section is malformed or inconsistent.
func (c *Core) Row(from fabric.MemberID, incarnation uint64, raw *fabric.Section) error {
	p := c.peer(from)
	if p == nil {
		return fmt.Errorf("%w: %v", ErrUnknownMember, from)
	}
	s := p.spare
	if s == nil {
		s = &section{}
		p.spare = s
	}
	if err := s.parse(raw); err != nil {
		return err
	}
	instance := Instance{from, incarnation, s.generation}
	if p.row != nil && p.instance.newer(instance) {
		return nil
	}
	if p.row != nil && p.instance == instance {
		if err := s.checkAfter(p.row); err != nil {
			return fmt.Errorf("%w: %v: %v", ErrRow, instance, err)
		}
	}
	if p.row == nil || p.instance != instance || s.showsProgress(p.row) {
		p.progress++
	}
	if p.row == nil || s.showsViewChange(p.row) {
		c.progress++
		c.revision++
	} else if s.suspects != p.row.suspects || s.hears != p.row.hears {
		c.revision++
	}
	p.instance, p.row, p.spare, p.value = instance, s, p.row, nil
	if err := c.checkRow(p); err != nil {
		p.row = nil
		c.revision++
		return err
	}
	c.step()
	return nil
}

// ForgetRow discards the state that a peer has published, so that its next update is accepted even
// if it has a lower incarnation.
func (c *Core) ForgetRow(id fabric.MemberID) {
	if p := c.peer(id); p != nil {
		p.instance, p.row, p.value = Instance{}, nil, nil
		c.revision++
	}
}

// checkRow validates a peer's published state (its row) against the current view and parses its
// accepted value. It does nothing if the row is for another view.
func (c *Core) checkRow(p *peer) (err error) {
	if p.row == nil || p.row.view != c.viewID {
		return nil
	}
	if n := len(p.row.received); n > 0 && n != len(c.view.Members) || p.row.is(flagCut) && len(p.row.cut) != len(c.view.Members) {
		return fmt.Errorf("%w: %v: the per-member lists of received and final frame counts have lengths %d and %d, but the view has %d members", ErrRow, p.instance, n, len(p.row.cut), len(c.view.Members))
	}
	if known := c.highestRound(p); p.row.promised.round > known && p.row.promised.round-known > maxRoundSkip {
		return fmt.Errorf("%w: %v: Paxos round %d is implausibly far above %d, the highest round of any other member", ErrRow, p.instance, p.row.promised.round, known)
	}
	if p.row.is(flagMember) != c.view.contains(p.instance) {
		return fmt.Errorf("%w: %v: the peer's claim to be a member of view %v is %v, which contradicts that view", ErrRow, p.instance, c.viewID, p.row.is(flagMember))
	}
	if p.row.is(flagMember) != (len(p.row.received) > 0) {
		return fmt.Errorf("%w: %v: counts of received frames must be present if and only if the peer is a member of the view", ErrRow, p.instance)
	}
	if p.value == nil && p.row.is(flagValue) {
		p.value, err = parseValue(p.row.value, c.view)
	}
	return err
}

func (c *Core) peer(id fabric.MemberID) *peer {
	for _, p := range c.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

// updatePeers keeps one peer for every other member of the view's configuration, the newest
// configuration, and the configuration of the accepted value. All three take part in decisions.
func (c *Core) updatePeers() {
	was := c.peers
	c.peers, c.peerIDs = nil, nil
	ids := slices.Concat(c.configIDs, c.config.ids())
	if c.votes.value != nil {
		ids = append(ids, c.votes.value.Config.ids()...)
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if id == c.self.Member {
			continue
		}
		if i := slices.IndexFunc(was, func(p *peer) bool { return p.id == id }); i >= 0 {
			c.peers = append(c.peers, was[i])
		} else {
			c.peers = append(c.peers, &peer{id: id})
		}
		c.peerIDs = append(c.peerIDs, id)
	}
	c.memberPeers = make([]*peer, len(c.view.Members))
	for i, m := range c.view.Members {
		c.memberPeers[i] = c.peer(m.Member)
	}
	c.revision++
	c.peersRevision++
}

// memberRow returns the newest state published by the i-th member of the view, or nil if that state
// is from another instance or for another view.
func (c *Core) memberRow(i int) *section {
	if p := c.memberPeers[i]; p != nil && p.row != nil && p.instance == c.view.Members[i] && p.row.view == c.viewID {
		return p.row
	}
	return nil
}

// rowOf returns the newest state published by the member id, or nil if there is none for the
// current view.
func (c *Core) rowOf(id fabric.MemberID) *section {
	if p := c.peer(id); p != nil {
		return c.currentRow(p)
	}
	return nil
}

// currentRow returns the newest state published by p, or nil if there is none for the current view.
func (c *Core) currentRow(p *peer) *section {
	if p.row != nil && p.row.view == c.viewID {
		return p.row
	}
	return nil
}
