package barrier

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
)

// The row section fabric.SectionBarrier holds a member's view state and the state of its agreed
// frames. Masks are indexed by the sorted IDs of the view's configuration, and lists by rank in the
// view. Integers are little-endian. This is the layout of version 1, with the changes that are
// allowed within one incarnation:
//
//	offset  size  field             allowed changes
//	     0     8  view number       as defined by ViewID.Replaces
//	     8     8  view hash         only when the view is replaced
//	    16     4  generation        increases
//	    20     4  flags             see below
//	    24     8  sent              increases within a generation; fixed while wedged
//	    32     8  promise time      increases within a generation; fixed while wedged
//	    40     4  promise logical
//	    44     4  promised round    the ballot increases within a view
//	    48     8  promised owner
//	    56     4  accepted round    the ballot increases within a view, up to the promised one
//	    60     4  barrier logical
//	    64     8  accepted owner
//	    72     8  barrier time      increases within a generation
//	    80     8  highest time      any; see highestTimestamp and EqualExceptClock
//	    88     4  highest logical
//	    92     4  heartbeat         any; interval in microseconds, or zero if unknown
//	    96     8  hears             any; mask of the members heard directly
//	   104     8  suspects          any; mask
//	   112     8  excluded          mask of the members that the owner's ballot excludes
//	   120     8  view origin       as defined by ViewID.Replaces
//	   128     -  received          a count and that many uvarints; each increases within a view
//	  next     -  cut               same encoding as received
//	  next     -  value             the accepted view, encoded by appendValue
//
// The flags are:
//
//	 1  member of the view; if clear, it stays clear in this view and received is empty
//	 2  wedged; stays set until the next view
//	 4  cut is present
//	 8  value is present
//	16  leads the promised ballot; if clear, excluded is zero
//	32  abandoned a view for this view 0, or returned to this view without a vote
//
// Later versions may append fields.
const (
	sectionVersion  = 1
	sectionFixedLen = 128
)

const (
	flagMember = 1 << iota
	flagWedged
	flagCut
	flagValue
	flagLeads
	flagAbandoned
	knownFlags = 1<<iota - 1
)

// ballot is a Paxos ballot number. Its owner never reuses it, even after a restart.
type ballot struct {
	round uint32
	owner fabric.MemberID
}

func (b ballot) above(o ballot) bool {
	return b.round > o.round || b.round == o.round && b.owner > o.owner
}

// set is a bit set of members. Bit i represents the i-th ID of the configuration.
type set uint64

func (s set) has(i int) bool { return i >= 0 && s>>i&1 != 0 }

// section is the decoded form of the membership and ordering state that a member publishes to its
// peers.
type section struct {
	view       ViewID
	generation uint32
	flags      uint32
	sent       uint64
	promise    fabric.Timestamp
	promised   ballot
	accepted   ballot
	barrier    fabric.Timestamp
	highest    fabric.Timestamp
	heartbeat  uint32
	hears      set
	suspects   set
	excluded   set
	received   []uint64
	cut        []uint64
	value      []byte
	raw        []byte // copy of the parsed bytes, which value aliases
}

func (s *section) is(flag uint32) bool { return s.flags&flag != 0 }

func (s *section) append(dst []byte) []byte {
	le := binary.LittleEndian
	v := make([]byte, 0, 512)
	v = le.AppendUint64(v, s.view.Number)
	v = le.AppendUint64(v, s.view.Hash)
	v = le.AppendUint32(v, s.generation)
	v = le.AppendUint32(v, s.flags)
	v = le.AppendUint64(v, s.sent)
	v = le.AppendUint64(v, uint64(s.promise.Time))
	v = le.AppendUint32(v, s.promise.Logical)
	v = le.AppendUint32(v, s.promised.round)
	v = le.AppendUint64(v, uint64(s.promised.owner))
	v = le.AppendUint32(v, s.accepted.round)
	v = le.AppendUint32(v, s.barrier.Logical)
	v = le.AppendUint64(v, uint64(s.accepted.owner))
	v = le.AppendUint64(v, uint64(s.barrier.Time))
	v = le.AppendUint64(v, uint64(s.highest.Time))
	v = le.AppendUint32(v, s.highest.Logical)
	v = le.AppendUint32(v, s.heartbeat)
	for _, m := range [...]set{s.hears, s.suspects, s.excluded} {
		v = le.AppendUint64(v, uint64(m))
	}
	v = le.AppendUint64(v, s.view.Origin)
	v = appendCounts(v, s.received)
	if s.is(flagCut) {
		v = appendCounts(v, s.cut)
	}
	v = append(v, s.value...)
	return fabric.AppendSection(dst, fabric.Section{ID: fabric.SectionBarrier, Version: sectionVersion, Value: v})
}

