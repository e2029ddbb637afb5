package barrier

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// ErrState is returned for saved state that is corrupt or was not written by this package.
var ErrState = errors.New("barrier: saved state is corrupt")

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
const stateMagic = "dVb\x02"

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
	reservedUntil int64
	since         int64 // start of the write on the fabric's clock
}

// save asks the caller to write the state if that is needed. At most one write is in progress at a
// time.
func (c *Core) save() {
	if !c.unsaved && !c.reservationDue() || c.saving != nil {
		return
	}
	c.saving, c.unsaved = &saving{c.votes, c.nextReservation(), c.now}, false
	if c.rank >= 0 && c.farAhead <= c.view.Floor.Time && c.clock.Time > c.now+reservationNanos/2 {
		c.farAhead = c.clock.Time
	}
	c.output.Save = appendState(&state{view: c.view, votes: c.saving.votes, initialVotes: c.initialVotes, abandoned: c.abandoned, reservedUntil: c.saving.reservedUntil, votesLost: c.votesLost, returned: c.returned})
}

func appendState(s *state) []byte {
	b := append([]byte(stateMagic), 0)
	if s.votesLost {
		b[len(stateMagic)] |= 1
	}
	if s.returned {
		b[len(stateMagic)] |= 2
	}
	b = appendVotes(appendView(b, s.view), &s.votes)
	b = appendVotes(appendID(b, s.initialVotes.view), &s.initialVotes)
	b = binary.LittleEndian.AppendUint64(appendID(b, s.abandoned), uint64(s.reservedUntil))
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func appendID(b []byte, id ViewID) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, id.Origin), id.Number)
	return binary.LittleEndian.AppendUint64(b, id.Hash)
}

func appendVotes(b []byte, v *votes) []byte {
	for _, n := range [...]ballot{v.promised, v.accepted} {
		b = binary.AppendUvarint(b, uint64(n.round))
		b = binary.LittleEndian.AppendUint64(b, uint64(n.owner))
	}
	if v.value != nil {
		b = appendView(b, v.value)
	}
	return b
}

// Saved records that the last Output.Save is on stable storage.
func (c *Core) Saved() {
	if c.saving == nil {
		return
	}
	c.savedVotes, c.reservedUntil, c.saving = c.saving.votes, c.saving.reservedUntil, nil
	c.raisePromise()
	c.progress++
	c.revision++
	c.step()
}

func parseState(b []byte) (*state, error) {
	bad := fmt.Errorf("%w: cannot decode %d bytes", ErrState, len(b))
	end := len(b) - crc32.Size
	if end < len(stateMagic)+1 || string(b[:len(stateMagic)]) != stateMagic ||
		binary.LittleEndian.Uint32(b[max(end, 0):]) != crc32.Checksum(b[:max(end, 0)], castagnoli) {
		return nil, bad
	}
	r := reader{b: slices.Clone(b[len(stateMagic)+1 : end])}
	flags := b[len(stateMagic)]
	s := &state{votesLost: flags&1 != 0, returned: flags&2 != 0, view: r.view(), votes: r.votes()}
	of := r.id()
	s.initialVotes = r.votes()
	s.initialVotes.view = of
	s.abandoned, s.reservedUntil = r.id(), int64(r.u64())
	if r.bad || len(r.b) > 0 {
		return nil, bad
	}
	return s, s.view.validate()
}

func (r *reader) id() ViewID { return ViewID{r.uvarint(), r.uvarint(), r.u64()} }

func (r *reader) votes() votes {
	v := votes{promised: ballot{r.u32(), fabric.MemberID(r.u64())}, accepted: ballot{r.u32(), fabric.MemberID(r.u64())}}
	if v.accepted != (ballot{}) {
		v.value = r.view()
	}
	return v
}
