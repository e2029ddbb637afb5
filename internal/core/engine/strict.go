package engine

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// An entrySigner signs a leader's appends for the followers that are in strict mode. The signature
// travels in the field Context, which raft does not use in a MsgApp.
type entrySigner struct {
	*env

	// signed holds the batches that were signed in the current call of Engine.Send. Raft usually sends
	// the same entries to all followers.
	signed []signedBatch
	parts  []*raftpb.Message // buffer for prepare
}

type signedBatch struct {
	term      uint64
	entries   []*raftpb.Entry
	signature []byte
}

// maxSharedBatches bounds entrySigner.signed, which is searched linearly.
const maxSharedBatches = 16

// prepare returns the messages to send to p in place of m. They are valid until the next call.
func (s *entrySigner) prepare(p *peer, m *raftpb.Message) []*raftpb.Message {
	s.parts = s.parts[:0]
	if m.GetType() != raftpb.MsgApp || len(m.Entries) == 0 {
		s.parts = append(s.parts, m)
		return s.parts
	}

	// The receipts that this member has kept as a follower are of no use to others. Only entries of
	// earlier terms can have one.
	entries := m.Entries
	if entries[0].GetTerm() < m.GetTerm() && slices.ContainsFunc(entries, audit.HasReceipt) {
		m = withEntries(m, m.Index, m.LogTerm, withoutReceipts(entries))
	}

	// A peer that this member cannot dial has no way to prove that it is in strict mode.
	mayBeStrict := p.features.Strict || p.unproven
	if !mayBeStrict || s.cfg.SignEntries == nil {
		s.parts = append(s.parts, m)
		return s.parts
	}

	index := m.Index
	logTerm := m.LogTerm
	for batch := range slices.Chunk(m.Entries, audit.MaxSigned) {
		part := withEntries(m, index, logTerm, batch)
		part.Context = s.sign(m.GetTerm(), batch)
		s.parts = append(s.parts, part)

		last := batch[len(batch)-1]
		index = last.Index
		logTerm = last.Term
	}
	return s.parts
}

func withoutReceipts(entries []*raftpb.Entry) []*raftpb.Entry {
	entries = slices.Clone(entries)
	for i, e := range entries {
		if audit.HasReceipt(e) {
			entries[i] = audit.WithoutReceipt(e)
		}
	}
	return entries
}

func (s *entrySigner) sign(term uint64, entries []*raftpb.Entry) []byte {
	for _, b := range s.signed {
		if b.term == term && slices.Equal(b.entries, entries) {
			return b.signature
		}
	}

	signature := s.cfg.SignEntries(term, entries)
	if len(s.signed) < maxSharedBatches {
		s.signed = append(s.signed, signedBatch{term: term, entries: entries, signature: signature})
	}
	return signature
}

// release drops the references to the messages of a call of Engine.Send.
func (s *entrySigner) release() {
	clear(s.signed)
	s.signed = s.signed[:0]
	clear(s.parts[:cap(s.parts)])
}

// An entryVerifier enforces strict mode at a follower (invariant A5). It refuses entries that the leader
// has not signed, and bars a member that does not sign from leading.
//
// Each member enforces the mode for itself, so no other member can switch it off.
type entryVerifier struct {
	*env
	keys   []*audit.Key // the last value of audit.Output.LeaderKeys
	byPeer perPeer[peerSignatures]
}

type peerSignatures struct {
	// refusedFor is how long the peer has kept sending appends that were refused, and refusedAt is when it
	// sent the last one. Only a signed append of refusedTerm or later ends that period.
	refusedFor  time.Duration
	refusedAt   time.Duration
	refusedTerm uint64
	barredUntil time.Duration // 0 unless the peer is barred for the appends that it has sent
	probeAt     time.Duration // when raft may next get an append whose entries were all refused
}

// These times are in election timeouts.
const (
	// A leader is barred after it has sent unsigned appends for unsignedTimeouts. The appends of an honest
	// leader are refused too while its key is being fetched, or while they travel over rafthttp, which may
	// drop the signature. uncheckedTimeouts applies in those cases.
	unsignedTimeouts  = 2
	uncheckedTimeouts = 10
	// barTimeouts is how long the leader then stays barred.
	barTimeouts = 30
	// minRefusals is the number of refused appends that amount to one election timeout at the least. A
	// single pause between two of them proves nothing, because this member may have been stalled.
	minRefusals = 5
	// maxProbes bounds how often in one election timeout raft gets a peer's append whose entries were all
	// refused. Each answer can make the leader send those entries again.
	maxProbes = 10
)

func (v *entryVerifier) removePeer(id fabric.MemberID) { v.byPeer.remove(id) }

// keyOf returns the certified key of a peer, or nil.
func (v *entryVerifier) keyOf(id fabric.MemberID) *audit.Key {
	for _, k := range v.keys {
		if k.Member == id {
			return k
		}
	}
	return nil
}

// setKeys records the certified keys. A peer that was barred for lack of one gets another chance.
func (v *entryVerifier) setKeys(keys []*audit.Key) {
	for _, k := range keys {
		if v.keyOf(k.Member) != k {
			v.byPeer.remove(k.Member)
		}
	}
	v.keys = keys
}

