package engine

import (
	"bytes"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/ordered"
)

// early has a follower find out by itself what is committed: an entry of the leader's term that a majority
// has on disk. It knows that from rows, half a round trip before the leader can say so. So a client may know
// of a write that the leader does not take for committed yet. Therefore the leader notes what it has told of
// its disk, and says nothing that is as of now until that is committed: the floor.
//
// docs/decisions/0009-early-commit.md has the rules, and why each is needed.
type early struct {
	timeout time.Duration // raft's election timeout

	// What raft has shown by what it sent: the greatest term, pre-votes left out, and the greatest in which it
	// leads. Its own may be greater.
	sentTerm, leads uint64
	accepted        accepted
	disk            wire.DiskLog
	inFlight        []inFlightEntry // entries of this leader on their way to the others, the oldest first
	source          source
	commit          uint64 // so much is committed, and raft knows it or will soon

	// The voters with all changes up to applied; nil: this member is none, or the configuration is joint.
	voters  []fabric.MemberID
	applied uint64

	waitingUntil time.Duration // until then a client of this member may be waiting
	announcedAt  time.Duration // when the others were last told so; 0: never
	floor        floor
	remoteReads  []remoteRead      // others' reads that raft has to answer
	answers      []*raftpb.Message // to them, until the floor is committed
	questions    questions
	counts       ServeCounts

	own   wire.EarlyCommitSection
	ends  []uint64
	heard []heardAnswer
}

// ServeCounts counts how this member's clients were served: in one round trip, or as raft does it.
type ServeCounts struct {
	// EarlyCommits: it found out by itself what is committed. LeaderCommits: its leader said so first.
	EarlyCommits, LeaderCommits uint64
	// QuorumReads were answered by a majority, LeaderReads by the leader, which is somebody else.
	QuorumReads, LeaderReads uint64
}

// ServeCounts are those since the start.
func (e *Engine) ServeCounts() ServeCounts {
	if e.early == nil {
		return ServeCounts{}
	}
	return e.early.counts
}

// accepted is how far this member's log is that of a leader.
type accepted struct {
	leader      fabric.MemberID
	term, index uint64
}

// source is the leader whose message raft was given last.
type source struct {
	leader fabric.MemberID
	term   uint64
	at     time.Duration
}

// floor is how far this member has let others commit early as a leader.
type floor struct{ term, index uint64 }

// remoteRead is a read of another member that raft answers, and the floor when it came.
type remoteRead struct {
	by      fabric.MemberID
	context []byte
	floor
}

// inFlightEntry is an entry that may not be committed yet, and its size.
type inFlightEntry struct {
	index uint64
	size  int
}

// earlyPeer is what a peer said last.
type earlyPeer struct {
	section      wire.EarlyCommitSection
	incarnation  uint64        // who said it
	waitingUntil time.Duration // until then one of its clients may be waiting
}

const (
	// waitingPeriod is for how long after a client's call others take a member for waiting: rows go there at once.
	waitingPeriod = time.Second
	// maxHeldAnswers bounds the answers to others' reads that wait. Who asked asks again.
	maxHeldAnswers = 1024
	// maxEarlyBytes is how many bytes others may commit early. Whatever a leader says that is as of now waits for these, so
	// they have to travel quickly on narrow links, too.
	maxEarlyBytes = 32 << 10
	// entryOverhead is what an entry counts beside its data.
	entryOverhead = 64
	// earlyContext marks the heartbeats that tell raft what is committed. raft repeats it in its answer, which
	// nobody is sent. No leader uses a context of this length.
	earlyContext = "\x00\x00\x00\x00\x00\x00\x00\x00e"
)

