package engine

import (
	"bytes"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/ordered"
)

// earlyState holds the state of early commit and quorum reads.
//
// With early commit, a follower determines from its peers' published state (their rows) that a
// majority has stored an entry of the leader's term, half a round trip before the leader could
// announce the commit. A client may then know of a write that the leader does not yet consider
// committed. The leader therefore remembers the highest index that it has allowed followers to
// commit early, called the floor, and delays linearizable responses until the floor is committed.
//
// See docs/decisions/0009-early-commit.md for the rules and their rationale.
type earlyState struct {
	timeout time.Duration // raft's election timeout

	// sentTerm is the highest term in raft's outgoing messages, excluding pre-votes, and leads is
	// the highest term in which raft has sent as the leader. Raft's actual term may be higher.
	sentTerm, leads uint64
	accepted        accepted
	disk            wire.DiskLog
	inFlight        []inFlightEntry // uncommitted entries of this leader, oldest first
	source          source
	commit          uint64 // highest commit index that raft knows or is about to be given

	// voters is the configuration as of the index applied. It is empty if this member is not a
	// voter or the configuration is joint.
	voters  []fabric.MemberID
	applied uint64

	// time until which a client is assumed to be waiting for this member, after its last request
	waitingUntil time.Duration
	announcedAt  time.Duration // when this member last told its peers that it has a waiting client, or 0 if never
	floor        floor
	remoteReads  []remoteRead // read index requests of peers that raft has not answered yet
	// read index responses that are delayed until the leader's commit index covers every entry that
	// a follower may have committed early
	answers   []*raftpb.Message
	questions questions
	counts    ServeCounts

	own   wire.EarlyCommitSection
	ends  []uint64
	heard []heardAnswer
}

// ServeCounts counts how a follower learned of commits and served reads.
type ServeCounts struct {
	// EarlyCommits counts the commits that this member determined itself, and LeaderCommits those
	// that the leader announced first while a client was waiting.
	EarlyCommits, LeaderCommits uint64
	// QuorumReads counts the reads that a majority answered, and LeaderReads those that the leader
	// answered.
	QuorumReads, LeaderReads uint64
}

// ServeCounts returns the counts since the engine was created.
func (e *Engine) ServeCounts() ServeCounts {
	if e.early == nil {
		return ServeCounts{}
	}
	return e.early.counts
}

// accepted identifies the index up to which this member's log matches a leader's.
type accepted struct {
	leader      fabric.MemberID
	term, index uint64
}

// source identifies the last leader whose message was passed to raft, and when that happened.
type source struct {
	leader fabric.MemberID
	term   uint64
	at     time.Duration
}

// floor is the highest index that followers may have committed on their own while this member was
// the leader of term. The leader's linearizable responses must reflect at least that index.
type floor struct{ term, index uint64 }

// remoteRead is a peer's pending read index request, with the highest index that followers may have
// committed early when the request arrived.
type remoteRead struct {
	by      fabric.MemberID
	context []byte
	floor
}

// inFlightEntry is the index and size of an entry that may not be committed yet.
type inFlightEntry struct {
	index uint64
	size  int
}

// earlyPeer holds the data for early commit and quorum reads that a peer has last published.
type earlyPeer struct {
	section      wire.EarlyCommitSection
	incarnation  uint64        // the peer's incarnation when it published its early commit state
	waitingUntil time.Duration // time until which a client is assumed to be waiting for the peer
}

const (
	// waitingPeriod is how long after a client's request a member is assumed to have a waiting
	// client. During that time its peers send it their log positions without delay.
	waitingPeriod = time.Second
	// maxHeldAnswers limits the number of delayed read index responses. A peer whose response is
	// dropped repeats its request.
	maxHeldAnswers = 1024
	// maxEarlyBytes limits the size of the uncommitted entries that are offered for early commit.
	// The leader's linearizable responses wait for these entries, so they must replicate quickly
	// even on slow links.
	maxEarlyBytes = 32 << 10
	// entryOverhead is the number of bytes that an entry counts in addition to its data.
	entryOverhead = 64
	// earlyContext marks the synthetic heartbeats that notify raft of an early commit. Raft echoes
	// the context in its response, which the engine then drops. No real leader uses a context of
	// this length.
	earlyContext = "\x00\x00\x00\x00\x00\x00\x00\x00e"
)

// Stored records the snapshot and entries of a Ready. It must be called after they are on disk and
// before the responses of that Ready are sent.
func (e *Engine) Stored(now ordered.Instant, snapshot *raftpb.Snapshot, entries []*raftpb.Entry) {
	e.Queued(now, entries)
	e.Synced(now, snapshot, entries)
}

