package port

import (
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// Reassembler puts a frame together that comes in pieces, each with a fragment section. Its
// memory is kept for the next one. The zero value waits for a first piece.
type Reassembler struct {
	active bool
	frame  fabric.Frame // without its bytes
	next   uint32       // index of the next piece
	patch  int          // length of the patch, in front of the body
	b      []byte
}

// Active reports whether a part of a frame has come.
func (p *Reassembler) Active() bool { return p.active }

// Add takes the next piece and reports whether the frame is whole. maxFrame bounds patch
// and body. Memory grows only as pieces come (F3).
func (p *Reassembler) Add(f *fabric.Frame, maxFrame int) (whole bool, err error) {
	g := &f.Fragment
	if !p.active && g.Index == 0 {
		if g.Count < 2 || g.Total > uint64(maxFrame) || int(g.Total)+len(f.Patch) > maxFrame {
			return false, fmt.Errorf("frame %d of %d bytes in %d pieces, at most %d bytes", f.Link, g.Total, g.Count, maxFrame)
		}
		*p = Reassembler{active: true, frame: *f, patch: len(f.Patch), b: append(p.b[:0], f.Patch...)}
		p.frame.Patch, p.frame.Body = nil, nil
	}
	was, left := &p.frame.Fragment, int(g.Total)-(len(p.b)-p.patch)
	switch {
	case !p.active || f.Link != p.frame.Link || f.Kind != p.frame.Kind || g.Index != p.next || g.Count != was.Count || g.Total != was.Total:
		return false, fmt.Errorf("piece %d of %d of frame %d, expected piece %d of frame %d", g.Index, g.Count, f.Link, p.next, p.frame.Link)
	case g.Index > 0 && len(f.Patch) > 0, len(f.Body) == 0, len(f.Body) > left, (g.Index+1 == g.Count) != (len(f.Body) == left):
		return false, fmt.Errorf("piece %d of %d of frame %d has %d bytes where %d are missing", g.Index, g.Count, f.Link, len(f.Body), left)
	}
	p.b = append(p.b, f.Body...)
	p.next++
	return p.next == g.Count, nil
}

// Take returns the whole frame. Its bytes are valid until the next Add.
func (p *Reassembler) Take() fabric.Frame {
	p.active = false
	f := p.frame
	if p.patch > 0 {
		f.Patch = p.b[:p.patch:p.patch]
	}
	f.Body = p.b[p.patch:]
	f.BodyLen = uint32(len(f.Body))
	f.Has &^= fabric.HasFragment
	f.Fragment = fabric.Fragment{}
	return f
}

// Memory is how many bytes it holds.
func (p *Reassembler) Memory() int { return cap(p.b) }