// Stored takes what a Ready has for the log, once that is on disk, and before the answers of that Ready are sent.
func (e *Engine) Stored(now ordered.Instant, snapshot *raftpb.Snapshot, entries []*raftpb.Entry) {
	e.begin(now)
	e.noteStored(entries)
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
	if before := entries[0].GetIndex() - 1; d.Term == 0 || before < d.LastConfChange { // what was there before is not known, or was cut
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

// Configured takes the configuration that raft has applied, also if only m.Applied has changed.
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
	y.dropCommitted(y.applied) // a leader without peers shows no commits
	if len(m.Outgoing) == 0 && slices.Contains(m.Voters, e.cfg.Self) {
		y.voters = append(y.voters, m.Voters...)
	}
	e.commitEarly()
	e.answerReads()
}

// Floor is the index that has to be applied before this member says anything as of now that raft has not confirmed,
// as how long a lease lasts; 0: any will do.
func (e *Engine) Floor() uint64 {
	if y := e.early; y != nil && y.floor.term == y.sentTerm {
		return y.floor.index
	}
	return 0
}

// isCurrent reports whether this process has written an entry of the shown term: then its log is a prefix of that of the
// term's leader, and has all that was committed in earlier terms. Who came back without its disk has to get that first.
//
// It also has to be known whether this member leads. A new leader that has written, and sent nothing yet, would tell others of its disk
// and not raise the floor.
func (y *early) isCurrent() bool {
	return y.disk.Term != 0 && y.disk.Term == y.sentTerm && (y.leads == y.sentTerm || y.accepted.term == y.sentTerm)
}

// committable is how far others may commit early.
func (y *early) committable() uint64 {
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

// dropCommitted forgets the moving entries up to an index that is committed.
func (y *early) dropCommitted(index uint64) {
	for len(y.inFlight) > 0 && y.inFlight[0].index <= index {
		y.inFlight = y.inFlight[1:]
	}
}

// sentEarly takes what raft sends, before any of it goes out.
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
	if y.accepted != before && len(y.voters) > 3 { // with three the leader's word is enough
		e.promptWaiting()
	}
	e.releaseAnswers()
	e.commitEarly()
}

// outgoing returns what of a message is to be sent now, or nil.
func (y *early) outgoing(m *raftpb.Message) *raftpb.Message {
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

// floorOf is the floor when the read came that m answers: what was committed early since need not be in it.
func (y *early) floorOf(m *raftpb.Message) (index uint64) {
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

// releaseAnswers sends the answers whose index is committed. If there is a later term that index may never be.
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

// toRaft is told of what raft is given.
func (y *early) toRaft(now time.Duration, m *raftpb.Message) {
	switch m.GetType() {
	case raftpb.MsgReadIndex:
		if len(y.remoteReads) == maxHeldAnswers {
			y.remoteReads = slices.Delete(y.remoteReads, 0, maxHeldAnswers/2) // raft has dropped these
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

// hearsLeader reports whether raft was given something just now by the leader of the latest term that it has shown.
func (y *early) hearsLeader(now time.Duration) bool {
	return y.source.term >= y.sentTerm && now-y.source.at <= y.timeout/4
}

// commitEarly tells raft what a majority has on disk, if raft does not know it yet.
//
// A follower does so whether or not it has clients itself. Otherwise it would fall a round trip
// behind the followers that have, and a client that moved to it could find its auth token or its
// revision unknown there.
//
// The message is a heartbeat, which restarts raft's election timeout. It is therefore made only
// while the leader itself is heard.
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

// markWaiting notes that a client of this member waits, and has the others know.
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

// promptWaiting sends the row to all members if a client of any of them may be waiting for a commit.
func (e *Engine) promptWaiting() {
	waits := e.now.Mono < e.early.waitingUntil || slices.ContainsFunc(e.peers, func(p *peer) bool { return e.now.Mono < p.early.waitingUntil && !p.paused })
	if waits && e.allCommitEarly() {
		e.promptVoters()
	}
}

// allCommitEarly reports whether this member and all voters that it has met have early commit
// enabled. If only some had, the others would fall a round trip behind them.
func (e *Engine) allCommitEarly() bool {
	return e.cfg.EarlyCommit && !slices.ContainsFunc(e.peers, func(p *peer) bool {
		return p.met && !p.features.EarlyCommit && slices.Contains(e.early.voters, p.id)
	})
}

// appendEarly appends this member's section to those of its row, while anybody waits. A port gives the row to all members,
// sooner or later: what it says of the leader's disk raises the floor.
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

// rowEarly takes a peer's section.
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
