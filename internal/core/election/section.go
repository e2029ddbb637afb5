package election

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/core/placement"
)

// The election section of a row (sectionid.Election, version 6) has the following layout. All
// numbers are little-endian. The last column states how a field may change within one incarnation.
//
//	offset  size  field                 allowed changes
//	     0     8  claim term            increases
//	     8     8  claim member          only when the term or kind increases
//	    16     4  claim kind            increases within a term: 0 none, 1 candidate, 2 leader
//	    20     4  flags                 any: 1 suspects the claim, 2 fenced, 4 can endorse,
//	                                    8 mode Observe, 16 mode On, 32 pledged, 64 idle leader,
//	                                    128 leader without responses from a majority, 256 cannot apply,
//	                                    512 wants frequent heartbeats from the leader, 1024 receives a burst,
//	                                    2048 misses the leader,
//	                                    4096 has pre-vote, 8192 has invited a campaign,
//	                                    16384 the endorsement is binding, 32768 takes part in placement
//	    24     8  endorsement term      increases
//	    32     4  endorsement attempt   increases within a term
//	    36     4  number of peer IDs    any
//	    40     8  endorsement nominee   only when its term or attempt increases (E4)
//	    48     8  progress counter      increases
//	    56     8  transfer target       any; 0 if none
//	    64    16  log position, lower   any, but never above the upper bound: term, index
//	    80    16  log position, upper   any
//	    96     8  reachability mask     any; bit i is set if the i-th peer is heard directly
//	   104     8  election timeout      none; the configured value in nanoseconds
//	   112    8n  peer IDs              any
//	112+8n     8  charged member        any; see budget.endedBy
//	120+8n     8  placement report      any; see appendReport
//
// A position may decrease, because a new leader may truncate the log. Later versions append fields
// at the end. Version 5 lacks the report.
const (
	sectionVersion    = 6
	minSectionVersion = 5
	sectionFixedLen   = 112
	endedByLen        = 8
	reportLen         = 8
)

// Values of claim.kind: the term has no known candidate or leader, has a candidate, or has a
// leader.
const (
	claimNone uint32 = iota
	claimCampaign
	claimLead
)

const (
	flagSuspects = 1 << iota
	flagFenced
	flagCanEndorse
	flagObserves
	flagActs
	flagPledged
	flagIdle
	flagUnanswered
	flagApplyStalled
	flagWantsBeats
	flagLoaded
	flagMisses
	flagPreVote
	flagInvited
	flagEndorsing
	flagReports
	knownFlags = 1<<iota - 1
)

// claim names the member that campaigns or leads in a term.
type claim struct {
	term   uint64
	member fabric.MemberID
	kind   uint32
}

func leaderClaim(term uint64, id fabric.MemberID) claim {
	return claim{term: term, member: id, kind: claimLead}
}

func campaignClaim(term uint64, id fabric.MemberID) claim {
	return claim{term: term, member: id, kind: claimCampaign}
}

// isLeader reports whether c names id as the leader.
func (c claim) isLeader(id fabric.MemberID) bool {
	return c.kind == claimLead && c.member == id
}

// above reports whether c supersedes o. A leader supersedes a candidate of the same term. Among
// several candidates of one term, the first one seen is kept.
func (c claim) above(o claim) bool {
	return c.term > o.term || (c.term == o.term && c.kind > o.kind)
}

// ties reports whether neither claim supersedes the other.
func (c claim) ties(o claim) bool {
	return c.term == o.term && c.kind == o.kind
}

// endorsement names a member's nominee in one attempt of an election.
type endorsement struct {
	term    uint64
	attempt uint32
	nominee fabric.MemberID
}

func (e endorsement) above(o endorsement) bool {
	return e.term > o.term || (e.term == o.term && e.attempt > o.attempt)
}

// entry identifies a log entry. Entries are ordered by term and then by index, as raft compares
// logs.
type entry struct {
	term  uint64
	index uint64
}

func (e entry) less(o entry) bool {
	return e.term < o.term || (e.term == o.term && e.index < o.index)
}

// section is the decoded election section of a row.
type section struct {
	claim           claim
	flags           uint32
	endorsement     endorsement
	progress        uint64
	transfer        fabric.MemberID
	endedBy         fabric.MemberID
	lower           entry
	upper           entry
	heard           uint64
	electionTimeout time.Duration
	ids             []fabric.MemberID
	report          placement.Report // valid with flagReports
}

// is reports whether s has one of the given flags.
func (s *section) is(flags uint32) bool {
	return s.flags&flags != 0
}

