package audit

import (
	"crypto/sha256"
	"iter"
	"slices"
	"sort"
)

const (
	// maxStatements bounds the statements that are kept per key. Those with the highest numbers are
	// kept. The digest that members compare covers only half as many, so that a peer's slightly
	// outdated digest can still be recomputed here.
	maxStatements = 64
	// maxKeysPerMember bounds the keys that are kept for a member in addition to its current key.
	// Authenticated and unauthenticated keys are counted separately.
	maxKeysPerMember = 3
)

// A keyLog holds the most recent statements signed with one key. They do not contradict each other.
type keyLog struct {
	key           *Key
	authenticated bool         // the key is known to belong to the member that it names
	statements    []*Statement // sorted by number

	// digest caches the digest in the head of statements[:digested]. It is valid unless digested is zero.
	digest   uint64
	digested int
}

// upTo returns the statements whose number is at most number.
func (b *keyLog) upTo(number uint64) []*Statement {
	n := sort.Search(len(b.statements), func(i int) bool { return b.statements[i].Number > number })
	return b.statements[:n]
}

func (b *keyLog) has(s *Statement) bool {
	before := b.upTo(s.Number)
	return len(before) > 0 && before[len(before)-1].hash == s.hash
}

func (b *keyLog) add(s *Statement) {
	b.digested = 0
	b.statements = slices.Insert(b.statements, len(b.upTo(s.Number)), s)
	if len(b.statements) > maxStatements {
		b.statements = slices.Delete(b.statements, 0, 1)
	}
}

func (b *keyLog) last() uint64 {
	if len(b.statements) == 0 {
		return 0
	}
	return b.statements[len(b.statements)-1].Number
}

// head returns a digest of the most recent statements with numbers up to last, for comparison with
// a peer's. ok is false if some of the statements that the digest should cover were already
// discarded.
func (b *keyLog) head(last uint64) (h head, ok bool) {
	const covered = maxStatements / 2
	all := b.upTo(last)

	cached := b.digested != 0 && b.digested == len(all)
	if !cached {
		hashes := make([]byte, 0, covered*sha256.Size)
		for _, s := range all[max(0, len(all)-covered):] {
			hashes = append(hashes, s.hash[:]...)
		}
		b.digest = short(sha256.Sum256(hashes))
		b.digested = len(all)
	}
	h = head{key: short(b.key.id), last: last, digest: b.digest}

	// A log that is not full has discarded nothing.
	return h, len(all) >= covered || len(b.statements) < maxStatements
}

// claims iterates over the claims of the given kind and term. b may be nil.
func (b *keyLog) claims(kind Kind, term uint64) iter.Seq[*Claim] {
	return func(yield func(*Claim) bool) {
		if b == nil {
			return
		}
		for _, s := range b.statements {
			for i := range s.Claims {
				c := &s.Claims[i]
				if c.Kind != kind || c.Term != term {
					continue
				}
				if !yield(c) {
					return
				}
			}
		}
	}
}

// mentions reports whether b, which may be nil, has a vote or entries of the given term.
func (b *keyLog) mentions(term uint64) bool {
	for _, kind := range []Kind{Vote, Log} {
		for range b.claims(kind, term) {
			return true
		}
	}
	return false
}

// mayHaveLost reports whether c may be in a statement that precedes the newest one in b, and that this
// member has discarded or has never received. That happens if it learns of an action late. b may be nil.
func (b *keyLog) mayHaveLost(c *Claim) bool {
	if b == nil {
		return false
	}

	next := b.last() + 1
	for _, s := range slices.Backward(b.statements) {
		if s.Number != next-1 {
			return true
		}
		if slices.ContainsFunc(s.Claims, func(o Claim) bool { return o.precedes(c) }) {
			return false
		}
		next = s.Number
	}
	return next > 1
}

// keyLog returns the log of the key with the given short hash, or nil if the key is unknown.
func (a *Auditor) keyLog(key uint64) *keyLog {
	if i := slices.IndexFunc(a.keyLogs, func(b *keyLog) bool { return short(b.key.id) == key }); i >= 0 {
		return a.keyLogs[i]
	}
	return nil
}

// isAccountableFor reports whether m is held responsible for the statements in b, because their key
// is authenticated as m's or m announces that key as its own. That is enough to suspect m, although
// only an authenticated key can prove misbehavior.
func (m *member) isAccountableFor(b *keyLog) bool {
	return b.key.Member == m.ID && (b.authenticated || m.announces(b.key))
}

// announces reports whether the summary of m names k as its current key.
func (m *member) announces(k *Key) bool {
	return short(k.id) == m.summary.key()
}

