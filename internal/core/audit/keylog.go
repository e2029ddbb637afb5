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
}

// upTo returns the statements whose number is at most number.
func (b *keyLog) upTo(number uint64) []*Statement {
	return b.statements[:sort.Search(len(b.statements), func(i int) bool { return b.statements[i].Number > number })]
}

func (b *keyLog) has(s *Statement) bool {
	before := b.upTo(s.Number)
	return len(before) > 0 && before[len(before)-1].hash == s.hash
}

func (b *keyLog) add(s *Statement) {
	if b.statements = slices.Insert(b.statements, len(b.upTo(s.Number)), s); len(b.statements) > maxStatements {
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
	all, hashes := b.upTo(last), make([]byte, 0, covered*sha256.Size)
	for _, s := range all[max(0, len(all)-covered):] {
		hashes = append(hashes, s.hash[:]...)
	}
	return head{short(b.key.id), last, short(sha256.Sum256(hashes))}, len(all) >= covered || len(b.statements) < maxStatements
}

// claims iterates over the claims of the given kind and term. b may be nil.
func (b *keyLog) claims(kind Kind, term uint64) iter.Seq[*Claim] {
	return func(yield func(*Claim) bool) {
		if b == nil {
			return
		}
		for _, s := range b.statements {
			for i := range s.Claims {
				if c := &s.Claims[i]; c.Kind == kind && c.Term == term && !yield(c) {
					return
				}
			}
		}
	}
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
	return b.key.Member == m.ID && (b.authenticated || short(b.key.id) == m.summary.key())
}

// handleKey processes a key from a peer. Keys that name the local member are discarded, because
// passing them on would make them appear authentic.
func (a *Auditor) handleKey(from *member, k *Key, direct bool) {
	b, m := a.keyLog(short(k.id)), a.member(k.Member)
	if m == nil || m == a.self || k.Cluster != a.cfg.Signer.Key.Cluster || b != nil && (b.authenticated || b.key.id != k.id) || !from.exchange.pay(keyCost) {
		return
	}
	if b == nil {
		b = &keyLog{key: k}
		a.keyLogs = append(a.keyLogs, b)
	}
	b.authenticated = a.cfg.Owns(k, direct && m == from)
	like := slices.DeleteFunc(slices.Clone(a.keyLogs), func(o *keyLog) bool {
		return o == b || o.key.Member != k.Member || o.authenticated != b.authenticated || short(o.key.id) == m.summary.key()
	})
	if len(like) >= maxKeysPerMember {
		a.keyLogs = slices.DeleteFunc(a.keyLogs, func(o *keyLog) bool { return o == like[0] })
	}
}

// handleStatement verifies s and checks it against all other statements of the same member.
func (a *Auditor) handleStatement(from *member, s *Statement) {
	b := a.keyLog(short(s.KeyID))
	if b == nil || b.has(s) {
		return
	}
	m := a.member(b.key.Member)
	if m == a.self || m.evidence != nil || !from.exchange.pay(signatureCost) {
		return
	}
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
				a.accuse(from, &Evidence{b.key, o, s}, b.authenticated)
				return
			case x == nil || !m.isAccountableFor(b) || !m.isAccountableFor(other):
			case x.Kind == Vote || x.Kind == Log:
				// Only votes and log entries can conflict across two keys, because election attempts
				// and frames are numbered afresh after a restart.
				a.suspect(m, TwoProcesses, "signed %s under two keys: its disk was rolled back or copied", contradiction(x, y))
			}
		}
	}
	if b.add(s); b.authenticated {
		a.changed = b
	}
}

// handleEvidence verifies evidence received from a peer.
func (a *Auditor) handleEvidence(from *member, e *Evidence) {
	m := a.member(e.Key.Member)
	if m == nil || m.evidence != nil || e.Key.Cluster != a.cfg.Signer.Key.Cluster || !from.exchange.pay(keyCost) {
		return
	}
	if err := e.check(); err != nil {
		a.suspect(from, Unproven, "sent invalid evidence: %v", err)
		return
	}
	b := a.keyLog(short(e.Key.id))
	a.accuse(from, e, b != nil && b.authenticated && b.key.id == e.Key.id || a.cfg.Owns(e.Key, false))
}

// accuse handles evidence against a member. If owned is true, the key in the evidence is
// authenticated as that member's, and accuse reports the member as Exposed. Otherwise it only
// reports a suspicion.
func (a *Auditor) accuse(from *member, e *Evidence, owned bool) {
	m := a.member(e.Key.Member)
	if !owned {
		if short(e.Key.id) == m.summary.key() {
			a.suspect(m, Unproven, "seems to have signed %s, but its key came by a relay or from a new address", e.equivocation())
		} else if m.unverifiedKey != e.Key.id {
			a.suspect(from, Unproven, "accuses member %s with a key that is not authenticated as that member's", m.ID)
		}
		m.unverifiedKey = e.Key.id
		return
	}
	m.evidence = e
	a.out.Findings = append(a.out.Findings, Finding{e.Key.Member, Exposed, e.String(), e})
	for _, p := range a.peers() {
		p.exchange.evidenceAt, p.exchange.evidenceWait = 0, 0
	}
}
