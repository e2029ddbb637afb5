package network

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/network/reach"
)

// On the fabrics, a Port's row has two sections: sectionid.Links for the router, and
// sectionid.Program for the program. The latter holds the version of the program's row, in 8
// little-endian bytes, and then its sections. The router's heartbeats thus never look like a sign of
// life of the program.
const versionLen = 8

// MaxRowSections is the largest size in bytes of the sections of a row that [Port.Publish] accepts.
const MaxRowSections = fabric.MaxRowSections - reach.MaxSectionLen - fabric.SectionHeaderLen - versionLen

// observeInterval limits how often a busy publisher reads the activity of the links.
const observeInterval = reach.AckOverdueAfter / 5

// A rowPublisher holds a Port's row.
type rowPublisher struct {
	// mu guards the fields below. It is held while ports publish, because they refuse a version that
	// has been overtaken.
	mu sync.Mutex

	program        []byte // the value of sectionid.Program, or nil before the first Publish
	programVersion uint64
	version        uint64
	observedAt     time.Duration

	// These buffers are reused.
	sections []byte
	everyone []fabric.MemberID
	prompt   [][]fabric.MemberID // for each fabric, the peers that get the row at once
}

// Publish implements [fabric.Port]. Peers that are not in prompt get the row within about 1s.
func (p *Port) Publish(row fabric.Row, prompt []fabric.MemberID) error {
	r := &p.rows
	r.mu.Lock()
	defer r.mu.Unlock()

	switch {
	case p.closed.Load():
		return fabric.ErrClosed
	case len(row.Sections) > MaxRowSections:
		return fmt.Errorf("%w: the row has %d bytes, the limit is %d", fabric.ErrTooLarge, len(row.Sections), MaxRowSections)
	case row.Version <= r.programVersion:
		return fmt.Errorf("%w: version %d follows %d", fabric.ErrStaleRow, row.Version, r.programVersion)
	}
	if err := checkSections(row.Sections); err != nil {
		return err
	}

	r.programVersion = row.Version
	r.program = binary.LittleEndian.AppendUint64(r.program[:0], row.Version)
	r.program = append(r.program, row.Sections...)
	return p.publishLocked(prompt)
}

// republish sends the current row to all peers.
func (p *Port) republish() {
	r := &p.rows
	r.mu.Lock()
	defer r.mu.Unlock()

	r.everyone = slices.AppendSeq(r.everyone[:0], maps.Keys(p.allPeers()))
	_ = p.publishLocked(r.everyone) // It fails only if the port is closed.
}

// publishLocked publishes a new version of the row on the fabrics that are in use. The caller must
// hold rows.mu.
func (p *Port) publishLocked(prompt []fabric.MemberID) error {
	r := &p.rows

	// A peer whose acks are overdue also gets the row over the stream.
	var activity []reach.Activity
	if now := p.now(); now-r.observedAt >= observeInterval {
		r.observedAt = now
		activity = p.activity()
	}

	var isRoute [maxFabrics]bool
	p.input(func(router *reach.Router, now time.Duration) {
		for _, a := range activity {
			router.Observe(now, a)
		}
		for _, id := range prompt {
			route, extra := router.RowPorts(now, id)
			r.promptOn(route, id)
			r.promptOn(extra, id)
		}

		toAll := true
		for id, peer := range p.allPeers() {
			toAll = toAll && slices.Contains(prompt, id)
			if route := peer.route.Load(); route != reach.None {
				isRoute[route] = true
			}
		}
		if toAll {
			router.Published(now)
		}
		r.sections = append(r.sections[:0], router.Section()...)
	})

	if r.program != nil {
		section := fabric.Section{ID: sectionid.Program, Version: 1, Value: r.program}
		r.sections = fabric.AppendSection(r.sections, section)
	}
	r.version++
	row := fabric.Row{Owner: p.self.ID, Incarnation: p.self.Incarnation, Version: r.version, Sections: r.sections}

	var failure error
	for i, f := range p.links.fabrics {
		if !isRoute[i] && len(r.prompt[i]) == 0 {
			continue
		}
		if err := f.Port.Publish(row, r.prompt[i]); err != nil {
			failure = err
		}
		r.prompt[i] = r.prompt[i][:0]
	}
	return failure
}

func (r *rowPublisher) promptOn(port int, id fabric.MemberID) {
	if port != reach.None {
		r.prompt[port] = append(r.prompt[port], id)
	}
}

// programRow returns the row that the program has published in row. Its Version is 0 if there is
// none. The result aliases row.
func programRow(row *fabric.Row) (fabric.Row, error) {
	section, ok := fabric.FindSection(row.Sections, sectionid.Program)
	if !ok {
		return fabric.Row{}, nil
	}
	if len(section.Value) < versionLen {
		return fabric.Row{}, fmt.Errorf("%w: the program's row has only %d bytes", fabric.ErrMalformed, len(section.Value))
	}

	inner := fabric.Row{
		Owner:       row.Owner,
		Incarnation: row.Incarnation,
		Version:     binary.LittleEndian.Uint64(section.Value),
		Sections:    section.Value[versionLen:],
	}
	return inner, checkSections(inner.Sections)
}

func checkSections(sections []byte) error {
	return fabric.RangeSections(sections, func(fabric.Section) bool { return true })
}
