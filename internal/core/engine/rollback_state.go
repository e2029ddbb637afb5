package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/format"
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
	// Other is the leader for RollbackFatal, and the candidate for RollbackWithheld. If this member has
	// detected its own rollback, Other is the peer that said so, or 0.
	Other fabric.MemberID
	// WaitsFor is the result of Rollback.WaitsFor. It is set for RollbackWithheld.
	WaitsFor []fabric.MemberID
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
	// RollbackWithheld means that this member, which has not recovered, has refused its support to a
	// candidate. The event is repeated at intervals while that goes on.
	RollbackWithheld
)

// Detected reports whether this process is known to have started from a rolled-back disk.
func (r *Rollback) Detected() bool { return r.loss.detected }

// saveEvery is the minimum interval between saves of the peer positions, except when a disk
// rollback is detected.
const saveEvery = 10 * time.Second

// saveNow makes the next call of advance save the positions.
func (r *Rollback) saveNow() { r.nextSave = r.now + 1 }

// A savedLoss is a rollback of this member from which it has not recovered. It is saved as a history with the
// member's own ID.
type savedLoss struct {
	previous  wire.LogPosition
	fenceTerm uint64 // 0 if there is no such rollback
}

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

func (h *peerHistory) appendRecord(b []byte, id fabric.MemberID) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(id))
	for _, field := range h.savedFields() {
		b = binary.LittleEndian.AppendUint64(b, *field)
	}
	return b
}

// PeerPositions encodes the log positions of all known peers for stable storage. It returns nil if
// there is nothing to save. The encoding consists of positionsMagic, one record of historyLen bytes
// per peer, one for this member until it has recovered from a rollback, and a checksum.
func (r *Rollback) PeerPositions() []byte {
	ids := append(r.peerIDs(), r.peers.former...)
	if !r.enabled || (len(ids) == 0 && !r.loss.detected) {
		return nil
	}

	b := []byte(positionsMagic)
	for _, id := range ids {
		b = r.histories.of(id).appendRecord(b, id)
	}
	if r.loss.pending {
		own := peerHistory{past: r.loss.previous, fenceTerm: max(r.loss.fenceTerm, r.loss.previous.Term)}
		b = own.appendRecord(b, r.cfg.Self)
	}
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// RestorePeerPositions loads the result of PeerPositions from an earlier process. It must be called
// before Engine.Position, and before peers are added. If the error wraps format.ErrLater, the caller must
// not overwrite what is saved.
func (r *Rollback) RestorePeerPositions(saved []byte) error {
	if err := checkPositionsVersion(saved); err != nil {
		return err
	}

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
		var h peerHistory
		for i, field := range h.savedFields() {
			*field = binary.LittleEndian.Uint64(record[8*(i+1):])
		}

		if id == r.cfg.Self {
			r.inherited = savedLoss{previous: h.past, fenceTerm: h.fenceTerm}
			continue
		}

		// The member counts as a removed peer until it is added.
		*r.histories.of(id) = h
		r.peers.former = append(r.peers.former, id)
	}
	return nil
}

// checkPositionsVersion checks the version of saved positions, which is the digit at the end of positionsMagic.
func checkPositionsVersion(saved []byte) error {
	const versionAt = len(positionsMagic) - 1
	rest, ok := bytes.CutPrefix(saved, []byte(positionsMagic[:versionAt]))
	if !ok || len(rest) == 0 || rest[0] < '0' || rest[0] > '9' {
		return errPositions
	}
	return format.Check(uint64(rest[0]-'0'), uint64(positionsMagic[versionAt]-'0'))
}
