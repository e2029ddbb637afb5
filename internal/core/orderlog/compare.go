package orderlog

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// The value of sectionid.Digest consists of two checkpoints: the last confirmed position of the
// member's view, and the end of the previous view if the member stayed. Each has the view's hash (8
// bytes), the number of frames (8) and the first 16 bytes of the digest, or is all zero.
const (
	sectionVersion = 3
	checkpointLen  = 8 + 8 + len(shortDigest{})

	// SectionLen is the number of bytes that AppendSection appends.
	SectionLen = fabric.SectionHeaderLen + 2*checkpointLen
)

type shortDigest [16]byte

func shorten(d Digest) shortDigest { return shortDigest(d[:]) }

// A checkpoint is a confirmed position with its digest.
type checkpoint struct {
	view   uint64 // viewchange.ViewID.Hash, which covers the view's origin and number
	frames uint64
	digest shortDigest
}

func (c *checkpoint) append(dst []byte) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, c.view)
	dst = binary.LittleEndian.AppendUint64(dst, c.frames)
	return append(dst, c.digest[:]...)
}

func parseCheckpoint(b []byte) checkpoint {
	return checkpoint{
		view:   binary.LittleEndian.Uint64(b),
		frames: binary.LittleEndian.Uint64(b[8:]),
		digest: shortDigest(b[16:]),
	}
}

// AppendSection appends this member's section of the row to dst.
func (l *Log) AppendSection(dst []byte) []byte {
	var room [2 * checkpointLen]byte
	value := l.confirmed.append(room[:0])
	value = l.previous.append(value)
	return fabric.AppendSection(dst, fabric.Section{ID: sectionid.Digest, Version: sectionVersion, Value: value})
}

// A Comparison is the result of comparing a peer's digests with this member's.
type Comparison struct {
	// Frames is the number of frames of the current view that were compared. It is 0 if the members
	// have no position in common.
	Frames uint64
	// Differs is true if the digests differ there.
	Differs bool
	// PreviousDiffers is true if both members stayed until the end of the previous view, and did not
	// deliver the same frames in it.
	PreviousDiffers bool
}

// Compare compares the digests in the sections of a peer's row with this member's. It fails if the
// section is malformed.
func (l *Log) Compare(sections []byte) (c Comparison, err error) {
	s, ok := fabric.FindSection(sections, sectionid.Digest)
	if !ok || s.Version != sectionVersion {
		return c, nil
	}
	if len(s.Value) < 2*checkpointLen {
		return c, fmt.Errorf("the digest section has %d bytes, want %d", len(s.Value), 2*checkpointLen)
	}

	// The local position need not be confirmed. The peer has confirmed that this member has its frames.
	current := parseCheckpoint(s.Value)
	if f := l.frames.at(current.frames); f != nil && current.view == l.view.Hash {
		c.Frames = current.frames
		c.Differs = f.digest != current.digest
	}

	previous := parseCheckpoint(s.Value[checkpointLen:])
	bothStayed := previous.view != 0 && previous.view == l.previous.view
	c.PreviousDiffers = bothStayed && previous != l.previous
	return c, nil
}
