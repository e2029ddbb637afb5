package audit

import (
	"cmp"
	"fmt"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/bulkhash"
)

// Kind is the type of a Claim or Fact.
type Kind uint8

const (
	// Vote claims that the signer voted for Choice in Term.
	Vote Kind = iota + 1
	// Endorsement claims that the signer endorsed Choice in attempt number First of the election that
	// followed Term.
	Endorsement
	// Log claims that the signer is the leader of Term and appended the entries First to Last. The
	// hash chain over its entries has the value Before ahead of that range and Digest after it.
	Log
	// Frames is like Log, but covers the frames that the signer sent by totally ordered broadcast.
	// Term identifies the run of the ordering protocol (viewchange.Instance) instead of a raft term.
	Frames
	// Leads occurs only in a Fact, and records that a member acts as the leader of a term.
	Leads
)

// isRange reports whether a claim of this kind covers a range of entries or frames.
func (k Kind) isRange() bool {
	return k == Log || k == Frames
}

// A Hash is a SHA-256 sum if it identifies a key or a statement. Entries and frames are hashed by package bulkhash.
type Hash = [bulkhash.Size]byte

// A Claim is one assertion that a member makes about itself in a Statement. Fields that its kind
// does not use are zero, except that Last then equals First. The fields are encoded in this order,
// little-endian.
type Claim struct {
	Kind   Kind
	Term   uint64
	First  uint64
	Last   uint64
	Choice fabric.MemberID
	Before Hash
	Digest Hash
}

// maxRange bounds the number of entries or frames that one claim covers.
const maxRange = 1 << 14

func (c *Claim) isValid() bool {
	if c.Kind.isRange() {
		return c.Choice == 0 && c.First <= c.Last && c.Last-c.First < maxRange
	}

	// Claims are compared as a whole, so the unused fields must have their fixed values.
	if c.Last != c.First || c.Before != (Hash{}) || c.Digest != (Hash{}) {
		return false
	}
	return c.Kind == Endorsement || (c.Kind == Vote && c.First == 0)
}

// contradicts reports whether a single process that follows the protocol cannot have made both
// claims. The relation is symmetric.
func (c *Claim) contradicts(o *Claim) bool {
	if c.Kind != o.Kind || c.Term != o.Term {
		return false
	}
	if o.First < c.First {
		c, o = o, c
	}

	// An honest process covers each number with one claim only.
	if o.First <= c.Last {
		return *c != *o
	}

	// It also continues the hash chain from one range to the next.
	return c.Kind.isRange() && o.First-1 == c.Last && o.Before != c.Digest
}

// precedes reports whether a process that makes both claims makes c first. It returns false if either
// order is possible.
func (c *Claim) precedes(o *Claim) bool {
	// Frames are numbered independently of raft's terms.
	if (c.Kind == Frames) != (o.Kind == Frames) {
		return false
	}

	// Within a term, a member votes and then leads. It may endorse a candidate at any time.
	if c.Term == o.Term && (c.Kind == Endorsement) != (o.Kind == Endorsement) {
		return false
	}
	stages := [...]int{Vote: 0, Log: 1, Frames: 1, Endorsement: 1}
	order := cmp.Or(
		cmp.Compare(c.Term, o.Term),
		cmp.Compare(stages[c.Kind], stages[o.Kind]),
		cmp.Compare(c.Last, o.First),
	)
	return order < 0
}

// extend returns the next value of a hash chain whose current value is digest, after the hash item
// is appended.
func extend(digest, item Hash) Hash {
	var both [2 * bulkhash.Size]byte
	copy(both[:bulkhash.Size], digest[:])
	copy(both[bulkhash.Size:], item[:])
	return bulkhash.Sum(both[:])
}

// subject describes the claim in words for log messages, without its digests.
func (c *Claim) subject() string {
	switch c.Kind {
	case Vote:
		return fmt.Sprintf("a vote for %s in term %d", c.Choice, c.Term)
	case Endorsement:
		return fmt.Sprintf("an endorsement of %s in attempt %d after term %d", c.Choice, c.First, c.Term)
	case Log:
		return fmt.Sprintf("%s of term %d", c.indexes(), c.Term)
	}
	return fmt.Sprintf("agreed frames %d to %d", c.First, c.Last)
}

// indexes describes the range of a Log claim in words.
func (c *Claim) indexes() string {
	if c.First == c.Last {
		return fmt.Sprintf("entry %d", c.First)
	}
	return fmt.Sprintf("entries %d to %d", c.First, c.Last)
}

// contradiction describes two contradicting claims in words for log messages.
func contradiction(a, b *Claim) string {
	switch {
	case !a.Kind.isRange():
		return a.subject() + " and " + b.subject()
	case a.First == b.First && a.Last == b.Last:
		return "two versions of " + a.subject()
	}
	return a.subject() + " and " + b.subject() + ", which are inconsistent"
}