// handleKey processes a key from a peer. Keys that name the local member are discarded, because
// passing them on would make them appear authentic.
func (a *Auditor) handleKey(from *member, k *Key, direct bool) {
	m := a.member(k.Member)
	if m == nil || m == a.self || k.Cluster != a.cfg.Signer.Key.Cluster {
		return
	}

	// A known key matters only if it may be authenticated now. Another key with the same short hash
	// must not authenticate it.
	b := a.keyLog(short(k.id))
	if b != nil && (b.authenticated || b.key.id != k.id) {
		return
	}

	if !from.exchange.canAfford(keyCost) {
		return
	}
	from.exchange.pay(keyCost)

	if b == nil {
		b = &keyLog{key: k}
		a.keyLogs = append(a.keyLogs, b)
	}
	b.authenticated = a.cfg.Owns(k, direct && m == from)
	a.evictKey(m, b)
}

// evictKey drops the oldest key of m if the key of added is one too many.
func (a *Auditor) evictKey(m *member, added *keyLog) {
	var rivals []*keyLog
	for _, b := range a.keyLogs {
		// Anyone can create unauthenticated keys, so they must not displace authenticated ones.
		sameKind := b.key.Member == m.ID && b.authenticated == added.authenticated
		if sameKind && b != added && !m.announces(b.key) {
			rivals = append(rivals, b)
		}
	}

	if len(rivals) >= maxKeysPerMember {
		a.keyLogs = slices.DeleteFunc(a.keyLogs, func(b *keyLog) bool { return b == rivals[0] })
	}
}

// handleStatement verifies s and checks it against all other statements of the same member.
func (a *Auditor) handleStatement(from *member, s *Statement) {
	b := a.keyLog(short(s.KeyID))
	if b == nil || b.has(s) {
		return
	}
	m := a.member(b.key.Member)
	if m == a.self || m.evidence != nil || !from.exchange.canAfford(signatureCost) {
		return
	}

	from.exchange.pay(signatureCost)
	if !b.key.signed(s) {
		a.suspect(from, Unproven, "sent a statement with an invalid signature")
		return
	}

	for _, other := range a.keyLogs {
		if other.key.Member != m.ID {
			continue
		}

		for _, o := range other.statements {
			x, y := contradicting(o, s)
			switch {
			case other == b && (x != nil || o.Number == s.Number):
				// Only a conflict under one key is evidence. An honest member whose disk was rolled back
				// may contradict its earlier incarnation (invariant A2).
				from.exchange.pay(keyCost)
				a.accuse(from, &Evidence{Key: b.key, A: o, B: s}, b.authenticated)
				return
			case x == nil || !m.isAccountableFor(b) || !m.isAccountableFor(other):
				// There is no conflict, or someone else may have created one of the keys.
			case x.Kind == Vote || x.Kind == Log:
				// Only votes and log entries can conflict across two keys, because election attempts
				// and frames are numbered afresh after a restart.
				a.suspect(m, TwoProcesses, "signed %s under two keys: its disk was rolled back or copied",
					contradiction(x, y))
			}
		}
	}

	b.add(s)
	if b.authenticated {
		a.changed = b
	}
}

// handleEvidence verifies evidence received from a peer.
func (a *Auditor) handleEvidence(from *member, e *Evidence) {
	m := a.member(e.Key.Member)
	if m == nil || m.evidence != nil || e.Key.Cluster != a.cfg.Signer.Key.Cluster {
		return
	}
	if !from.exchange.canAfford(keyCost) {
		return
	}

	from.exchange.pay(keyCost)
	if err := e.check(); err != nil {
		a.suspect(from, Unproven, "sent invalid evidence: %v", err)
		return
	}

	if e.Receipts != nil {
		a.handleReceipts(from, e)
		return
	}

	// The accuser could have created the key itself, so it never counts as received first hand.
	b := a.keyLog(short(e.Key.id))
	known := b != nil && b.authenticated && b.key.id == e.Key.id
	owned := known || a.cfg.Owns(e.Key, false)
	a.accuse(from, e, owned)
}

// accuse handles evidence against a member. If owned is true, the key in the evidence is
// authenticated as that member's, and accuse reports the member as Exposed. Otherwise it reports
// a suspicion, and the key's certificate if that is valid.
func (a *Auditor) accuse(from *member, e *Evidence, owned bool) {
	m := a.member(e.Key.Member)
	if !owned {
		if m.announces(e.Key) {
			a.suspect(m, Unproven, "seems to have signed %s, but its key came by a relay or from a new address",
				e.equivocation())
		} else if m.unverifiedKey != e.Key.id {
			a.suspect(from, Unproven, "accuses member %s with a key that is not authenticated as that member's", m.ID)
		}
		m.unverifiedKey = e.Key.id
		a.exposeCertificate(e, nil)
		return
	}

	m.evidence = e
	a.out.Findings = append(a.out.Findings, e.Finding())

	// Pass the evidence on in this step (invariant A1).
	for _, p := range a.peers() {
		p.exchange.evidenceAt = 0
		p.exchange.evidenceWait = 0
	}
}
