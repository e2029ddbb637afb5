package audit

import (
	"crypto/sha256"
	"fmt"

	"github.com/raftdv/dv/fabric"
)

// Kind says what a claim is about.
type Kind uint8

const (
	// Vote: in Term I vote for Choice.
	Vote Kind = iota + 1
	// Endorsement: in attempt First after Term I endorse Choice.
	Endorsement
	// Log: I lead Term, and my entries First to Last lead from the digest Before to Digest.
	Log
	// Frames: likewise my agreed frames. Term is their generation (barrier.Instance).
	Frames
	// Leads is no claim, but a Fact: a member acts as the leader of a term.
	Leads
)

func (k Kind) isRange() bool { return k == Log || k == Frames }

// A Hash is a SHA-256 sum.
type Hash = [sha256.Size]byte

// A Claim is one thing that a member says about itself. Fields that its kind does not name are zero, but Last is First then.
// It is encoded as it stands here, little-endian.
type Claim struct {
	Kind           Kind
	Term           uint64
	First, Last    uint64
	Choice         fabric.MemberID
	Before, Digest Hash
}

// maxRange bounds the entries or frames of one claim.
const maxRange = 1 << 14

func (c *Claim) isValid() bool {
	if c.Kind.isRange() {
		return c.Choice == 0 && c.First <= c.Last && c.Last-c.First < maxRange
	}
	return (c.Kind == Endorsement || c.Kind == Vote && c.First == 0) && c.Last == c.First && c.Before == Hash{} && c.Digest == Hash{}
}

// Contradicts is the rule: it reports whether one process that keeps to the protocol cannot have made both claims. It is symmetric.
func (c *Claim) Contradicts(o *Claim) bool {
	if c.Kind != o.Kind || c.Term != o.Term {
		return false
	}
	if o.First < c.First {
		c, o = o, c
	}
	if o.First <= c.Last {
		return *c != *o
	}
	return c.Kind.isRange() && o.First-1 == c.Last && o.Before != c.Digest
}

// extend returns the digest of a range with one item more.
func extend(digest, item Hash) Hash {
	var both [2 * sha256.Size]byte
	copy(both[copy(both[:], digest[:]):], item[:])
	return sha256.Sum256(both[:])
}

// subject names what is claimed, without the digests.
func (c *Claim) subject() string {
	switch c.Kind {
	case Vote:
		return fmt.Sprintf("a vote for %s in term %d", c.Choice, c.Term)
	case Endorsement:
		return fmt.Sprintf("an endorsement of %s in attempt %d after term %d", c.Choice, c.First, c.Term)
	case Log:
		if c.First == c.Last {
			return fmt.Sprintf("entry %d of term %d", c.First, c.Term)
		}
		return fmt.Sprintf("entries %d to %d of term %d", c.First, c.Last, c.Term)
	}
	return fmt.Sprintf("agreed frames %d to %d", c.First, c.Last)
}

// contradiction says what two claims that contradict each other are.
func contradiction(a, b *Claim) string {
	switch {
	case !a.Kind.isRange():
		return a.subject() + " and " + b.subject()
	case a.First == b.First && a.Last == b.Last:
		return "two versions of " + a.subject()
	}
	return a.subject() + " and " + b.subject() + ", which do not fit together"
}