// parse decodes raw into s. It reuses the memory of s and keeps no reference to raw. After an
// error, the contents of s are undefined until the next successful parse.
func (s *section) parse(raw *fabric.Section) error {
	s.raw = append(s.raw[:0], raw.Value...)
	b, le := s.raw, binary.LittleEndian
	if raw.Version < sectionVersion || len(b) < sectionFixedLen {
		return fmt.Errorf("barrier: peer's membership state is truncated or has an unsupported version (version %d, %d bytes)", raw.Version, len(b))
	}
	stamp := func(time, logical int) fabric.Timestamp {
		return fabric.Timestamp{Time: int64(le.Uint64(b[time:])), Logical: le.Uint32(b[logical:])}
	}
	*s = section{
		raw: s.raw, received: s.received, cut: s.cut,
		view:       viewOf(b),
		generation: le.Uint32(b[16:]), flags: le.Uint32(b[20:]), sent: le.Uint64(b[24:]),
		promise: stamp(32, 40), barrier: stamp(72, 60), highest: stamp(80, 88),
		promised:  ballot{le.Uint32(b[44:]), fabric.MemberID(le.Uint64(b[48:]))},
		accepted:  ballot{le.Uint32(b[56:]), fabric.MemberID(le.Uint64(b[64:]))},
		heartbeat: le.Uint32(b[92:]), hears: set(le.Uint64(b[96:])), suspects: set(le.Uint64(b[104:])), excluded: set(le.Uint64(b[112:])),
	}
	r := reader{b: b[sectionFixedLen:]}
	s.received = r.counts(s.received[:0])
	if s.cut = s.cut[:0]; s.is(flagCut) {
		s.cut = r.counts(s.cut)
	}
	if s.is(flagValue) {
		s.value = r.b
	} else if len(r.b) > 0 && raw.Version == sectionVersion {
		r.bad = true
	}
	if r.bad {
		return fmt.Errorf("barrier: peer's membership state (version %d, %d bytes) has malformed lists of frame counts", raw.Version, len(b))
	}
	if raw.Version == sectionVersion && s.flags&^knownFlags != 0 {
		return fmt.Errorf("barrier: invalid membership state from peer: reserved bits are set in flags %#x", s.flags)
	}
	return s.validate()
}

// LatestTimestamp returns the latest time in a peer's encoded ordering state, so that callers can
// reject state that is too far ahead of their own clock. It returns an error if raw is too short.
func LatestTimestamp(raw *fabric.Section) (fabric.Timestamp, error) {
	b, le := raw.Value, binary.LittleEndian
	if len(b) < sectionFixedLen {
		return fabric.Timestamp{}, fmt.Errorf("barrier: peer's membership state is truncated or has an unsupported version (version %d, %d bytes)", raw.Version, len(b))
	}
	high := max(int64(le.Uint64(b[32:])), int64(le.Uint64(b[72:])), int64(le.Uint64(b[80:])))
	// If the peer's state contains an accepted proposal for the next view, also consider the
	// timestamp at which that view starts (Floor).
	if flags := le.Uint32(b[20:]); flags&flagValue != 0 {
		r := reader{b: b[sectionFixedLen:]}
		r.counts(nil)
		if flags&flagCut != 0 {
			r.counts(nil)
		}
		r.uvarint()
		high = max(high, r.timestamp().Time)
	}
	return fabric.Timestamp{Time: high}, nil
}

// SectionView returns the view that a member is in, according to its encoded membership state. It
// returns false if raw is too short.
func SectionView(raw *fabric.Section) (ViewID, bool) {
	if len(raw.Value) < sectionFixedLen {
		return ViewID{}, false
	}
	return viewOf(raw.Value), true
}

