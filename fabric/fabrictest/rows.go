package fabrictest

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

var rowCases = []testCase{
	{
		name:     "rows/prompt",
		contract: "the members listed in prompt receive the row immediately",
		opt:      Options{RowInterval: 10 * time.Minute},
		fn:       rowsPrompt,
	},
	{
		name: "rows/withheld",
		contract: "RowWithholder: a withheld row is not sent, " +
			"and the latest version is sent as soon as withholding ends",
		opt: Options{RowInterval: 10 * time.Millisecond},
		fn:  rowsWithheld,
	},
	{
		name: "rows/refused",
		contract: "Publish returns ErrStaleRow if the version does not increase, " +
			"and ErrTooLarge if the row is too large",
		fn: rowsRefused,
	},
	{
		name:     "rows/latest wins",
		contract: "P5: at most one version per destination is queued",
		fn:       rowsLatestWins,
	},
	{
		name:     "rows/concurrent",
		contract: "all methods may be called concurrently; row versions increase within an incarnation",
		fn:       rowsConcurrent,
	},
	{
		name:     "rows/cut",
		contract: "P5: the latest version is retransmitted until it is acked",
		fn:       rowsCut,
	},
	{
		name:     "rows/restart",
		contract: "P5: every member receives the latest row, even after a restart; incarnations increase",
		fn:       rowsRestart,
	},
}

// hugeRow lets a test choose the size of a row through its version number. A row with version
// hugeRow+n has a payload of n bytes.
const hugeRow = 1 << 40

func rowSections(incarnation, version uint64) []byte {
	n := int(version % 150)
	if version >= hugeRow {
		n = int(version-hugeRow) - 8 // The section's header takes the rest.
	}
	value := cutPattern(version*31+incarnation, n)
	return fabric.AppendSection(nil, fabric.Section{ID: sectionid.Raft, Version: 1, Value: value})
}

func (e *env) publish(id fabric.MemberID, version uint64, prompt []fabric.MemberID) error {
	inc := e.member(id).incarnation()
	row := fabric.Row{Owner: id, Incarnation: inc, Version: version, Sections: rowSections(inc, version)}
	err := e.port(id).Publish(row, prompt)
	scribble(row.Sections)
	return err
}

func (e *env) mustPublish(id fabric.MemberID, version uint64, prompt []fabric.MemberID) {
	e.tb.Helper()
	if err := e.publish(id, version, prompt); err != nil {
		e.tb.Fatalf("%s: P5: Publish of version %d: %v", e.f.Name, version, err)
	}
}

// newest returns the incarnation and version of the latest row that member id has received from
// member of.
func (e *env) newest(id, of fabric.MemberID) (incarnation, version uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if rows := e.members[id].peer(of).rows; len(rows) > 0 {
		return rows[len(rows)-1].Incarnation, rows[len(rows)-1].Version
	}
	return 0, 0
}

func (e *env) awaitRow(of fabric.MemberID, version uint64, at ...fabric.MemberID) {
	e.tb.Helper()
	inc := e.member(of).incarnation()
	for _, id := range at {
		e.mustEventually("P5: the latest row arrives", e.f.Timeout, func() bool {
			i, v := e.newest(id, of)
			return i == inc && v == version
		})
	}
}

func rowsPrompt(e *env) {
	// RowInterval is longer than the suite waits, so a new version arrives only if it is sent promptly.
	a, b, c := e.trio()
	for version := uint64(1); version <= 50; version++ {
		e.mustPublish(a, version, one(b))
		e.awaitRow(a, version, b)
	}

	e.mustPublish(a, 51, []fabric.MemberID{b, c})
	e.awaitRow(a, 51, b, c)
}