// Queued is the part of Stored that does not depend on the disk. A caller that writes the log in the
// background calls it when entries are queued, so that a leader signs its entries for the audit when
// it sends them, however far its disk is behind.
func (e *Engine) Queued(now ordered.Instant, entries []*raftpb.Entry) {
	e.begin(now)
	e.noteStored(entries)
}

// Synced is the part of Stored that must wait for the disk. It must be called before the entries
// are acknowledged.
func (e *Engine) Synced(now ordered.Instant, snapshot *raftpb.Snapshot, entries []*raftpb.Entry) {
	e.begin(now)
	if e.confirm != nil {
		e.confirm.stored(entries)
	}
	if e.rollback != nil {
		e.rollback.stored(snapshot, entries)
		e.updateRollback()
	}
	y := e.early
	if y == nil {
		return
	}
	d := &y.disk
	if s := snapshot.GetMetadata(); s.GetIndex() != 0 {
		*d = wire.DiskLog{Term: s.GetTerm(), First: s.GetIndex(), Index: s.GetIndex(), LastConfChange: s.GetIndex()}
	}
	if len(entries) == 0 {
		return
	}
	// The earlier log is unknown or was truncated.
	if before := entries[0].GetIndex() - 1; d.Term == 0 || before < d.LastConfChange {
		d.LastConfChange = before
	}
	for _, m := range entries {
		if m.GetTerm() != d.Term {
			d.Term, d.First, y.inFlight = m.GetTerm(), m.GetIndex(), nil
		}
		if e.cfg.EarlyCommit && y.leads == d.Term {
			y.inFlight = append(y.inFlight, inFlightEntry{m.GetIndex(), entryOverhead + len(m.GetData())})
		}
		if d.Index = m.GetIndex(); m.GetType() != raftpb.EntryNormal {
			d.LastConfChange = d.Index
		}
	}
	if y.leads == d.Term {
		e.promptWaiting()
	}
}

// Configured records the configuration that raft has applied. It should also be called when only
// m.Applied has changed.
func (e *Engine) Configured(now ordered.Instant, m election.Members) {
	if e.audit != nil {
		e.audit.in.Voters = [2][]fabric.MemberID{slices.Clone(m.Voters), slices.Clone(m.Outgoing)}
	}
	e.begin(now)
	if e.confirm != nil {
		e.configureConfirmer(&m)
	}
	y := e.early
	if y == nil {
		return
	}
	y.voters, y.applied = y.voters[:0], m.Applied
	y.dropCommitted(y.applied) // A leader without peers sends no messages that carry its commit index.
	if len(m.Outgoing) == 0 && slices.Contains(m.Voters, e.cfg.Self) {
		y.voters = append(y.voters, m.Voters...)
	}
	e.commitEarly()
	e.answerReads()
}

// Floor returns the index that must be applied before this member gives a response that has to be
// current but is not confirmed by raft, such as the remaining time of a lease. It returns 0 if
// there is no need to wait.
func (e *Engine) Floor() uint64 {
	if y := e.early; y != nil && y.floor.term == y.sentTerm {
		return y.floor.index
	}
	return 0
}

// isCurrent reports whether this process has stored an entry of its current term, sentTerm. Its log
// is then a prefix of the leader's and contains everything that was committed in earlier terms,
// even if the member had lost its disk.
//
// The member's role in that term must also be known. Otherwise a new leader that has stored an
// entry but sent nothing would publish its log position, without recording that followers may now
// commit up to it.
func (y *earlyState) isCurrent() bool {
	return y.disk.Term != 0 && y.disk.Term == y.sentTerm && (y.leads == y.sentTerm || y.accepted.term == y.sentTerm)
}

// committable returns the highest index that followers may commit without waiting for the leader's
// announcement.
func (y *earlyState) committable() uint64 {
	if y.disk.Term != y.leads {
		return 0
	}
	end, size := y.disk.Index, 0
	for _, m := range y.inFlight {
		if size += m.size; size > maxEarlyBytes {
			end = m.index - 1
			break
		}
	}
	if y.floor.term == y.leads {
		end = max(end, y.floor.index)
	}
	return end
}

// dropCommitted removes the entries up to the committed index from inFlight.
func (y *earlyState) dropCommitted(index uint64) {
	for len(y.inFlight) > 0 && y.inFlight[0].index <= index {
		y.inFlight = y.inFlight[1:]
	}
}