func (s *section) setIf(flag uint32, on bool) {
	if on {
		s.flags |= flag
	}
}

// fences reports whether the owner of s fences the claimant of the given term.
func (s *section) fences(term uint64) bool {
	return s.claim.term == term && s.is(flagFenced)
}

// endorses reports whether e is the endorsement of the owner of s, and is still binding.
func (s *section) endorses(e endorsement) bool {
	return s.endorsement == e && s.is(flagEndorsing)
}

// isActive reports whether the owner of s sends heartbeats at the short interval Config.Beat. It
// does while it campaigns, takes part in an election, or leads and is not idle.
func (s *section) isActive(owner fabric.MemberID) bool {
	busyClaimant := s.claim.member == owner && !s.is(flagIdle)
	return busyClaimant || s.is(flagSuspects|flagFenced|flagEndorsing|flagPledged)
}

// hears reports whether the owner of s hears the voter id.
func (s *section) hears(id fabric.MemberID) bool {
	for i, m := range s.ids {
		if m == id {
			return s.heard>>i&1 != 0
		}
	}
	return false
}

func (s *section) append(dst []byte) []byte {
	var room [sectionFixedLen + 8*MaxMembers + endedByLen + reportLen]byte
	v := room[:0]

	le := binary.LittleEndian
	v = le.AppendUint64(v, s.claim.term)
	v = le.AppendUint64(v, uint64(s.claim.member))
	v = le.AppendUint32(v, s.claim.kind)
	v = le.AppendUint32(v, s.flags)
	v = le.AppendUint64(v, s.endorsement.term)
	v = le.AppendUint32(v, s.endorsement.attempt)
	v = le.AppendUint32(v, uint32(len(s.ids)))
	v = le.AppendUint64(v, uint64(s.endorsement.nominee))
	v = le.AppendUint64(v, s.progress)
	v = le.AppendUint64(v, uint64(s.transfer))
	v = le.AppendUint64(v, s.lower.term)
	v = le.AppendUint64(v, s.lower.index)
	v = le.AppendUint64(v, s.upper.term)
	v = le.AppendUint64(v, s.upper.index)
	v = le.AppendUint64(v, s.heard)
	v = le.AppendUint64(v, uint64(s.electionTimeout))
	for _, id := range s.ids {
		v = le.AppendUint64(v, uint64(id))
	}
	v = le.AppendUint64(v, uint64(s.endedBy))
	v = s.appendReport(v)

	return fabric.AppendSection(dst, fabric.Section{ID: sectionid.Election, Version: sectionVersion, Value: v})
}

// parse decodes raw into s, reusing s.ids. After an error, the contents of s are undefined.
func (s *section) parse(raw *fabric.Section) error {
	le := binary.LittleEndian
	b := raw.Value
	if raw.Version < minSectionVersion || len(b) < sectionFixedLen {
		return fmt.Errorf("election state is truncated or has an unsupported version: version %d, %d bytes",
			raw.Version, len(b))
	}

	// A later version may have more fields and flags.
	knownVersion := raw.Version <= sectionVersion
	n := le.Uint32(b[36:])
	reportAt := sectionFixedLen + 8*int(n) + endedByLen
	want := reportAt
	if raw.Version > minSectionVersion {
		want += reportLen
	}
	tooLong := knownVersion && len(b) > want
	if n > MaxMembers || len(b) < want || tooLong {
		return fmt.Errorf("election state of version %d lists %d members, which does not match its length of %d bytes",
			raw.Version, n, len(b))
	}

	*s = section{
		claim: claim{
			term:   le.Uint64(b),
			member: fabric.MemberID(le.Uint64(b[8:])),
			kind:   le.Uint32(b[16:]),
		},
		flags: le.Uint32(b[20:]),
		endorsement: endorsement{
			term:    le.Uint64(b[24:]),
			attempt: le.Uint32(b[32:]),
			nominee: fabric.MemberID(le.Uint64(b[40:])),
		},
		progress:        le.Uint64(b[48:]),
		transfer:        fabric.MemberID(le.Uint64(b[56:])),
		endedBy:         fabric.MemberID(le.Uint64(b[reportAt-endedByLen:])),
		lower:           entry{term: le.Uint64(b[64:]), index: le.Uint64(b[72:])},
		upper:           entry{term: le.Uint64(b[80:]), index: le.Uint64(b[88:])},
		heard:           le.Uint64(b[96:]),
		electionTimeout: time.Duration(le.Uint64(b[104:])),
		ids:             s.ids[:0],
	}
	for i := range int(n) {
		s.ids = append(s.ids, fabric.MemberID(le.Uint64(b[sectionFixedLen+8*i:])))
	}

	if want > reportAt {
		s.parseReport(b[reportAt:])
	}

	if knownVersion && (s.flags&^knownFlags != 0 || s.heard>>n != 0) {
		return fmt.Errorf("reserved bits are set: flags %#x, mask %#x for %d members", s.flags, s.heard, n)
	}
	return s.validate()
}