func viewOf(b []byte) ViewID {
	le := binary.LittleEndian
	return ViewID{Origin: le.Uint64(b[120:]), Number: le.Uint64(b), Hash: le.Uint64(b[8:])}
}

func (s *section) validate() error {
	switch {
	case s.generation == 0:
		return fmt.Errorf("barrier: invalid membership state from peer: generation number must not be 0")
	case s.accepted.above(s.promised):
		return fmt.Errorf("barrier: accepted ballot %v is above promised ballot %v", s.accepted, s.promised)
	case s.is(flagValue) != (s.accepted != ballot{}):
		return fmt.Errorf("barrier: an accepted Paxos ballot and its value must be present together, but the ballot is %v and the flags are %#x", s.accepted, s.flags)
	case !s.is(flagLeads) && (s.excluded != 0 || s.is(flagCut)):
		return fmt.Errorf("barrier: only the proposer of a view change may exclude members or publish final frame counts, but flags are %#x", s.flags)
	case !s.is(flagMember) && len(s.received) > 0:
		return fmt.Errorf("barrier: peer is not a member of the view, but reports frames received from %d members", len(s.received))
	}
	return nil
}

// hasNews reports whether s differs from old in a way that other members are waiting for. It
// ignores the lower bound on future timestamps (promise), which Take checks separately.
func (s *section) hasNews(old *section) bool {
	return s.view != old.view || s.generation != old.generation || s.flags != old.flags ||
		s.promised != old.promised || s.accepted != old.accepted || s.hears != old.hears || s.suspects != old.suspects ||
		s.is(flagWedged) && !slices.Equal(s.received, old.received) || !slices.Equal(s.cut, old.cut) || s.heartbeat != old.heartbeat
}

// EqualExceptClock reports whether two encodings (sections) of a member's published ordering state,
// including their headers, differ at most in the highest timestamp, and that timestamp has advanced
// by less than the duration by. If so, it is safe to republish the older section. The highest
// timestamp is read only from sections that contain a Paxos promise, and the first such section
// differs from its predecessor in other fields too.
func EqualExceptClock(section, before []byte, by time.Duration) bool {
	const from, to = fabric.SectionHeaderLen + 80, fabric.SectionHeaderLen + 92
	if len(section) != len(before) || len(section) < to || !bytes.Equal(section[to:], before[to:]) || !bytes.Equal(section[:from], before[:from]) {
		return false
	}
	le := binary.LittleEndian
	return int64(le.Uint64(section[from:])-le.Uint64(before[from:])) < int64(by)
}

// checkAfter returns an error if a correct member could not have published the state s after the
// state old.
func (s *section) checkAfter(old *section) error {
	falls := func(what string, s, old any) error { return fmt.Errorf("%s decreased from %v to %v", what, old, s) }
	switch {
	case s.view != old.view && !s.view.Replaces(old.view):
		return falls("view", s.view, old.view)
	case s.sent < old.sent:
		return falls("sent", s.sent, old.sent)
	case s.promise.Before(old.promise):
		return falls("promise", s.promise, old.promise)
	case s.barrier.Before(old.barrier):
		return falls("barrier", s.barrier, old.barrier)
	case s.view != old.view:
		return nil
	case old.promised.above(s.promised):
		return falls("promised ballot", s.promised, old.promised)
	case old.accepted.above(s.accepted):
		return falls("accepted ballot", s.accepted, old.accepted)
	case old.is(flagWedged) && !s.is(flagWedged):
		return fmt.Errorf("peer withdrew from a view change without moving to a new view")
	case old.is(flagWedged) && (s.sent != old.sent || s.promise != old.promise):
		return fmt.Errorf("peer sent frames or advanced its promised timestamp during a view change")
	case len(s.received) != len(old.received):
		return fmt.Errorf("number of per-member counts of received frames changed from %d to %d within one view", len(old.received), len(s.received))
	}
	for i := range s.received {
		if s.received[i] < old.received[i] {
			return falls("received", s.received, old.received)
		}
	}
	return nil
}

const valueSameConfig = 1

