package stream

import (
	"fmt"
	"math"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/port"
)

// takePiece takes a piece; the last one completes the frame, which is delivered
// at once because its memory belongs to the lane.
func (c *recvConn) takePiece(f *fabric.Frame) error {
	m := &c.partial[f.Lane]
	if !m.Active() && f.Fragment.Index == 0 {
		if err := c.checkFirst(f); err != nil {
			return err
		}
		if err := c.skipTo(f.Lane, f.Link); err != nil {
			return err
		}
		f = &c.frames[c.n] // skipTo may have moved it
	}
	whole, err := m.Add(f, c.p.cfg.MaxFrame)
	if err != nil {
		return fmt.Errorf("%w in %v: %w", ErrBadPiece, f.Lane, err)
	}
	if whole {
		lane, link := f.Lane, f.Link
		c.deliver()
		c.q.rx.expected[lane] = link + 1
		c.frames[0], c.n = m.Take(), 1
		c.deliver()
		if m.Memory() > keptPartial {
			*m = port.Reassembler{}
		}
	}
	return nil
}

// checkFirst bounds what a first piece promises.
func (c *recvConn) checkFirst(f *fabric.Frame) error {
	g := &f.Fragment
	if g.Total > uint64(c.p.cfg.MaxFrame) || len(f.Patch)+int(g.Total) > c.p.cfg.MaxFrame {
		return tooLarge(g.Total)
	}
	if n := len(f.Body); n == 0 || g.Count < 2 || g.Count != pieces(int(g.Total), n) || f.Link == math.MaxUint64 {
		return fmt.Errorf("%w: %d pieces for %d bytes, frame %d", ErrBadPiece, g.Count, g.Total, f.Link)
	}
	return nil
}