// appendReport appends s.report, which has this layout:
//
//	offset  size  field
//	     0     1  priority, signed
//	     1     1  recent transfers
//	     2     2  seconds since the last transfer
//	     4     2  distance in milliseconds
//	     6     1  reason
//	     7     1  one plus the index of the successor among the peer IDs, or 0
func (s *section) appendReport(dst []byte) []byte {
	r := &s.report
	dst = append(dst, byte(r.Priority), byte(r.Transfers))
	dst = binary.LittleEndian.AppendUint16(dst, uint16(r.LastTransfer/time.Second))
	dst = binary.LittleEndian.AppendUint16(dst, uint16(r.Distance/time.Millisecond))
	return append(dst, byte(r.Reason), byte(slices.Index(s.ids, r.Successor)+1))
}

func (s *section) parseReport(b []byte) {
	s.report = placement.Report{
		Priority:     int(int8(b[0])),
		Transfers:    int(b[1]),
		LastTransfer: time.Duration(binary.LittleEndian.Uint16(b[2:])) * time.Second,
		Distance:     time.Duration(binary.LittleEndian.Uint16(b[4:])) * time.Millisecond,
		Reason:       placement.Reason(b[6]),
	}
	if i := int(b[7]) - 1; i >= 0 && i < len(s.ids) {
		s.report.Successor = s.ids[i]
	}
}

func (s *section) validate() error {
	switch {
	case s.claim.kind > claimLead, (s.claim.kind == claimNone) != (s.claim.member == 0):
		return fmt.Errorf("invalid announcement of a leader or candidate: %v", s.claim)
	case (s.endorsement.attempt == 0) != (s.endorsement.nominee == 0):
		return fmt.Errorf("endorsement %v must name both a candidate and an election attempt, or neither", s.endorsement)
	case s.endorsement.attempt > maxAttempt:
		return fmt.Errorf("election attempt number %d is too large", s.endorsement.attempt)
	case s.is(flagCanEndorse) && s.upper.less(s.lower):
		return fmt.Errorf("the lower bound %v of the peer's last log entry is above its upper bound %v", s.lower, s.upper)
	case s.is(flagObserves) && s.is(flagActs):
		return errors.New("the flags for the mutually exclusive election modes observe and on are both set")
	}
	return nil
}

// needsPublishing reports whether s differs from old in a way that peers must see immediately.
func (s *section) needsPublishing(old *section) bool {
	switch {
	case s.claim != old.claim || s.transfer != old.transfer || s.endedBy != old.endedBy:
		return true
	case s.flags != old.flags || s.endorsement != old.endorsement:
		return true
	case s.heard != old.heard || !slices.Equal(s.ids, old.ids):
		return true
	case s.report.Distance != old.report.Distance || s.report.Transfers != old.report.Transfers:
		return true
	}

	// The position changes with every append, but is urgent only while the logs are being compared.
	return s.is(flagFenced) && (s.lower != old.lower || s.upper != old.upper)
}

// checkAfter returns an error if a correct member cannot have published s after old.
func (s *section) checkAfter(old *section) error {
	switch {
	case old.claim.above(s.claim):
		return fmt.Errorf("the announced leader or candidate regressed from %v to %v", old.claim, s.claim)
	case s.claim.ties(old.claim) && s.claim.member != old.claim.member:
		return fmt.Errorf("the announced leader or candidate changed within one term from %v to %v", old.claim, s.claim)
	case old.endorsement.above(s.endorsement):
		return fmt.Errorf(
			"the peer's endorsement of a candidate regressed to an earlier term or election attempt, from %v to %v",
			old.endorsement, s.endorsement)
	case !s.endorsement.above(old.endorsement) && s.endorsement != old.endorsement:
		return fmt.Errorf("the peer endorsed two candidates in one election attempt: %v and %v",
			old.endorsement, s.endorsement)
	case s.progress < old.progress:
		return fmt.Errorf("the peer's raft progress counter decreased from %d to %d", old.progress, s.progress)
	case s.electionTimeout != old.electionTimeout:
		return fmt.Errorf("the peer's election timeout changed from %v to %v without a restart",
			old.electionTimeout, s.electionTimeout)
	}
	return nil
}
