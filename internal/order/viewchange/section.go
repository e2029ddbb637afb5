package viewchange

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

// The row section sectionid.Barrier holds a member's view state and the state of its agreed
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
//	    80     8  highest time      any; see highestTimestamp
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
	if b.round != o.round {
		return b.round > o.round
	}
	return b.owner > o.owner
}

// set is a bit set of members. Bit i represents the i-th ID of the configuration.
type set uint64

// has reports whether bit i is set. It is false for the -1 with which configIndex reports an unknown
// member.
func (s set) has(i int) bool {
	return i >= 0 && (s>>i)&1 != 0
}

// section is the decoded form of this package's section of a row.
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

	return fabric.AppendSection(dst, fabric.Section{ID: sectionid.Barrier, Version: sectionVersion, Value: v})
}

// parse decodes raw into s. It reuses the memory of s and keeps no reference to raw. After an
// error, the contents of s are undefined until the next successful parse.
func (s *section) parse(raw *fabric.Section) error {
	s.raw = append(s.raw[:0], raw.Value...)
	b := s.raw
	if raw.Version < sectionVersion || len(b) < sectionFixedLen {
		return truncatedError(raw)
	}

	le := binary.LittleEndian
	stamp := func(time, logical int) fabric.Timestamp {
		return fabric.Timestamp{Time: int64(le.Uint64(b[time:])), Logical: le.Uint32(b[logical:])}
	}
	*s = section{
		view:       viewOf(b),
		generation: le.Uint32(b[16:]),
		flags:      le.Uint32(b[20:]),
		sent:       le.Uint64(b[24:]),
		promise:    stamp(32, 40),
		promised:   ballot{round: le.Uint32(b[44:]), owner: fabric.MemberID(le.Uint64(b[48:]))},
		accepted:   ballot{round: le.Uint32(b[56:]), owner: fabric.MemberID(le.Uint64(b[64:]))},
		barrier:    stamp(72, 60),
		highest:    stamp(80, 88),
		heartbeat:  le.Uint32(b[92:]),
		hears:      set(le.Uint64(b[96:])),
		suspects:   set(le.Uint64(b[104:])),
		excluded:   set(le.Uint64(b[112:])),
		received:   s.received[:0],
		cut:        s.cut[:0],
		raw:        s.raw,
	}

	r := newReader(b[sectionFixedLen:])
	s.received = r.counts(s.received)
	if s.is(flagCut) {
		s.cut = r.counts(s.cut)
	}
	if s.is(flagValue) {
		// The value can be decoded only against its view, so checkRow does that.
		s.value = r.Rest()
	} else if r.Len() > 0 && raw.Version == sectionVersion {
		r.Fail() // Only a later version may append fields.
	}

	if r.Failed() {
		return fmt.Errorf("viewchange: peer's membership state (version %d, %d bytes) "+
			"has malformed lists of frame counts",
			raw.Version, len(b))
	}
	if raw.Version == sectionVersion && s.flags&^knownFlags != 0 {
		return fmt.Errorf("viewchange: invalid membership state from peer: reserved bits are set in flags %#x", s.flags)
	}
	return s.validate()
}

func truncatedError(raw *fabric.Section) error {
	return fmt.Errorf("viewchange: peer's membership state is truncated or has an unsupported version "+
		"(version %d, %d bytes)", raw.Version, len(raw.Value))
}

// LatestTimestamp returns the latest time in a section, so that callers can reject a row that is too
// far ahead of their own clock. It returns an error if raw is too short.
func LatestTimestamp(raw *fabric.Section) (fabric.Timestamp, error) {
	b := raw.Value
	if len(b) < sectionFixedLen {
		return fabric.Timestamp{}, truncatedError(raw)
	}

	le := binary.LittleEndian
	promise := int64(le.Uint64(b[32:]))
	barrier := int64(le.Uint64(b[72:]))
	highest := int64(le.Uint64(b[80:]))
	high := max(promise, barrier, highest)

	// The floor of an accepted value counts too, because it advances all clocks if it is decided.
	if flags := le.Uint32(b[20:]); flags&flagValue != 0 {
		r := newReader(b[sectionFixedLen:])
		r.counts(nil) // received
		if flags&flagCut != 0 {
			r.counts(nil)
		}
		r.CanonicalUvarint() // the value's flags
		high = max(high, r.timestamp().Time)
	}
	return fabric.Timestamp{Time: high}, nil
}

// SectionView returns the view that a section belongs to. It returns false if raw is too short.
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
		return errors.New("viewchange: invalid membership state from peer: generation number must not be 0")
	case s.accepted.above(s.promised):
		return fmt.Errorf("viewchange: accepted ballot %v is above promised ballot %v", s.accepted, s.promised)
	case s.is(flagValue) != (s.accepted != ballot{}):
		return fmt.Errorf("viewchange: an accepted Paxos ballot and its value must be present together, "+
			"but the ballot is %v and the flags are %#x", s.accepted, s.flags)
	case !s.is(flagLeads) && (s.excluded != 0 || s.is(flagCut)):
		return fmt.Errorf("viewchange: only the proposer of a view change may exclude members "+
			"or publish final frame counts, but flags are %#x", s.flags)
	case !s.is(flagMember) && len(s.received) > 0:
		return fmt.Errorf("viewchange: peer is not a member of the view, but reports frames received from %d members",
			len(s.received))
	}
	return nil
}

// hasNews reports whether s differs from old in a way that other members are waiting for. It
// ignores the promise, which Take checks separately.
func (s *section) hasNews(old *section) bool {
	if s.showsViewChange(old) {
		return true
	}
	return s.hears != old.hears || s.suspects != old.suspects || s.heartbeat != old.heartbeat
}

