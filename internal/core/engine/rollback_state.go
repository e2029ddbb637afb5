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

// A RollbackEvent reports progress in detecting or recovering from a disk rollback of this member
// or a peer.
type RollbackEvent struct {
	Kind   RollbackEventKind
	Member fabric.MemberID
	// Previous and Current are the log positions of Member before and after its disk was rolled
	// back. They are set for RollbackDetected and RollbackFatal.
	Previous wire.LogPosition
	Current  wire.LogPosition
	// Other is the successor for RollbackHandover, the best candidate or 0 for RollbackNoSuccessor,
	// and the leader for RollbackNoHandover and RollbackFatal. If this member has detected its own rollback,
	// Other is the peer that said so, or 0.
	Other fabric.MemberID
	// Lacks is the number of committed entries that Other lacks. It is set for RollbackNoSuccessor.
	Lacks uint64
	// Missing lists the voters that have not answered the member's startup query. It is set for
	// RollbackWaiting.
	Missing []fabric.MemberID
	// Took is the duration of the recovery. It is set for RollbackRecovered.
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
	// RollbackHandover means that this member transfers leadership to Other, which will probe the
	// log of Member afresh.
	RollbackHandover
	// RollbackNoSuccessor means that this member stays the leader because no other voter has all
	// committed entries.
	RollbackNoSuccessor
	// RollbackWaiting means that this member does not vote until the voters in Missing have
	// answered, because only they may know what it lost.
	RollbackWaiting
	// RollbackNoHandover means that this member needs a new leader to recover, but the leader Other
	// does not transfer leadership. An operator can use etcdctl move-leader.
	RollbackNoHandover
	// RollbackFatal means that the leader Other has told this member to commit entries up to
	// Previous.LastIndex, but its log ends at Current. Raft would panic, so the caller must stop
	// the member. Either its disk was rolled back, or the leader is faulty. The event does not occur
	// if a rollback is ruled out, nor with Config.Recover.
	RollbackFatal
)

// RollbackState describes a member's log position and whether its disk was rolled back.
type RollbackState struct {
	// Position is the member's latest known log position.
	Position wire.LogPosition
	// Querying is true while this member waits for answers to its startup query. It is always false
	// for a peer.
	Querying bool
	// RolledBack is true if the member was rolled back from Previous to Current and has not
	// recovered yet.
	RolledBack bool
	Previous   wire.LogPosition
	Current    wire.LogPosition
}

// Detected reports whether this process is known to have started from a rolled-back disk.
func (r *Rollback) Detected() bool { return r.recovery.detected }

// State returns the state of the member id, which may be this member or a peer. ok is false if the
// state is unknown.
func (r *Rollback) State(id fabric.MemberID) (s RollbackState, ok bool) {
	if !r.enabled {
		return RollbackState{}, false
	}
	if id == r.cfg.Self {
		return RollbackState{
			Position:   r.position,
			Querying:   r.query.open,
			RolledBack: r.recovering(),
			Previous:   r.recovery.previous,
			Current:    r.startPosition,
		}, true
	}

	if r.peers.get(id) == nil {
		return RollbackState{}, false
	}
	h := r.histories.of(id)
	if h.position.Term == 0 {
		return RollbackState{}, false
	}
	return RollbackState{
		Position:   h.position,
		RolledBack: h.section.FenceTerm != 0,
		Previous:   h.section.Previous,
		Current:    h.section.Start,
	}, true
}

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
