package barrier

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// peer is what is known of another member.
type peer struct {
	id       fabric.MemberID
	instance Instance
	row      *section // newest one, nil: none yet
	spare    *section // memory for the next row, or nil
	value    *View    // of row, parsed; nil if it has none, or shows another view
	progress uint64   // see PeerProgress
}

// HasRow reports whether a peer's section equals the newest one that is known, byte by byte. Row
// would change nothing then.
func (c *Core) HasRow(from fabric.MemberID, incarnation uint64, raw *fabric.Section) bool {
	p := c.peer(from)
	return p != nil && p.row != nil && p.instance.Incarnation == incarnation && raw.Version == sectionVersion && bytes.Equal(p.row.raw, raw.Value)
}

// Row takes the section of a peer's newest row. It is copied.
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

// ForgetRow drops a peer's row: the next one is of another process, even if its incarnation is lower.
func (c *Core) ForgetRow(id fabric.MemberID) {
	if p := c.peer(id); p != nil {
		p.instance, p.row, p.value = Instance{}, nil, nil
		c.revision++
	}
}

// checkRow validates a row against the view and parses its value. It does nothing while the row
// shows another view.
func (c *Core) checkRow(p *peer) (err error) {
	if p.row == nil || p.row.view != c.viewID {
		return nil
	}
	if n := len(p.row.received); n > 0 && n != len(c.view.Members) || p.row.is(flagCut) && len(p.row.cut) != len(c.view.Members) {
		return fmt.Errorf("%w: %v: lists of length %d and %d in a view with %d members", ErrRow, p.instance, n, len(p.row.cut), len(c.view.Members))
	}
	if known := c.highestRound(p); p.row.promised.round > known && p.row.promised.round-known > maxRoundSkip {
		return fmt.Errorf("%w: %v: round %d is too far above the others, at %d", ErrRow, p.instance, p.row.promised.round, known)
	}
	if p.row.is(flagMember) != c.view.contains(p.instance) {
		return fmt.Errorf("%w: %v claims membership of %v: %v, which is wrong", ErrRow, p.instance, c.viewID, p.row.is(flagMember))
	}
	if p.row.is(flagMember) != (len(p.row.received) > 0) {
		return fmt.Errorf("%w: %v: a member's row has to say what it received", ErrRow, p.instance)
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

// updatePeers keeps a peer for each other member of three configurations: the view's, this member's
// newest one, and that of the view that it has accepted. All of them take part in decisions.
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

// memberRow is the newest row of the i-th member of the view, nil if it is of another instance or
// another view.
func (c *Core) memberRow(i int) *section {
	if p := c.memberPeers[i]; p != nil && p.row != nil && p.instance == c.view.Members[i] && p.row.view == c.viewID {
		return p.row
	}
	return nil
}

// rowOf is a peer's newest row, nil if it shows another view.
func (c *Core) rowOf(id fabric.MemberID) *section {
	if p := c.peer(id); p != nil {
		return c.currentRow(p)
	}
	return nil
}

// currentRow is p's newest row, nil if it shows another view.
func (c *Core) currentRow(p *peer) *section {
	if p.row != nil && p.row.view == c.viewID {
		return p.row
	}
	return nil
}
