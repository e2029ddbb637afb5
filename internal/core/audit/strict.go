package audit

import (
	"slices"
	"time"
)

// This file holds the auditor's part in strict mode. It fetches the certified keys with which the
// engine verifies entries, and turns the receipts for a fork into evidence.

const (
	// The interval between two requests for a peer's certified key doubles from minKeyRetry to
	// maxKeyRetry, because a certificate that was refused will probably be refused again.
	minKeyRetry = requestInterval
	maxKeyRetry = time.Second
	// maxLeaderKeys bounds the certified keys that are kept for each member. A receipt in the log is of
	// no use after a restart unless its key was kept.
	maxLeaderKeys = 16
	// maxRemovedKeys bounds the certified keys that are kept for all removed members together.
	maxRemovedKeys = 64
)

// certification is the state of fetching the certified key of a peer's current incarnation.
type certification struct {
	key       *Key // nil until it has been accepted
	requestAt time.Duration
	retry     time.Duration
}

// requestLeaderKey asks p for its certified key, if that is still needed.
func (a *Auditor) requestLeaderKey(p *member) {
	c := &p.certification
	if !a.cfg.Strict || c.key != nil || !p.Signs || !p.Reachable {
		return
	}

	if a.now >= c.requestAt {
		c.retry = min(max(2*c.retry, minKeyRetry), maxKeyRetry)
		c.requestAt = a.now + c.retry
		a.send(&Message{WantsLeaderKey: true}, p)
	}
	a.stepBy(c.requestAt)
}

// sendLeaderKey answers a request from p.
func (a *Auditor) sendLeaderKey(p *member) {
	if p.exchange.canAfford(keyCost) {
		p.exchange.pay(keyCost)
		a.send(&Message{LeaderKey: a.cfg.CurrentKey()}, p)
	}
}

// handleLeaderKey accepts the key with which p will sign its entries, if its certificate vouches for it.
func (a *Auditor) handleLeaderKey(p *member, k *Key) {
	isWanted := a.cfg.Strict && p.certification.key == nil
	isOwn := k.Owner == Owner{Cluster: a.cfg.Signer.Key.Cluster, Member: p.ID, Incarnation: p.Incarnation}
	if !isWanted || !isOwn || !p.exchange.canAfford(keyCost) {
		return
	}
	p.exchange.pay(keyCost)

	if !a.cfg.Certifies(k) {
		return
	}
	p.certification.key = k

	// The new key replaces an earlier certification of itself, or else the member's oldest key.
	keys := slices.DeleteFunc(slices.Clone(a.leaderKeys), func(o *Key) bool { return o.binding == k.binding })
	keys = append(keys, k)
	keys = keepNewest(keys, maxLeaderKeys, func(o *Key) bool { return o.Member == p.ID })

	// A leader must not be able to void its receipts by removing itself.
	a.leaderKeys = keepNewest(keys, maxRemovedKeys, func(o *Key) bool { return a.member(o.Member) == nil })
	a.out.SaveKeys = a.leaderKeys
}

// keepNewest deletes all but the last n of the keys that match.
func keepNewest(keys []*Key, n int, matches func(*Key) bool) []*Key {
	for range count(keys, matches) - n {
		oldest := slices.IndexFunc(keys, matches)
		keys = slices.Delete(keys, oldest, oldest+1)
	}
	return keys
}

func count[T any](s []T, f func(T) bool) (n int) {
	for _, v := range s {
		if f(v) {
			n++
		}
	}
	return n
}

// storedReceipt returns the receipt in e, or nil if it has none or its key is unknown.
func (a *Auditor) storedReceipt(e *Entry) *Receipt {
	if !a.cfg.Strict {
		return nil
	}
	b := encodedReceipt(e.Entry)
	if b == nil {
		return nil
	}
	r, err := parseReceipt(b)
	if err != nil {
		return nil
	}

	// A member can choose a key that begins like another's, so a rare tie is settled by the signature.
	isCandidate := func(k *Key) bool { return short(k.Public) == r.Signer }
	isTied := count(a.leaderKeys, isCandidate) > 1
	for _, k := range a.leaderKeys {
		r.Key = k
		if isCandidate(k) && (!isTied || r.isValid()) {
			return r
		}
	}
	return nil
}

// isOwned reports whether a key in a receipt can have been created only by the member named in it. It is not
// enough that the key was accepted for the verification of entries, because its member's URL may be hijacked.
func (a *Auditor) isOwned(k *Key) bool {
	isKnown := slices.ContainsFunc(a.keyLogs, func(b *keyLog) bool { return b.authenticated && b.key.binding == k.binding })
	return isKnown || a.cfg.Owns(k, false)
}

// compareReceipts compares this member's receipt for an entry with that of p, whose entry differs.
func (a *Auditor) compareReceipts(p *member, own, theirs *Receipt) {
	if a.isExposed(own.Key.Member) || !own.sameSigner(theirs) {
		return
	}

	// A cluster that is restored with the same IDs repeats its terms. A receipt of an earlier process may
	// have been kept from before the restore, and proves nothing. If the signer did run two processes at
	// once, p makes the same comparison the other way around.
	if theirs.Key.Incarnation < own.Key.Incarnation {
		return
	}
	index, conflicts := own.conflict(theirs)
	if !conflicts || !own.isValid() || !theirs.isValid() {
		return
	}

	// The certificate that came with the peer's receipt is needed only for another key.
	if theirs.Key.binding == own.Key.binding {
		theirs.Key = own.Key
	}

	e := &Evidence{Key: own.Key, Receipts: []*Receipt{own, theirs}}
	signer := a.member(own.Key.Member)
	owned := signer != nil && a.isOwned(own.Key) && a.isOwned(theirs.Key)
	switch {
	case own.Term == theirs.Term && owned:
		a.accuse(p, e, true)
	case own.Term == theirs.Term:
		a.exposeCertificate(e, own.Key)
	case owned:
		// Between its two terms, a faulty leader may have replaced the entry in the signer's own log.
		a.suspect(signer, Mismatch, "signed one version of entry %d as the leader of term %d, and another in term %d",
			index, own.Term, theirs.Term)
	}
}

// handleReceipts handles valid evidence that consists of receipts, and that a peer has passed on. An honest
// peer can know more about the keys than this member, so it is never suspected.
func (a *Auditor) handleReceipts(from *member, e *Evidence) {
	// Only a member that holds the earlier of the two receipts itself knows that it does not come from
	// before a restore.
	if e.SpansProcesses() || e.Key.Member == a.self.ID {
		return
	}

	if a.isOwned(e.Receipts[0].Key) && a.isOwned(e.Receipts[1].Key) {
		a.accuse(from, e, true)
	} else {
		a.exposeCertificate(e, nil)
	}
}