// admit reports whether m may be passed to raft, and replaces its entries with those that are accepted.
// p is nil if the sender is unknown.
func (v *entryVerifier) admit(p *peer, m *raftpb.Message) bool {
	if !v.cfg.Strict || m.GetType() != raftpb.MsgApp || len(m.Entries) == 0 {
		return true
	}

	if p == nil {
		keepEarlierTerms(m)
		return true
	}

	key := v.keyOf(p.id)
	s := v.byPeer.of(p.id)
	if key != nil {
		if verified := key.VerifyEntries(m.GetTerm(), m.Entries, m.Context); verified != nil {
			m.Entries = verified
			if m.GetTerm() >= s.refusedTerm {
				s.refusedFor = 0
			}
			return true
		}
	}

	// Without a route, the key may be that of an earlier process, and rafthttp may have dropped the signature.
	checked := key != nil && p.hasRoute()
	if checked {
		v.countRefusal(s, m.GetTerm(), unsignedTimeouts)
		return false
	}

	if cut := keepEarlierTerms(m); cut {
		v.countRefusal(s, m.GetTerm(), uncheckedTimeouts)
	}
	if s.barredUntil != 0 {
		return false
	}
	if len(m.Entries) > 0 {
		return true
	}

	// Even an empty append must reach raft, whose rejection makes the leader go back in its log.
	if v.now < s.probeAt {
		return false
	}
	s.probeAt = v.now + v.raftTimeout()/maxProbes
	return true
}

// keepEarlierTerms removes the entries of the leader's own term from an append that cannot be verified, and
// reports whether there were any. A member that lags needs the earlier entries to obtain the leader's key,
// because one of them may add the leader or change its peer URL.
func keepEarlierTerms(m *raftpb.Message) (cut bool) {
	own := slices.IndexFunc(m.Entries, func(e *raftpb.Entry) bool { return e.GetTerm() >= m.GetTerm() })
	if own >= 0 {
		m.Entries = m.Entries[:own]
	}
	m.Entries = withoutReceipts(m.Entries)
	return own >= 0
}

// countRefusal records that entries from the leader of term were refused. It bars that leader once this has
// gone on for the given number of election timeouts.
func (v *entryVerifier) countRefusal(s *peerSignatures, term uint64, timeouts int) {
	// The time is counted as if the limit were always uncheckedTimeouts.
	elapsed := min(v.now-s.refusedAt, v.raftTimeout()/minRefusals)
	elapsed *= time.Duration(uncheckedTimeouts / timeouts)
	s.refusedAt = v.now
	s.refusedTerm = max(s.refusedTerm, term)
	s.refusedFor += elapsed

	if s.refusedFor >= uncheckedTimeouts*v.raftTimeout() {
		s.refusedFor = 0
		s.barredUntil = v.now + barTimeouts*v.raftTimeout()
	}
}

// dropReceipts removes the receipts from a proposal. Nobody has verified them, and raft would store them.
func dropReceipts(m *raftpb.Message) {
	if m.GetType() == raftpb.MsgProp && slices.ContainsFunc(m.Entries, audit.HasReceipt) {
		m.Entries = withoutReceipts(m.Entries)
	}
}

// cannotSign reports whether the handshake of p has shown that it will not sign its entries.
func cannotSign(p *peer) bool { return p.featuresKnown && !p.features.SignsEntries }

// updateBars brings peer.barred up to date, and returns the peers that have become barred.
func (v *entryVerifier) updateBars() (added []fabric.MemberID) {
	if !v.cfg.Strict {
		return nil
	}

	for _, p := range v.peers.all {
		s := v.byPeer.of(p.id)
		if v.now >= s.barredUntil {
			s.barredUntil = 0
		}

		barred := cannotSign(p) || s.barredUntil != 0
		if barred && !p.barred {
			added = append(added, p.id)
		}
		p.barred = barred
	}
	return added
}

func (v *entryVerifier) deadline() time.Duration {
	due := never
	for _, s := range v.byPeer.states {
		if s.barredUntil != 0 {
			due = min(due, s.barredUntil)
		}
	}
	return due
}

// allows reports whether m may be passed to raft as far as a bar is concerned. A barred member still
// votes, acknowledges and serves its clients. The cluster has no leader, however, while that member has the
// only log that a majority would vote for.
func (v *entryVerifier) allows(from fabric.MemberID, m *raftpb.Message) bool {
	p := v.peers.get(from)
	if p == nil || !p.barred {
		return true
	}

	switch m.GetType() {
	case raftpb.MsgVote, raftpb.MsgPreVote, raftpb.MsgTimeoutNow:
		return false
	}
	if !speaksForLeader(m) {
		return true
	}

	v.report(audit.Finding{Member: from, Verdict: audit.Unsigned},
		"member %s acts as the leader of term %d, but is not followed in strict mode, because %s",
		from, m.GetTerm(), v.reasonForBar(p))
	return false
}

func (v *entryVerifier) reasonForBar(p *peer) string {
	switch {
	case cannotSign(p):
		return "it cannot sign: run it as etcd-dv with the audit and a peer certificate, or move the leadership; " +
			"if it runs another version, restart this member with --dv-audit=on until all are upgraded"
	case !p.hasRoute():
		return "no fabric reaches it, and rafthttp does not carry signatures: move the leadership"
	case v.keyOf(p.id) == nil:
		return "it has shown no key with a valid certificate for its peer URL: move the leadership"
	}
	return "its entries have no valid signature"
}
