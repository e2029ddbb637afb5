package barrier

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// ErrState: the saved state is damaged, or not of this package.
var ErrState = errors.New("barrier: saved state is damaged")

// The saved state, all of it checked by the CRC-32C at its end:
//
//	"dVb", version (1 byte)
//	flags (1 byte): 1: this member does not vote; 2: it does not vote in this view
//	the view in full
//	promised and accepted ballot, then the accepted value in full if there is one
//	the last view 0 that it was in, and its ballots and value likewise
//	the view that it abandoned
//	the lease (8 bytes)
const stateMagic = "dVb\x02"

// state is what is saved; see the fields of Core.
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

// InitialState is the state that a new member has to save before it starts for the first time. It
// proves later that the member had not voted before.
func InitialState(s Settings) ([]byte, error) {
	if err := s.Config.validate(); err != nil {
		return nil, err
	}
	return appendState(&state{view: initialView(s.Config.sorted())}), nil
}

// saving is the state that is being written.
type saving struct {
	votes         votes
	reservedUntil int64
	since         int64 // when the write began, by the fabric's clock
}

// save asks the caller to write the state, one write at a time.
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

// Saved says that the last Output.Save is on stable storage.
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
	bad := fmt.Errorf("%w: %d bytes", ErrState, len(b))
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
