package stream

import (
	"fmt"
	"math"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// onFragment adds a fragment to the reassembly buffer of its lane. A completed frame is delivered
// immediately, because the next fragment would overwrite the buffer.
func (c *recvConn) onFragment(f *fabric.Frame) error {
	m := &c.partial[f.Lane]
	if !m.Active() && f.Fragment.Index == 0 {
		if err := c.checkFirstFragment(f); err != nil {
			return err
		}
		if err := c.skipTo(f.Lane, f.Link); err != nil {
			return err
		}
		f = &c.frames[c.n] // skipTo may have moved the frame within c.frames.
	}

	whole, err := m.Add(f, c.p.cfg.MaxFrame)
	if err != nil {
		return fmt.Errorf("%w in the %v lane: %w", errBadFragment, f.Lane, err)
	}
	if !whole {
		return nil
	}

	// Deliver the earlier frames first. Only then advance the sequence number, because deliver
	// acknowledges everything below it.
	lane := f.Lane
	link := f.Link
	c.deliver()
	c.q.rx.expected[lane] = link + 1
	c.frames[0] = m.Take()
	c.n = 1
	c.deliver()

	if m.Memory() > maxRetainedReassembly {
		*m = port.Reassembler{}
	}
	return nil
}

// checkFirstFragment validates the total size and fragment count that a first fragment declares.
func (c *recvConn) checkFirstFragment(f *fabric.Frame) error {
	g := &f.Fragment
	// The first comparison keeps the sum from overflowing.
	if g.Total > uint64(c.p.cfg.MaxFrame) || len(f.Prefix)+int(g.Total) > c.p.cfg.MaxFrame {
		return tooLarge(g.Total)
	}

	// All fragments but the last have the size of the first.
	n := len(f.Body)
	validCount := n > 0 && g.Count >= 2 && g.Count == fragmentCount(int(g.Total), n)
	if !validCount || f.Link == math.MaxUint64 {
		return fmt.Errorf("%w: a count of %d fragments is invalid for the %d bytes of frame %d",
			errBadFragment, g.Count, g.Total, f.Link)
	}
	return nil
}