// sentEarly updates the early commit state from raft's outgoing messages, before any of them is
// sent.
func (e *Engine) sentEarly(msgs []*raftpb.Message) {
	y := e.early
	before := y.accepted
	for _, m := range msgs {
		term := m.GetTerm()
		if !wire.ShowsTerm(m) {
			continue
		}
		switch m.GetType() {
		case raftpb.MsgProp:
			if e.cfg.EarlyCommit {
				e.markWaiting()
			}
		case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
			y.leads, y.commit = max(y.leads, term), max(y.commit, m.GetCommit())
		case raftpb.MsgAppResp:
			if index := m.GetIndex(); !m.GetReject() && index != 0 && (term > y.accepted.term || term == y.accepted.term && index > y.accepted.index) {
				y.accepted = accepted{fabric.MemberID(m.GetTo()), term, index}
			}
		}
		y.sentTerm = max(y.sentTerm, term)
	}
	y.dropCommitted(y.commit)
	// With more than three voters, other followers need this ack to determine that an entry is
	// committed. With three, a follower and the leader already form a majority.
	if y.accepted != before && len(y.voters) > 3 {
		e.promptWaiting()
	}
	e.releaseAnswers()
	e.commitEarly()
}

// outgoing returns the message to send in place of m, or nil if m is dropped or delayed.
func (y *earlyState) outgoing(m *raftpb.Message) *raftpb.Message {
	switch m.GetType() {
	case raftpb.MsgHeartbeatResp:
		if string(m.Context) == earlyContext {
			return nil
		}
	case raftpb.MsgReadIndexResp:
		needs := y.floorOf(m)
		if m.GetTerm() != y.floor.term || m.GetIndex() >= needs {
			return m
		}
		m = &raftpb.Message{Type: m.Type, To: m.To, From: m.From, Term: m.Term, Index: &needs, Entries: m.Entries, Context: m.Context}
		if y.commit >= needs {
			return m
		}
		if len(y.answers) < maxHeldAnswers {
			y.answers = append(y.answers, m)
		}
		return nil
	}
	return m
}

// floorOf returns the highest index that followers may have committed early at the time when the
// read request that m answers arrived. The read need not observe entries that were committed after
// that.
func (y *earlyState) floorOf(m *raftpb.Message) (index uint64) {
	index = y.floor.index
	y.remoteReads = slices.DeleteFunc(y.remoteReads, func(a remoteRead) bool {
		is := uint64(a.by) == m.GetTo() && bytes.Equal(a.context, readContext(m))
		if is && a.term == y.floor.term {
			index = a.index
		}
		return is
	})
	return index
}

func readContext(m *raftpb.Message) []byte {
	if len(m.Entries) != 1 {
		return nil
	}
	return m.Entries[0].GetData()
}

// releaseAnswers sends the delayed read index responses whose index is committed. It drops those of
// earlier terms, whose index may never be committed.
func (e *Engine) releaseAnswers() {
	y := e.early
	y.answers = slices.DeleteFunc(y.answers, func(m *raftpb.Message) bool {
		p := e.peer(fabric.MemberID(m.GetTo()))
		if p == nil || p.paused || y.sentTerm > m.GetTerm() {
			return true
		}
		if m.GetIndex() > y.commit {
			return false
		}
		e.sendOwn(p, m)
		return true
	})
}

// toRaft records a message that is being passed to raft.
func (y *earlyState) toRaft(now time.Duration, m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgReadIndex:
		if len(y.remoteReads) == maxHeldAnswers {
			// Raft must have dropped the oldest requests.
			y.remoteReads = slices.Delete(y.remoteReads, 0, maxHeldAnswers/2)
		}
		y.remoteReads = append(y.remoteReads, remoteRead{fabric.MemberID(m.GetFrom()), readContext(m), y.floor})
	case raftpb.MsgApp, raftpb.MsgHeartbeat, raftpb.MsgSnap:
		if m.GetTerm() >= y.source.term {
			y.source = source{fabric.MemberID(m.GetFrom()), m.GetTerm(), now}
			if m.GetCommit() > y.commit && now < y.waitingUntil {
				y.counts.LeaderCommits++
			}
			y.commit = max(y.commit, m.GetCommit())
		}
	}
}

// hearsLeader reports whether raft has received a message from the leader of the current term
// within the last quarter of an election timeout.
func (y *earlyState) hearsLeader(now time.Duration) bool {
	return y.source.term >= y.sentTerm && now-y.source.at <= y.timeout/4
}