// appendValue appends v, encoded as a difference from the previous view so that it fits in a row:
//
//  1. Flags (1 byte). Bit 0 means that the configuration is unchanged.
//  2. The floor.
//  3. The configuration, if it has changed: the epoch, a count and that many added IDs, and then
//     masks (8 bytes each) of the voters, outgoing voters and learners, indexed by the sorted IDs
//     of both configurations.
//  4. The members: a mask (8 bytes) indexed by the IDs of the new configuration. Then for each
//     member either 0 if its instance stays, or 1, the incarnation (8 bytes) and the generation.
//  5. One cut for each member of the previous view.
func appendValue(dst []byte, v, previous *View) []byte {
	le := binary.LittleEndian
	flags := byte(0)
	if sameConfig(&v.Config, &previous.Config) {
		flags = valueSameConfig
	}
	dst = appendTimestamp(append(dst, flags), v.Floor)
	if flags == 0 {
		oldIDs := previous.Config.ids()
		added := slices.DeleteFunc(v.Config.ids(), func(id fabric.MemberID) bool { return slices.Contains(oldIDs, id) })
		dst = binary.AppendUvarint(binary.AppendUvarint(dst, v.Config.Epoch), uint64(len(added)))
		for _, id := range added {
			dst = le.AppendUint64(dst, uint64(id))
		}
		all := slices.Concat(oldIDs, added)
		slices.Sort(all)
		for _, ids := range [...][]fabric.MemberID{v.Config.Voters, v.Config.Outgoing, v.Config.Learners} {
			var mask set
			for i, id := range all {
				if slices.Contains(ids, id) {
					mask |= 1 << i
				}
			}
			dst = le.AppendUint64(dst, uint64(mask))
		}
	}
	var mask set
	for i, id := range v.Config.ids() {
		if _, ok := v.rankOf(id); ok {
			mask |= 1 << i
		}
	}
	dst = le.AppendUint64(dst, uint64(mask))
	for _, m := range v.Members {
		if previous.contains(m) {
			dst = append(dst, 0)
			continue
		}
		dst = le.AppendUint64(append(dst, 1), m.Incarnation)
		dst = binary.AppendUvarint(dst, uint64(m.Generation))
	}
	for _, n := range v.Cuts {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}

// parseValue is the inverse of appendValue. It ignores trailing bytes, which a later version may
// add.
func parseValue(b []byte, previous *View) (*View, error) {
	r := reader{b: b}
	v := &View{Origin: previous.Origin, Number: previous.Number + 1, PreviousHash: previous.hash(), Config: previous.Config}
	flags := r.uvarint()
	v.Floor = r.timestamp()
	if flags&valueSameConfig == 0 {
		v.Config = Config{Epoch: r.uvarint()}
		all := slices.Concat(previous.Config.ids(), r.ids())
		slices.Sort(all)
		for _, ids := range [...]*[]fabric.MemberID{&v.Config.Voters, &v.Config.Outgoing, &v.Config.Learners} {
			mask := set(r.u64())
			for i, id := range all {
				if mask.has(i) {
					*ids = append(*ids, id)
				}
			}
		}
	}
	mask := set(r.u64())
	for i, id := range v.Config.ids() {
		if !mask.has(i) {
			continue
		}
		m := Instance{Member: id}
		if r.uvarint() == 0 {
			j, ok := previous.rankOf(id)
			if !ok {
				return nil, fmt.Errorf("%w: view %d: member %v is marked as continuing from the previous view, but was not in it", ErrView, v.Number, id)
			}
			m = previous.Members[j]
			v.Since = append(v.Since, previous.Since[j])
		} else {
			m.Incarnation, m.Generation = r.u64(), r.u32()
			v.Since = append(v.Since, v.Number)
		}
		v.Members = append(v.Members, m)
	}
	for range previous.Members {
		v.Cuts = append(v.Cuts, r.uvarint())
	}
	if r.bad {
		return nil, fmt.Errorf("%w: view %d: cannot decode the proposed view (%d bytes)", ErrView, v.Number, len(b))
	}
	return v, v.validate()
}

func sameConfig(a, b *Config) bool {
	return a.Epoch == b.Epoch && slices.Equal(a.Voters, b.Voters) && slices.Equal(a.Outgoing, b.Outgoing) && slices.Equal(a.Learners, b.Learners)
}
