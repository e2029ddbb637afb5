package stream

import (
	"encoding/binary"
	"math"

	"github.com/raftdv/dv/fabric"
)

// A preface is the body of the KindCredit frame that starts a connection. It is encoded as the
// epoch followed by next, window and frames for each lane, each as a little-endian uint64.
type preface struct {
	// epoch increases when the sender restarts its frame sequence numbers at 1 without restarting
	// its process, for example after it removes the peer and adds it again.
	epoch uint64
	lane  [fabric.Lanes]lanePreface
}

type lanePreface struct {
	next   uint64 // sequence number of the next frame
	window uint64 // maximum number of unacknowledged bytes
	frames uint64 // maximum number of unacknowledged frames
}

const prefaceLen = 8 + fabric.Lanes*24

func (o *preface) append(dst []byte) []byte {
	le := binary.LittleEndian
	dst = le.AppendUint64(dst, o.epoch)
	for i := range o.lane {
		l := &o.lane[i]
		dst = le.AppendUint64(dst, l.next)
		dst = le.AppendUint64(dst, l.window)
		dst = le.AppendUint64(dst, l.frames)
	}
	return dst
}

func parsePreface(b []byte) (o preface, ok bool) {
	if len(b) != prefaceLen {
		return o, false
	}

	le := binary.LittleEndian
	o.epoch = le.Uint64(b)
	for i := range o.lane {
		at := b[8+24*i:]
		l := lanePreface{next: le.Uint64(at), window: le.Uint64(at[8:]), frames: le.Uint64(at[16:])}
		validNext := l.next != 0 && l.next != math.MaxUint64
		if !validNext || l.window == 0 || l.frames == 0 {
			return o, false
		}
		o.lane[i] = l
	}
	return o, o.epoch != 0
}

// An ack is the body of a KindAck frame. All values are cumulative. It is encoded as next and bytes
// for each lane, followed by rows, each as a little-endian uint64.
type ack struct {
	lane [fabric.Lanes]laneAck
	rows uint64 // rows received on this connection
}

type laneAck struct {
	next  uint64 // next expected sequence number, or 0 before the preface
	bytes uint64 // bytes received on this connection
}

const ackLen = fabric.Lanes*16 + 8

func (a *ack) append(dst []byte) []byte {
	le := binary.LittleEndian
	for i := range a.lane {
		dst = le.AppendUint64(dst, a.lane[i].next)
		dst = le.AppendUint64(dst, a.lane[i].bytes)
	}
	return le.AppendUint64(dst, a.rows)
}

func parseAck(b []byte) (a ack, ok bool) {
	if len(b) != ackLen {
		return a, false
	}

	le := binary.LittleEndian
	for i := range a.lane {
		a.lane[i] = laneAck{next: le.Uint64(b[16*i:]), bytes: le.Uint64(b[16*i+8:])}
	}
	a.rows = le.Uint64(b[16*fabric.Lanes:])
	return a, true
}

// maxAckBody is the largest frame body that a receiver may send back. ackBufferLen is the size of
// the buffer for reading those frames, which holds the largest header plus maxAckBody.
const (
	ackBufferLen = 16 << 10
	maxAckBody   = 256
)

// requiredSections returns the header sections that every frame of the session must have.
func (s *Session) requiredSections() fabric.Sections {
	if s.Checksum {
		return fabric.HasCRC
	}
	return 0
}

// parse decodes the first frame in b and checks that it has the required sections.
func (s *Session) parse(b []byte, maxBody int, f *fabric.Frame) (rest []byte, err error) {
	rest, err = fabric.ParseFrame(b, maxBody, f)
	switch {
	case err == fabric.ErrShort: //nolint:errorlint // ParseFrame says so
		return rest, err
	case err != nil:
		return rest, malformed(err)
	case s.Checksum && f.Has&fabric.HasCRC == 0:
		return rest, errNoChecksum
	}
	return rest, nil
}
