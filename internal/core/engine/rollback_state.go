package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// A RollbackEvent reports a disk rollback of this member or a peer, or its outcome.
type RollbackEvent struct {
	Kind   RollbackEventKind
	Member fabric.MemberID
	// Previous and Current are the log positions of Member before and after its disk was rolled
	// back. They are set for RollbackDetected and RollbackFatal.
	Previous wire.LogPosition
	Current  wire.LogPosition
	// Other is the leader for RollbackFatal. If this member has detected its own rollback, Other is the
	// peer that said so, or 0.
	Other fabric.MemberID
	// Took is how long Member needed to catch up. It is set for RollbackRecovered.
	Took time.Duration
}

// RollbackEventKind is the type of a RollbackEvent.
type RollbackEventKind uint8

const (
	// RollbackDetected means that Member started from a rolled-back disk. Every member emits it
	// once per incarnation of Member.
	RollbackDetected RollbackEventKind = iota + 1
	// RollbackRecovered means that Member has caught up again.
	RollbackRecovered
	// RollbackFatal means that the leader Other has told this member to commit entries up to
	// Previous.LastIndex, but its log ends at Current. Raft would panic, so the caller must stop
	// the member. Either its disk was rolled back, or the leader is faulty. The event does not occur
	// if a rollback is ruled out.
	RollbackFatal
)

// Detected reports whether this process is known to have started from a rolled-back disk.
func (r *Rollback) Detected() bool { return r.loss.detected }

// saveEvery is the minimum interval between saves of the peer positions, except when a disk
// rollback is detected.
const saveEvery = 10 * time.Second

var (
	errPositions = errors.New("the saved log positions of peers are corrupt: wrong format or checksum")
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

const (
	positionsMagic = "dvpeers1"
	historyLen     = 80
)

// savedFields returns the fields that follow the peer's ID in a saved record.
func (h *peerHistory) savedFields() []*uint64 {
	return []*uint64{
		&h.incarnation,
		&h.position.Term, &h.position.LastTerm, &h.position.LastIndex, &h.fenceTerm,
		&h.past.Term, &h.past.LastTerm, &h.past.LastIndex, &h.pastFenceTerm,
	}
}

// PeerPositions encodes the log positions of all known peers for stable storage. It returns nil if
// there is nothing to save. The encoding consists of positionsMagic, one record of historyLen bytes
// per peer, and a checksum.
func (r *Rollback) PeerPositions() []byte {
	var ids []fabric.MemberID
	for _, p := range r.peers.all {
		ids = append(ids, p.id)
	}
	ids = append(ids, r.peers.former...)
	if !r.enabled || len(ids) == 0 {
		return nil
	}

	b := []byte(positionsMagic)
	for _, id := range ids {
		b = binary.LittleEndian.AppendUint64(b, uint64(id))
		for _, field := range r.histories.of(id).savedFields() {
			b = binary.LittleEndian.AppendUint64(b, *field)
		}
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// RestorePeerPositions loads the result of PeerPositions from an earlier process. It must be called
// before peers are added.
func (r *Rollback) RestorePeerPositions(saved []byte) error {
	end := len(saved) - crc32.Size
	if end < 0 || binary.LittleEndian.Uint32(saved[end:]) != crc32.Checksum(saved[:end], castagnoli) {
		return errPositions
	}
	records, ok := bytes.CutPrefix(saved[:end], []byte(positionsMagic))
	if !ok || len(records)%historyLen != 0 {
		return errPositions
	}

	for record := range slices.Chunk(records, historyLen) {
		id := fabric.MemberID(binary.LittleEndian.Uint64(record))
		for i, field := range r.histories.of(id).savedFields() {
			*field = binary.LittleEndian.Uint64(record[8*(i+1):])
		}

		// The member counts as a removed peer until it is added.
		r.peers.former = append(r.peers.former, id)
	}
	return nil
}