// commitEarly notifies raft of entries that a majority has stored, if raft does not know yet that
// they are committed.
//
// A follower does so even if it has no clients. Otherwise it would fall a round trip behind the
// followers that do, and a client that switched to it could find its auth token or revision unknown
// there.
//
// The notification is a synthetic heartbeat, which resets raft's election timer. It is therefore
// generated only while real messages arrive from the leader.
func (e *Engine) commitEarly() {
	y, a := e.early, &e.early.accepted
	if !e.cfg.EarlyCommit || !y.hearsLeader(e.now.Mono) || a.term != y.source.term || a.leader != y.source.leader {
		return
	}
	l := e.peer(a.leader)
	if l == nil || l.paused || !slices.Contains(y.voters, l.id) {
		return
	}
	told, committable := &l.early.section.Disk, l.early.section.Committable
	if told.Term != a.term || told.LastConfChange > y.applied {
		return
	}
	y.ends = y.ends[:0]
	for _, id := range y.voters {
		end := uint64(0)
		switch p := e.peer(id); {
		case id == e.cfg.Self:
			end = a.index
		case p == l:
			end = committable
		case p != nil && !e.isQuarantined(id):
			end = p.reader.Accepted(l.id, a.term)
		}
		y.ends = append(y.ends, end)
	}
	slices.Sort(y.ends)
	index := min(y.ends[(len(y.ends)-1)/2], a.index, committable)
	if index < told.First || index <= y.commit {
		return
	}
	m := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(l.id)), To: new(uint64(e.cfg.Self)), Term: new(a.term), Commit: &index, Context: []byte(earlyContext)}
	if e.arbiter != nil && !e.arbiter.AcceptsHeartbeat(m) {
		return
	}
	y.commit = index
	y.counts.EarlyCommits++
	e.out.Raft = append(e.out.Raft, ToRaft{m, false})
}

// markWaiting records that a client of this member is waiting, and announces that to the peers.
func (e *Engine) markWaiting() {
	y := e.early
	if len(y.voters) == 0 {
		return
	}
	y.waitingUntil = e.now.Mono + waitingPeriod
	if y.announcedAt == 0 || e.now.Mono-y.announcedAt >= waitingPeriod/2 {
		y.announcedAt = e.now.Mono
		e.promptVoters()
	}
}

func (e *Engine) promptVoters() {
	for _, p := range e.peers {
		if (p.features.QuorumReads || p.features.EarlyCommit) && !p.paused {
			e.rows.promptOn(p.route, p.id)
		}
	}
}

// promptWaiting schedules this member's log position to be sent to all members immediately, if any
// of them may have a client that is waiting for a commit.
func (e *Engine) promptWaiting() {
	waits := e.now.Mono < e.early.waitingUntil || slices.ContainsFunc(e.peers, func(p *peer) bool { return e.now.Mono < p.early.waitingUntil && !p.paused })
	if waits && e.allCommitEarly() {
		e.promptVoters()
	}
}

// allCommitEarly reports whether this member and all voters whose features are known have early
// commit enabled. If only some had, the others would fall a round trip behind them.
func (e *Engine) allCommitEarly() bool {
	return e.cfg.EarlyCommit && !slices.ContainsFunc(e.peers, func(p *peer) bool {
		return p.featuresKnown && !p.features.EarlyCommit && slices.Contains(e.early.voters, p.id)
	})
}

// appendEarly appends this member's early commit state to dst if any member has a waiting client.
// On the leader it also records the index that followers may now commit on their own (the floor).
// It records that index regardless of the destination, because published state eventually reaches
// all members.
func (e *Engine) appendEarly(dst []byte, limit int) []byte {
	y, s := e.early, &e.early.own
	s.ClientWaiting, s.PeerReads = e.now.Mono < y.waitingUntil, s.PeerReads[:0]
	waiting := s.ClientWaiting
	for _, p := range e.peers {
		if e.now.Mono < p.early.waitingUntil && !p.paused {
			waiting = true
			if q := p.early.section.ReadSeq; q != 0 {
				s.PeerReads = append(s.PeerReads, wire.ReadRequest{Member: p.id, Incarnation: p.early.incarnation, Seq: q})
			}
		}
	}
	if !waiting {
		return dst
	}
	s.Disk, s.Committable, s.ReadSeq = wire.DiskLog{}, 0, y.questions.last
	if y.isCurrent() {
		if s.Disk = y.disk; e.allCommitEarly() {
			s.Committable = y.committable()
		}
	}
	before := len(dst)
	if dst = s.AppendSection(dst); len(dst)+e.rollbackSectionLen() > limit {
		return dst[:before]
	}
	y.questions.carried = true
	if s.Committable != 0 {
		y.floor = floor{s.Disk.Term, s.Committable}
	}
	return dst
}

// rowEarly processes the early commit state that a peer has published.
func (e *Engine) rowEarly(p *peer, row *fabric.Row) error {
	if !p.reader.IsNewest(row) {
		return nil
	}
	s := &p.early
	waited, question, incarnation := e.now.Mono < s.waitingUntil, s.section.ReadSeq, s.incarnation
	ok, err := s.section.Parse(row.Sections)
	if !ok {
		return err
	}
	if s.incarnation = row.Incarnation; s.section.ClientWaiting {
		s.waitingUntil = e.now.Mono + waitingPeriod
	}
	isNew := s.section.ReadSeq != 0 && (s.section.ReadSeq != question || s.incarnation != incarnation)
	if isNew {
		e.rows.promptOn(p.route, p.id)
	}
	if s.section.ClientWaiting && !waited && e.early.leads == e.early.sentTerm {
		e.promptWaiting()
	}
	e.commitEarly()
	e.answerReads()
	return nil
}
