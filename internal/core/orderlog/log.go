package orderlog

import (
	"encoding/binary"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/bulkhash"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// maxFrames is the number of frames whose digests are kept. A peer's position can be compared only
// while it is among them. It exceeds the largest window, which bounds how far a member can be ahead.
const maxFrames = 2 * endpoint.MaxWindow

// A Digest is the hash chain over the frames of a view up to some position.
type Digest [bulkhash.Size]byte

// A Log holds the digests and the trace of one process. It is not safe for concurrent use.
type Log struct {
	view   viewchange.ViewID
	member bool

	scratch   []byte
	digest    Digest      // of all frames that were delivered in view
	frames    ring[frame] // numbered within view
	confirmed checkpoint
	previous  checkpoint // the end of the previous view; zero unless this member stayed

	trace trace
}

// A frame is the state of a Log after one delivery.
type frame struct {
	timestamp fabric.Timestamp
	digest    shortDigest
	traced    uint64 // number of the last trace entry
}

// New returns an empty Log.
func New() *Log {
	return &Log{
		frames: ring[frame]{limit: maxFrames},
		trace:  newTrace(),
	}
}

// Install ends the current view and begins the next. now is the member's monotonic time.
func (l *Log) Install(now time.Duration, in *viewchange.Installed) {
	l.previous = checkpoint{}
	switch {
	case in.Stayed:
		l.confirmUpTo(l.frames.last)
		l.previous = l.confirmed
	case l.member:
		l.trace.leave(now)
	}

	l.view = in.View.ID()
	l.member = in.Member
	l.frames.truncate(0)
	l.digest = Digest{}
	l.confirmed = checkpoint{}
	if !in.Member {
		return
	}

	// Each view has its own chain, because a member that joins knows nothing of earlier frames.
	l.extend(nil, l.view.Origin, l.view.Number, l.view.Hash)
	l.confirmed = checkpoint{view: l.view.Hash, digest: shorten(l.digest)}
	l.trace.install(now, in.View)
}

// Deliver records a frame of the current view. content is the hash of its body. s is the decoded body, which
// is empty if the body is malformed.
func (l *Log) Deliver(now time.Duration, e *endpoint.Event, content [bulkhash.Size]byte, s *wire.Scattering) {
	l.extend(content[:], uint64(e.From.Member), e.Seq, uint64(e.Timestamp.Time), uint64(e.Timestamp.Logical))
	l.trace.deliver(now, e, s)
	l.frames.add(frame{timestamp: e.Timestamp, digest: shorten(l.digest), traced: l.trace.recent.last})
}

// extend adds the fields and then the content to the chain.
func (l *Log) extend(content []byte, fields ...uint64) {
	l.scratch = append(l.scratch[:0], l.digest[:]...)
	for _, v := range fields {
		l.scratch = binary.LittleEndian.AppendUint64(l.scratch, v)
	}

	l.scratch = append(l.scratch, content...)
	l.digest = bulkhash.Sum(l.scratch)
}

// Confirm records that all members of view have received the frames up to safe. It does nothing for
// another view than the current one.
func (l *Log) Confirm(view viewchange.ViewID, safe fabric.Timestamp) {
	if view != l.view {
		return
	}

	// Timestamps never decrease within a view.
	start := max(l.confirmed.frames, l.frames.first)
	n := start
	for n < l.frames.last && !safe.Before(l.frames.at(n+1).timestamp) {
		n++
	}
	if n > start {
		l.confirmUpTo(n)
	}
}

// confirmUpTo confirms the first n frames of the view.
func (l *Log) confirmUpTo(n uint64) {
	if f := l.frames.at(n); f != nil {
		l.confirmed.frames = n
		l.confirmed.digest = f.digest
		l.trace.confirm(f.traced)
	}
}

// Delivered returns the number of frames that were delivered in the current view, confirmed or not,
// and their digest.
func (l *Log) Delivered() (frames uint64, digest Digest) { return l.frames.last, l.digest }
