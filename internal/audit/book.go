package audit

import (
	"crypto/sha256"
	"iter"
	"slices"
	"sort"
)

const (
	// maxStatements bounds what is kept under one key: those with the greatest numbers. A head covers half of them, so that
	// one that is a little old can still be compared.
	maxStatements = 64
	// maxKeysPerMember bounds the keys of one member beside its present one: those that are known to be its own, and likewise the others.
	maxKeysPerMember = 3
)

// keyLog has the newest statements under one key. None contradicts another.
type keyLog struct {
	key           *Key
	authenticated bool         // the key is known to be its member's
	statements    []*Statement // by number
}

// upTo returns the statements up to a number.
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

// head sums up the statements up to a number; false: they are not all here any more.
func (b *keyLog) head(last uint64) (h head, ok bool) {
	const covered = maxStatements / 2
	all, hashes := b.upTo(last), make([]byte, 0, covered*sha256.Size)
	for _, s := range all[max(0, len(all)-covered):] {
		hashes = append(hashes, s.hash[:]...)
	}
	return head{short(b.key.id), last, short(sha256.Sum256(hashes))}, len(all) >= covered || len(b.statements) < maxStatements
}

// claims are those of a kind and a term; b may be nil.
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

// keyLog finds a key by its short hash; nil: it is not here.
func (a *Auditor) keyLog(key uint64) *keyLog {
	if i := slices.IndexFunc(a.keyLogs, func(b *keyLog) bool { return short(b.key.id) == key }); i >= 0 {
		return a.keyLogs[i]
	}
	return nil
}

// isAccountableFor reports whether a key is known to be the member's, or its row says so. That is enough for a suspicion.
func (m *member) isAccountableFor(b *keyLog) bool {
	return b.key.Member == m.ID && (b.authenticated || short(b.key.id) == m.summary.key())
}

// handleKey takes a key that a peer has sent. Keys in this member's name are never kept: it would seem to vouch for them.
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

// handleStatement holds a statement against all others of its member.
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
		a.suspect(from, Unproven, "sent a statement with a wrong signature")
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
			case x.Kind == Vote || x.Kind == Log: // attempts and frames are counted anew in each process
				a.suspect(m, TwoProcesses, "signed %s, under two keys: its disk forgot, or was copied", contradiction(x, y))
			}
		}
	}
	if b.add(s); b.authenticated {
		a.changed = b
	}
}

// handleEvidence takes what a peer has found.
func (a *Auditor) handleEvidence(from *member, e *Evidence) {
	m := a.member(e.Key.Member)
	if m == nil || m.evidence != nil || e.Key.Cluster != a.cfg.Signer.Key.Cluster || !from.exchange.pay(keyCost) {
		return
	}
	if err := e.check(); err != nil {
		a.suspect(from, Unproven, "sent false evidence: %v", err)
		return
	}
	b := a.keyLog(short(e.Key.id))
	a.accuse(from, e, b != nil && b.authenticated && b.key.id == e.Key.id || a.cfg.Owns(e.Key, false))
}

// accuse exposes a member, if the key is known to be its own.
func (a *Auditor) accuse(from *member, e *Evidence, owned bool) {
	m := a.member(e.Key.Member)
	if !owned {
		if short(e.Key.id) == m.summary.key() {
			a.suspect(m, Unproven, "seems to have signed %s, but its key came by a relay or from a new address", e.equivocation())
		} else if m.unverifiedKey != e.Key.id {
			a.suspect(from, Unproven, "accuses member %s, by a key that is not known here to be that member's", m.ID)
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