// checkAfter returns an error if a correct instance could not have published s after old.
func (s *section) checkAfter(old *section) error {
	falls := func(what string, s, old any) error {
		return fmt.Errorf("%s decreased from %v to %v", what, old, s)
	}

	// These hold for the whole life of an instance (invariant B1).
	switch {
	case s.view != old.view && !s.view.Replaces(old.view):
		return falls("view", s.view, old.view)
	case s.sent < old.sent:
		return falls("sent", s.sent, old.sent)
	case s.promise.Before(old.promise):
		return falls("promise", s.promise, old.promise)
	case s.barrier.Before(old.barrier):
		return falls("barrier", s.barrier, old.barrier)
	}

	// The rest starts again with each view.
	if s.view != old.view {
		return nil
	}
	switch {
	case old.promised.above(s.promised):
		return falls("promised ballot", s.promised, old.promised)
	case old.accepted.above(s.accepted):
		return falls("accepted ballot", s.accepted, old.accepted)
	case old.is(flagWedged) && !s.is(flagWedged):
		return errors.New("peer withdrew from a view change without moving to a new view")
	case old.is(flagWedged) && (s.sent != old.sent || s.promise != old.promise):
		return errors.New("peer sent frames or advanced its promised timestamp during a view change")
	case len(s.received) != len(old.received):
		return fmt.Errorf("number of per-member counts of received frames changed from %d to %d within one view",
			len(old.received), len(s.received))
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
	dst = append(dst, flags)
	dst = appendTimestamp(dst, v.Floor)
	if flags&valueSameConfig == 0 {
		dst = appendConfigChange(dst, &v.Config, &previous.Config)
	}

	var mask set
	for i, id := range v.Config.ids() {
		if v.hasMember(id) {
			mask |= 1 << i
		}
	}
	dst = le.AppendUint64(dst, uint64(mask))

	for _, m := range v.Members {
		if previous.contains(m) {
			dst = append(dst, 0)
			continue
		}
		dst = append(dst, 1)
		dst = le.AppendUint64(dst, m.Incarnation)
		dst = binary.AppendUvarint(dst, uint64(m.Generation))
	}

	for _, n := range v.Cuts {
		dst = binary.AppendUvarint(dst, n)
	}
	return dst
}

// appendConfigChange appends cfg, encoded as a difference from previous. See appendValue.
func appendConfigChange(dst []byte, cfg, previous *Config) []byte {
	le := binary.LittleEndian
	oldIDs := previous.ids()
	added := slices.DeleteFunc(cfg.ids(), func(id fabric.MemberID) bool { return slices.Contains(oldIDs, id) })

	dst = binary.AppendUvarint(dst, cfg.Epoch)
	dst = binary.AppendUvarint(dst, uint64(len(added)))
	for _, id := range added {
		dst = le.AppendUint64(dst, uint64(id))
	}

	// Two configurations have at most 2 × MaxMembers IDs, which just fit in a mask.
	all := slices.Concat(oldIDs, added)
	slices.Sort(all)
	for _, ids := range [...][]fabric.MemberID{cfg.Voters, cfg.Outgoing, cfg.Learners} {
		var mask set
		for i, id := range all {
			if slices.Contains(ids, id) {
				mask |= 1 << i
			}
		}
		dst = le.AppendUint64(dst, uint64(mask))
	}
	return dst
}

// parseValue is the inverse of appendValue. It ignores trailing bytes, which a later version may
// add.
func parseValue(b []byte, previous *View) (*View, error) {
	v := &View{
		Origin:       previous.Origin,
		Number:       previous.Number + 1,
		PreviousHash: previous.hash(),
		Config:       previous.Config,
	}

	r := newReader(b)
	flags := r.CanonicalUvarint()
	v.Floor = r.timestamp()
	if flags&valueSameConfig == 0 {
		v.Config = r.configChange(&previous.Config)
	}

	mask := set(r.Uint64())
	for i, id := range v.Config.ids() {
		if !mask.has(i) {
			continue
		}

		m := Instance{Member: id}
		if stays := r.CanonicalUvarint() == 0; stays {
			j, ok := previous.rankOf(id)
			if !ok {
				return nil, fmt.Errorf("%w: view %d: member %v is marked as continuing from the previous view, "+
					"but was not in it", ErrView, v.Number, id)
			}
			m = previous.Members[j]
			v.Since = append(v.Since, previous.Since[j])
		} else {
			m.Incarnation = r.Uint64()
			m.Generation = r.u32()
			v.Since = append(v.Since, v.Number)
		}
		v.Members = append(v.Members, m)
	}

	for range previous.Members {
		v.Cuts = append(v.Cuts, r.CanonicalUvarint())
	}
	if r.Failed() {
		return nil, fmt.Errorf("%w: view %d: cannot decode the proposed view (%d bytes)", ErrView, v.Number, len(b))
	}
	return v, v.validate()
}

// configChange is the inverse of appendConfigChange.
func (r *reader) configChange(previous *Config) Config {
	cfg := Config{Epoch: r.CanonicalUvarint()}
	all := slices.Concat(previous.ids(), r.ids())
	slices.Sort(all)

	for _, ids := range [...]*[]fabric.MemberID{&cfg.Voters, &cfg.Outgoing, &cfg.Learners} {
		mask := set(r.Uint64())
		for i, id := range all {
			if mask.has(i) {
				*ids = append(*ids, id)
			}
		}
	}
	return cfg
}
