package port

import (
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// A Reassembler reassembles a frame from its fragments, and reuses its buffer for the next frame.
// The zero value is ready to use.
type Reassembler struct {
	active bool
	frame  fabric.Frame // header of the frame being reassembled, without prefix or body
	next   uint32       // index of the next fragment
	prefix int          // length of the frame's per-destination prefix at the start of b
	b      []byte
}

// Active reports whether a frame is partially reassembled.
func (p *Reassembler) Active() bool { return p.active }

// Add appends the next fragment and reports whether the frame is complete. maxFrame is the maximum
// size of prefix plus body. The buffer grows only as data arrives, so a peer cannot force a large
// allocation by declaring a large total size.
func (p *Reassembler) Add(f *fabric.Frame, maxFrame int) (whole bool, err error) {
	g := &f.Fragment
	if !p.active && g.Index == 0 {
		// Total is compared on its own first, so that the sum cannot overflow.
		if g.Count < 2 || g.Total > uint64(maxFrame) || int(g.Total)+len(f.Prefix) > maxFrame {
			return false, fmt.Errorf(
				"frame %d declares %d bytes in %d fragments, want at least 2 fragments and at most %d bytes",
				f.Link, g.Total, g.Count, maxFrame)
		}
		*p = Reassembler{active: true, frame: *f, prefix: len(f.Prefix), b: append(p.b[:0], f.Prefix...)}
		p.frame.Prefix = nil
		p.frame.Body = nil
	}

	was := &p.frame.Fragment
	sameFrame := p.active && f.Link == p.frame.Link && f.Kind == p.frame.Kind
	sameSize := g.Count == was.Count && g.Total == was.Total
	if !sameFrame || !sameSize || g.Index != p.next {
		return false, fmt.Errorf("got fragment %d of %d of frame %d, want fragment %d of frame %d",
			g.Index, g.Count, f.Link, p.next, p.frame.Link)
	}

	// Every fragment must make progress, and exactly the last one must complete the body.
	left := int(g.Total) - (len(p.b) - p.prefix)
	latePrefix := g.Index > 0 && len(f.Prefix) > 0
	fits := len(f.Body) > 0 && len(f.Body) <= left
	isLast := g.Index+1 == g.Count
	completes := len(f.Body) == left
	if latePrefix || !fits || isLast != completes {
		return false, fmt.Errorf("invalid fragment %d of %d of frame %d: has %d bytes with %d bytes remaining",
			g.Index, g.Count, f.Link, len(f.Body), left)
	}

	// append grows a large buffer by only a quarter, and so would copy the frame several times.
	if len(f.Body) > cap(p.b)-len(p.b) {
		p.b = slices.Grow(p.b, min(left, len(f.Body)+3*len(p.b)))
	}
	p.b = append(p.b, f.Body...)
	p.next++
	return p.next == g.Count, nil
}

// Take returns the completed frame. Its prefix and body are valid until the next call to Add.
func (p *Reassembler) Take() fabric.Frame {
	p.active = false

	f := p.frame
	if p.prefix > 0 {
		f.Prefix = p.b[:p.prefix:p.prefix]
	}
	f.Body = p.b[p.prefix:]
	f.BodyLen = uint32(len(f.Body))
	f.Has &^= fabric.HasFragment
	f.Fragment = fabric.Fragment{}
	return f
}

// Memory returns the capacity of the buffer in bytes.
func (p *Reassembler) Memory() int { return cap(p.b) }
