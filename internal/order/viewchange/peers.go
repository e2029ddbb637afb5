package viewchange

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
	row      *section // section of the peer's newest row, or nil if there is none
	spare    *section // storage to reuse for the peer's next row, or nil
	value    *View    // Paxos value that the peer has accepted, or nil if it has none for the current view
	progress uint64   // see PeerProgress
}

// hasRow reports whether a row of the peer is known, for any view. p may be nil.
func (p *peer) hasRow() bool {
	return p != nil && p.row != nil
}

// HasRow reports whether raw is byte for byte equal to the newest section received from the peer, in
// which case calling Row would have no effect.
func (c *Core) HasRow(from fabric.MemberID, incarnation uint64, raw *fabric.Section) bool {
	p := c.peer(from)
	if !p.hasRow() || p.instance.Incarnation != incarnation {
		return false
	}
	return raw.Version == sectionVersion && bytes.Equal(p.row.raw, raw.Value)
}

// Row processes this package's section of a peer's row, and keeps no reference to raw. It ignores
// rows of older instances. It returns an error if the peer is unknown or the section is malformed or
// inconsistent.
func (c *Core) Row(from fabric.MemberID, incarnation uint64, raw *fabric.Section) error {
	p := c.peer(from)
	if p == nil {
		return fmt.Errorf("%w: %v", ErrUnknownMember, from)
	}

	// Parse into the spare section, so that a malformed or outdated row leaves the last one intact.
	if p.spare == nil {
		p.spare = &section{}
	}
	s := p.spare
	if err := s.parse(raw); err != nil {
		return err
	}

	instance := Instance{Member: from, Incarnation: incarnation, Generation: s.generation}
	if p.row != nil && p.instance.newer(instance) {
		return nil
	}
	sameInstance := p.row != nil && p.instance == instance
	if sameInstance {
		if err := s.checkAfter(p.row); err != nil {
			return fmt.Errorf("%w: %v: %v", ErrRow, instance, err)
		}
	}

	// Most rows only advance counts and timestamps. Those leave the revision alone, so that the
	// results cached under it stay valid.
	if !sameInstance || s.showsProgress(p.row) {
		p.progress++
	}
	if p.row == nil || s.showsViewChange(p.row) {
		c.noteProgress()
	} else if s.suspects != p.row.suspects || s.hears != p.row.hears {
		c.revision++
	}

	p.instance = instance
	p.spare = p.row
	p.row = s
	p.value = nil
	if err := c.checkRow(p); err != nil {
		p.row = nil
		c.revision++
		return err
	}

	c.step()
	return nil
}

// ForgetRow discards a peer's row, so that its next one is accepted even if it has a lower
// incarnation.
func (c *Core) ForgetRow(id fabric.MemberID) {
	if p := c.peer(id); p != nil {
		p.instance = Instance{}
		p.row = nil
		p.value = nil
		c.revision++
	}
}

// checkRow validates a peer's row against the current view and parses its accepted value. It does
// nothing if the row is for another view.
func (c *Core) checkRow(p *peer) (err error) {
	r := c.currentRow(p)
	if r == nil {
		return nil
	}

	// All other code indexes these lists by rank without checking their lengths.
	members := len(c.view.Members)
	badReceived := len(r.received) > 0 && len(r.received) != members
	badCut := r.is(flagCut) && len(r.cut) != members
	if badReceived || badCut {
		return fmt.Errorf("%w: %v: the per-member lists of received and final frame counts have lengths %d and %d, "+
			"but the view has %d members", ErrRow, p.instance, len(r.received), len(r.cut), members)
	}

	if known := c.highestRound(p); r.promised.round > known && r.promised.round-known > maxRoundSkip {
		return fmt.Errorf("%w: %v: Paxos round %d is implausibly far above %d, the highest round of any other member",
			ErrRow, p.instance, r.promised.round, known)
	}

	isMember := r.is(flagMember)
	if isMember != c.view.contains(p.instance) {
		return fmt.Errorf("%w: %v: the peer's claim to be a member of view %v is %v, which contradicts that view",
			ErrRow, p.instance, c.viewID, isMember)
	}
	if isMember != (len(r.received) > 0) {
		return fmt.Errorf("%w: %v: counts of received frames must be present "+
			"if and only if the peer is a member of the view", ErrRow, p.instance)
	}

	if p.value == nil && r.is(flagValue) {
		p.value, err = parseValue(r.value, c.view)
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
// configuration, the proposed one, and that of the accepted value. All of them take part in decisions.
func (c *Core) updatePeers() {
	ids := slices.Concat(c.configIDs, c.config.ids())
	if c.votes.value != nil {
		ids = append(ids, c.votes.value.Config.ids()...)
	}
	if c.proposed != nil {
		ids = append(ids, c.proposed.Voters...)
	}
	slices.Sort(ids)

	// Build new lists, because callers may still hold the result of Peers.
	was := c.peers
	c.peers = nil
	c.peerIDs = nil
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

// memberRow returns the row of the member with rank i, or nil if that row is from another instance
// or for another view. It also returns nil for this member's own rank.
func (c *Core) memberRow(i int) *section {
	p := c.memberPeers[i]
	if p == nil || p.instance != c.view.Members[i] {
		return nil
	}
	return c.currentRow(p)
}

// ballotRow returns the row of a peer that is a member of the view and has promised the same ballot
// as this member. For any other, it returns nil.
func (c *Core) ballotRow(id fabric.MemberID) *section {
	r := c.rowOf(id)
	if r == nil || !r.is(flagMember) || r.promised != c.votes.promised {
		return nil
	}
	return r
}

// rowOf returns the row of the peer id, or nil if there is none for the current view.
func (c *Core) rowOf(id fabric.MemberID) *section {
	if p := c.peer(id); p != nil {
		return c.currentRow(p)
	}
	return nil
}

// currentRow returns the row of p, or nil if there is none for the current view.
func (c *Core) currentRow(p *peer) *section {
	if p.row != nil && p.row.view == c.viewID {
		return p.row
	}
	return nil
}