// rowsWithheld checks that withholding a row from one peer affects neither other peers nor frames.
// It does nothing for ports that do not implement fabric.RowWithholder.
func rowsWithheld(e *env) {
	a, b, c := e.trio()
	w, ok := e.port(a).(fabric.RowWithholder)
	if !ok {
		return
	}

	e.mustPublish(a, 1, []fabric.MemberID{b, c})
	e.awaitRow(a, 1, b, c)

	w.WithholdRow(b, true)
	for version := uint64(2); version <= 20; version++ {
		e.mustPublish(a, version, []fabric.MemberID{b, c})
		e.awaitRow(a, version, c)
		e.push(a, msg{to: one(b), lane: fabric.LaneControl, size: 10, prefix: noPrefix})
	}
	e.resolveAll()
	e.awaitAckedDelivered()
	if _, v := e.newest(b, a); v != 1 {
		e.tb.Errorf("%s: RowWithholder: %s received version %d of a row that was withheld from it", e.f.Name, b, v)
	}

	w.WithholdRow(b, false)
	e.awaitRow(a, 20, b)
	e.mustPublish(a, 21, one(b))
	e.awaitRow(a, 21, b)
}

func rowsRefused(e *env) {
	a := e.ids[0]
	largest := fabric.MaxRowSections
	e.mustPublish(a, 5, nil)

	for _, version := range []uint64{5, 4, 0} {
		if err := e.publish(a, version, nil); !errors.Is(err, fabric.ErrStaleRow) {
			e.violate("P5: Publish of version %d after version 5 = %v, want ErrStaleRow", version, err)
		}
	}
	if err := e.publish(a, hugeRow+uint64(largest)+1, nil); !errors.Is(err, fabric.ErrTooLarge) {
		e.violate("P5: Publish of a %d-byte row = %v, want ErrTooLarge", largest+1, err)
	}

	// Version 6 is still available, because the Publish call that failed did not use it up.
	e.mustPublish(a, 6, nil)
	e.awaitRow(a, 6, e.others(a)...)

	version := hugeRow + uint64(largest)
	e.mustPublish(a, version, nil)
	e.awaitRow(a, version, e.others(a)...)
}

// maxStaleRows is the maximum number of versions of a row that may be delivered to a receiver once
// it is unblocked. It allows for the versions in flight and the one that is queued.
const maxStaleRows = 32

func rowsLatestWins(e *env) {
	a, b := e.pair()
	e.mustPublish(a, 1, nil)
	e.awaitRow(a, 1, e.others(a)...)

	e.stall(b, a)
	const versions = 1500
	for version := uint64(2); version <= versions; version++ {
		e.mustPublish(a, version, one(b))
		if version%50 == 0 {
			e.elapse(time.Millisecond) // give the port time to transmit
		}
	}

	e.unstall(b)
	e.awaitRow(a, versions, e.others(a)...)

	e.mu.Lock()
	defer e.mu.Unlock()
	if n := len(e.members[b].peer(a).rows); n > maxStaleRows {
		e.violateLocked("P5: %d of %d versions were queued for a blocked receiver, "+
			"want only the latest and those in flight", n, versions)
	}
}

func rowsConcurrent(e *env) {
	var version atomic.Uint64
	a := e.ids[0]
	for range 25 {
		e.each(4, func(i int) {
			for range 8 {
				// Another goroutine may publish a later version first.
				err := e.publish(a, version.Add(1), e.ids[1:1+i%3])
				if err != nil && !errors.Is(err, fabric.ErrStaleRow) {
					e.violate("P5: Publish: %v", err)
				}
			}
		})
		e.awaitRow(a, version.Load(), e.others(a)...)
	}
}

func rowsCut(e *env) {
	a, b, c := e.trio()
	e.mustPublish(a, 1, nil)
	e.awaitRow(a, 1, b, c)

	e.cut(a, b)
	for version := uint64(2); version <= 20; version++ {
		e.mustPublish(a, version, one(b))
	}
	e.awaitRow(a, 20, c)
	e.elapse(20 * time.Millisecond)
	if _, v := e.newest(b, a); v != 1 {
		e.violate("P5: version %d arrived through a cut link", v)
	}

	e.restoreLinks()
	e.awaitRow(a, 20, b)
}

func rowsRestart(e *env) {
	a, b, c := e.trio()
	e.mustPublish(a, 7, nil)
	e.mustPublish(c, 1000, nil)
	e.awaitRow(a, 7, b, c)
	e.awaitRow(c, 1000, a, b)

	// A restarted member gets the row that was published while it was down.
	e.kill(c)
	e.mustPublish(a, 8, nil)
	e.restart(c)
	e.awaitRow(a, 8, b, c)

	// Its own row is newer than before despite the lower version.
	e.mustPublish(c, 1, nil)
	e.awaitRow(c, 1, a, b)
}
