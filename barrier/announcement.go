package barrier

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// A stage says how far a party has come in closing.
type stage uint8

const (
	// stageOpen means that the party may still wait for a phase.
	stageOpen stage = iota
	// stageClosing means that the party has called Close, and needs no further arrivals.
	stageClosing
	// stageClosed means that the party has heard all parties call Close, and accepts no new process.
	stageClosed
	// stageDone means that the party has heard all parties reach stageClosed, and needs no further rows.
	stageDone
)

// A nonce is a random number, other than 0, that identifies one process of a party.
type nonce uint64

// An announcement is the content of a party's row. Its encoding is little-endian: the fingerprint (8
// bytes), the sender's nonce (8), the phase (8), the stage (1), and the audience (8 for each party).
type announcement struct {
	fingerprint uint64 // of the sender's list of parties
	sender      nonce
	phase       int64 // the sender's latest arrival, or 0
	stage       stage
	audience    []nonce // by rank, the process for which the phase and the stage count, or 0
}

const (
	announcementVersion = 1
	fixedLen            = 25 // the size in bytes without the audience
	nonceLen            = 8
)

// fingerprint returns a hash of a sorted list of parties.
func fingerprint(parties []fabric.MemberID) uint64 {
	var list []byte
	for _, id := range parties {
		list = binary.LittleEndian.AppendUint64(list, uint64(id))
	}

	sum := sha256.Sum256(list)
	return binary.LittleEndian.Uint64(sum[:])
}

// encode returns the sections of the row that carries a.
func (a announcement) encode() []byte {
	le := binary.LittleEndian
	value := make([]byte, 0, fixedLen+nonceLen*len(a.audience))
	value = le.AppendUint64(value, a.fingerprint)
	value = le.AppendUint64(value, uint64(a.sender))
	value = le.AppendUint64(value, uint64(a.phase))
	value = append(value, byte(a.stage))
	for _, n := range a.audience {
		value = le.AppendUint64(value, uint64(n))
	}

	return fabric.AppendSection(nil, fabric.Section{ID: sectionid.Phase, Version: announcementVersion, Value: value})
}

// parseAnnouncement decodes the sections of a row. The text of an error follows the sender's name.
func parseAnnouncement(sections []byte) (announcement, error) {
	section, found := fabric.FindSection(sections, sectionid.Phase)
	if !found {
		return announcement{}, errors.New("does not run a barrier")
	}

	value := section.Value
	wellSized := len(value) >= fixedLen && (len(value)-fixedLen)%nonceLen == 0
	if section.Version != announcementVersion || !wellSized {
		return announcement{}, fmt.Errorf("sent an unsupported announcement (version %d, %d bytes)",
			section.Version, len(value))
	}

	le := binary.LittleEndian
	a := announcement{
		fingerprint: le.Uint64(value),
		sender:      nonce(le.Uint64(value[8:])),
		phase:       int64(le.Uint64(value[16:])),
		stage:       stage(value[24]),
		audience:    make([]nonce, (len(value)-fixedLen)/nonceLen),
	}
	for i := range a.audience {
		a.audience[i] = nonce(le.Uint64(value[fixedLen+i*nonceLen:]))
	}

	if a.sender == 0 || a.phase < 0 || a.stage > stageDone {
		return announcement{}, fmt.Errorf("sent a malformed announcement (nonce %d, phase %d, stage %d)",
			a.sender, a.phase, a.stage)
	}
	return a, nil
}
