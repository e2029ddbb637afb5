package audit

import (
	"slices"
	"time"
)

const (
	// SignInterval is the minimum time between two statements of a member. Claims made within the
	// interval are batched.
	SignInterval = 50 * time.Millisecond
	// RangeInterval takes the place of SignInterval for a statement that covers only entries and frames.
	// A busy leader makes those all the time, and each one wakes all of its peers.
	RangeInterval = 250 * time.Millisecond
	// maxUnsigned bounds the claims that wait to be signed. Further claims are dropped.
	maxUnsigned = 4 * maxClaims
)

// A statementBuilder batches and signs this process's own claims. It drops any claim that does not
// come after the previous claim of its kind, by term and then by number. No two signed claims can
// therefore contradict each other even if raft misbehaves, so an honest member never produces
// evidence against itself (invariant A2).
type statementBuilder struct {
	newest   [Leads]Claim // the latest claim of each kind, indexed by Kind
	unsigned []Claim
	number   uint64 // number of the last statement
	signedAt time.Duration
}

// claim adds one of this member's actions, such as a vote or an appended log entry, to the statement
// that it will sign. For a log entry or a frame, item is its hash.
func (n *statementBuilder) claim(c Claim, item Hash) {
	newest := &n.newest[c.Kind]
	sameTerm := newest.Kind != 0 && c.Term == newest.Term
	overlaps := sameTerm && c.First <= newest.Last
	if c.Term < newest.Term || overlaps || len(n.unsigned) == maxUnsigned {
		return
	}

	if c.Kind.isRange() && sameTerm && c.First-1 == newest.Last {
		// A range can grow until it is signed or full.
		if i := slices.Index(n.unsigned, *newest); i >= 0 && c.Last-newest.First < maxRange {
			newest.Last = c.Last
			newest.Digest = extend(newest.Digest, item)
			n.unsigned[i] = *newest
			return
		}

		// Adjacent ranges contradict each other unless the second continues the hash chain.
		c.Before = newest.Digest
	}
	if c.Kind.isRange() {
		c.Digest = extend(c.Before, item)
	}

	*newest = c
	n.unsigned = append(n.unsigned, c)
}

// dueAt returns the earliest time at which the waiting claims are signed.
func (n *statementBuilder) dueAt() time.Duration {
	if n.number == 0 {
		return 0
	}

	hasChoice := slices.ContainsFunc(n.unsigned, func(c Claim) bool { return !c.Kind.isRange() })
	if hasChoice || len(n.unsigned) >= maxClaims {
		return n.signedAt + SignInterval
	}
	return n.signedAt + RangeInterval
}

// sign returns the statement that is due, or nil.
func (n *statementBuilder) sign(now time.Duration, s *Signer) *Statement {
	if len(n.unsigned) == 0 || now < n.dueAt() {
		return nil
	}

	claims := slices.Clone(n.unsigned[:min(len(n.unsigned), maxClaims)])
	n.unsigned = slices.Delete(n.unsigned, 0, len(claims))
	n.number++
	n.signedAt = now
	return s.Sign(n.number, claims...)
}
