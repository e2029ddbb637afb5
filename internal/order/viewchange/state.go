package viewchange

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/format"
)

// ErrState is returned for saved state that is corrupt or was not written by this package.
var ErrState = errors.New("viewchange: saved state is corrupt")

// stateMagic begins the saved state, which has this layout:
//
//	"dVb" and a version (1 byte)
//	flags (1 byte): bit 0 is votesLost, bit 1 is returned
//	the current view, encoded in full
//	the promised and accepted ballots, and the accepted value in full if there is one
//	the ID of the latest view 0, followed by its ballots and value in the same form
//	the ID of the abandoned view
//	the end of the reservation (8 bytes)
//	the CRC-32C of all of the above (4 bytes)
//
// A new version also needs a new format of the directories of package ordered.
const stateMagic = "dVb\x02"

// Flags of the saved state.
const (
	stateVotesLost = 1 << iota
	stateReturned
)

// state is the part of a Core that is written to stable storage. See Core for the fields.
type state struct {
	view          *View
	votes         votes
	initialVotes  votes
	abandoned     ViewID
	reservedUntil int64
	votesLost     bool
	returned      bool
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// InitialState returns the state that a new member should save before it starts for the first time.
// Passing it to New later proves that the member has not lost any votes. The error wraps ErrConfig.
func InitialState(s Settings) ([]byte, error) {
	if err := s.Config.validate(); err != nil {
		return nil, err
	}
	return appendState(&state{view: initialView(s.Config.sorted())}), nil
}

// saving describes a write to stable storage that is in progress.
type saving struct {
	votes         votes
	epoch         uint64 // see Core.SavedEpoch
	reservedUntil int64
	since         int64 // start of the write on the fabric's clock
}

// save asks the caller to write the state if that is needed. At most one write is in progress at a
// time.
func (c *Core) save() {
	if c.saving != nil {
		return // Saved comes back here, and one write then covers all changes since.
	}
	if !c.unsaved && !c.reservationDue() {
		return
	}

	c.saving = &saving{votes: c.votes, reservedUntil: c.nextReservation(), since: c.now}
	c.unsaved = false

	// Note the first time in this view that timestamps are far ahead. See reservationFor.
	isFarAhead := c.clock.Time > c.now+reservationNanos/2
	if c.rank >= 0 && isFarAhead && !c.wasFarAhead() {
		c.farAhead = c.clock.Time
	}

	s := &state{
		view:          c.view,
		votes:         c.saving.votes,
		initialVotes:  c.initialVotes,
		abandoned:     c.abandoned,
		reservedUntil: c.saving.reservedUntil,
		votesLost:     c.votesLost,
		returned:      c.returned,
	}
	c.saving.epoch = s.votingEpoch()
	c.output.Save = appendState(s)
}

func appendState(s *state) []byte {
	var flags byte
	if s.votesLost {
		flags |= stateVotesLost
	}
	if s.returned {
		flags |= stateReturned
	}

	b := append([]byte(stateMagic), flags)
	b = AppendView(b, s.view)
	b = appendVotes(b, &s.votes)
	b = appendID(b, s.initialVotes.view)
	b = appendVotes(b, &s.initialVotes)
	b = appendID(b, s.abandoned)
	b = binary.LittleEndian.AppendUint64(b, uint64(s.reservedUntil))

	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func appendID(b []byte, id ViewID) []byte {
	b = binary.AppendUvarint(b, id.Origin)
	b = binary.AppendUvarint(b, id.Number)
	return binary.LittleEndian.AppendUint64(b, id.Hash)
}

func appendVotes(b []byte, v *votes) []byte {
	for _, n := range [...]ballot{v.promised, v.accepted} {
		b = binary.AppendUvarint(b, uint64(n.round))
		b = binary.LittleEndian.AppendUint64(b, uint64(n.owner))
	}
	if v.value != nil {
		b = AppendView(b, v.value)
	}
	return b
}

// Saved records that the last Output.Save is on stable storage.
func (c *Core) Saved() {
	if c.saving == nil {
		return
	}

	// Only what the write contained is durable. c.votes may have moved on since it began.
	c.savedVotes = c.saving.votes
	c.savedEpoch = c.saving.epoch
	c.reservedUntil = c.saving.reservedUntil
	c.saving = nil

	c.raisePromise() // The old reservation may have held it back.
	c.noteProgress()
	c.step()
}

func parseState(b []byte) (*state, error) {
	const versionAt = len(stateMagic) - 1
	if len(b) > versionAt && string(b[:versionAt]) == stateMagic[:versionAt] {
		if err := format.Check(uint64(b[versionAt]), uint64(stateMagic[versionAt])); err != nil {
			return nil, err
		}
	}

	bad := fmt.Errorf("%w: cannot decode %d bytes", ErrState, len(b))
	end := len(b) - crc32.Size
	if end < len(stateMagic)+1 || string(b[:len(stateMagic)]) != stateMagic {
		return nil, bad
	}
	if binary.LittleEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return nil, bad
	}

	flags := b[len(stateMagic)]
	s := &state{
		votesLost: flags&stateVotesLost != 0,
		returned:  flags&stateReturned != 0,
	}

	r := newReader(slices.Clone(b[len(stateMagic)+1 : end]))
	s.view = r.view()
	s.votes = r.votes()
	initialID := r.id()
	s.initialVotes = r.votes()
	s.initialVotes.view = initialID
	s.abandoned = r.id()
	s.reservedUntil = int64(r.Uint64())

	if !r.Done() {
		return nil, bad
	}
	return s, s.view.validate()
}

func (r *reader) id() ViewID {
	return ViewID{Origin: r.CanonicalUvarint(), Number: r.CanonicalUvarint(), Hash: r.Uint64()}
}

func (r *reader) ballot() ballot {
	return ballot{round: r.u32(), owner: fabric.MemberID(r.Uint64())}
}

func (r *reader) votes() votes {
	v := votes{promised: r.ballot(), accepted: r.ballot()}
	if v.accepted != (ballot{}) {
		v.value = r.view()
	}
	return v
}
