package engine

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
)

// waitingPeriod is how long after a client's request a member is assumed to have a waiting client.
// During that time its peers send it their log positions without delay.
const waitingPeriod = time.Second

// saturatedDelay is the queueing delay from which a link counts as saturated.
const saturatedDelay = 20 * time.Millisecond

// positions tracks how far the logs of this member and its peers reach, and exchanges that in the
// section wire.EarlyCommitSection of their rows while any of them has a waiting client. Early commit
// and quorum reads draw their conclusions from it.
type positions struct {
	*env
	enabled bool
	byPeer  perPeer[peerPosition]

	// sentTerm is the highest term in raft's outgoing messages, excluding pre-votes. Raft's actual
	// term may be higher.
	//
	// Invariant: leads <= sentTerm and accepted.term <= sentTerm. None of the three decreases.
	sentTerm uint64
	leads    uint64      // highest term in which raft has sent as the leader
	accepted leaderIndex // how far this member's log matches a leader's
	disk     wire.DiskLog
	source   source
	ledAt    time.Duration // when raft last sent as the leader

	// voters is the configuration as of the index applied. It is empty if this member is not a
	// voter or the configuration is joint.
	voters  []fabric.MemberID
	applied uint64

	waitingUntil time.Duration // until then, this member is assumed to have a waiting client
	announcedAt  time.Duration // when the peers were last told so, or 0 if never

	own wire.EarlyCommitSection

	// floor is the last nonzero own.Committable that was published. It is kept when this member steps
	// down, because one Ready can hold both a confirmed read and the loss of leadership, and that read
	// must still wait for it.
	//
	// Invariant: no row of this process has offered more than floor.index in floor.term.
	floor floor
}

// peerPosition holds the section that a peer has last published.
type peerPosition struct {
	section      wire.EarlyCommitSection
	incarnation  uint64        // of the row that held the section
	waitingUntil time.Duration // until then, the peer is assumed to have a waiting client
}

// source identifies the last leader whose message was passed to raft, and when that happened.
type source struct {
	leader fabric.MemberID
	term   uint64
	at     time.Duration
}

// floor is the highest index that followers may have committed on their own while this member was
// the leader of term. The leader's linearizable responses must reflect at least that index.
type floor struct {
	term  uint64
	index uint64
}

func (l *positions) removePeer(id fabric.MemberID) { l.byPeer.remove(id) }

// sectionOf returns the section that p has last published.
func (l *positions) sectionOf(p *peer) *wire.EarlyCommitSection { return &l.byPeer.of(p.id).section }

// currentFloor returns the floor of the current term, which is zero unless this member leads.
func (l *positions) currentFloor() floor {
	if l.floor.term != l.sentTerm {
		return floor{}
	}
	return l.floor
}

// isCurrent reports whether this process has stored an entry of its current term, sentTerm. Its log
// is then a prefix of the leader's and contains everything that was committed in earlier terms,
// even if the member had lost its disk.
func (l *positions) isCurrent() bool {
	// A new leader that has stored an entry but sent nothing must not publish its log position,
	// because it would not record that followers may now commit up to it.
	roleKnown := l.leads == l.sentTerm || l.accepted.term == l.sentTerm
	return l.disk.Term != 0 && l.disk.Term == l.sentTerm && roleKnown
}

// knowsVotersOf reports whether this member has applied all configuration changes in a log. If not,
// a majority of l.voters may be no majority for that log's entries. For example, after a cluster has
// grown from three voters to five, m1 and m2 look like a majority to a member that has applied
// neither change, while m3, m4 and m5 can elect and commit without them.
func (l *positions) knowsVotersOf(log *wire.DiskLog) bool {
	return log.LastConfChange <= l.applied
}

// hearsLeader reports whether raft has received a message from the leader of the current term
// within the last quarter of an election timeout.
func (l *positions) hearsLeader() bool {
	return l.source.term >= l.sentTerm && l.now-l.source.at <= l.cfg.RaftTimeout/4
}

// isLeader reports whether raft has sent as the leader of the current term.
func (l *positions) isLeader() bool { return l.leads != 0 && l.leads == l.sentTerm }

// actsAsLeader is the counterpart of hearsLeader at the leader itself. It reports whether raft has sent as
// the leader of the current term within the last quarter of an election timeout, which it does not while
// the raft loop is stuck.
func (l *positions) actsAsLeader() bool {
	return l.isLeader() && l.now-l.ledAt <= l.cfg.RaftTimeout/4
}

func (l *positions) configured(m *election.Members) {
	l.applied = m.Applied
	l.voters = l.voters[:0]
	if len(m.Outgoing) == 0 && slices.Contains(m.Voters, l.cfg.Self) {
		l.voters = append(l.voters, m.Voters...)
	}
}

// stored records what was written to disk, and reports whether one of entries began another term.
func (l *positions) stored(snapshot *raftpb.Snapshot, entries []*raftpb.Entry) (newTerm bool) {
	if !l.enabled {
		return false
	}

	// Any entry inside a snapshot may have been a configuration change.
	disk := &l.disk
	if s := snapshot.GetMetadata(); s.GetIndex() != 0 {
		*disk = wire.DiskLog{Term: s.GetTerm(), First: s.GetIndex(), Index: s.GetIndex(), LastConfChange: s.GetIndex()}
	}
	if len(entries) == 0 {
		return false
	}

	// The same holds if the earlier log is unknown, or its last configuration change was truncated.
	if before := entries[0].GetIndex() - 1; disk.Term == 0 || before < disk.LastConfChange {
		disk.LastConfChange = before
	}

	for _, entry := range entries {
		disk.Index = entry.GetIndex()
		if entry.GetTerm() != disk.Term {
			disk.Term = entry.GetTerm()
			disk.First = disk.Index
			newTerm = true
		}
		if isConfChange(entry) {
			disk.LastConfChange = disk.Index
		}
	}

	if l.leads == disk.Term {
		l.publishIfAwaited()
	}
	return newTerm
}

// sent records raft's outgoing messages.
func (l *positions) sent(msgs []*raftpb.Message) {
	if !l.enabled {
		return
	}

	before := l.accepted
	for _, m := range msgs {
		if !wire.ShowsTerm(m) {
			continue
		}
		l.sentTerm = max(l.sentTerm, m.GetTerm())

		switch {
		case isFromLeader(m):
			l.leads = max(l.leads, m.GetTerm())
			l.ledAt = l.now

			// Some client waits for every new entry, whichever member has proposed it.
			if len(m.Entries) > 0 && l.allCommitEarly() {
				l.markWaiting()
			}
		case isAck(m):
			if acked := ackedIndex(m); acked.index != 0 && acked.after(l.accepted) {
				l.accepted = acked
			}
		}
	}

	// With more than three voters, other followers need this ack to determine that an entry is
	// committed. With three, a follower and the leader already form a majority.
	if l.accepted != before && len(l.voters) > 3 {
		l.publishIfAwaited()
	}
}

// toRaft records a message that is being passed to raft.
func (l *positions) toRaft(m *raftpb.Message) {
	if isFromLeader(m) && m.GetTerm() >= l.source.term {
		l.source = source{leader: sender(m), term: m.GetTerm(), at: l.now}
	}
}

// markWaiting records that a client waits for this member's read or for its entry as the leader,
// and announces that to the peers.
func (l *positions) markWaiting() {
	if len(l.voters) == 0 {
		return
	}
	l.waitingUntil = l.now + waitingPeriod

	// Renew the announcement well before it expires at the peers.
	if l.announcedAt == 0 || l.now-l.announcedAt >= waitingPeriod/2 {
		l.announcedAt = l.now
		l.publish()
	}
}

func (l *positions) ownClientWaiting() bool { return l.now < l.waitingUntil }

func (l *positions) clientWaitingAt(p *peer) bool {
	return !p.paused && l.now < l.byPeer.of(p.id).waitingUntil
}

// anyClientWaiting reports whether any member may have a waiting client.
func (l *positions) anyClientWaiting() bool {
	return l.enabled && (l.ownClientWaiting() || slices.ContainsFunc(l.peers.all, l.clientWaitingAt))
}

// publish sends the row to the peers that read the section.
func (l *positions) publish() {
	for _, p := range l.peers.all {
		if readsPositions(p) {
			l.outbox.sendRow(p)
		}
	}
}

func readsPositions(p *peer) bool {
	return (p.features.QuorumReads || p.features.EarlyCommit) && !p.paused
}

// publishIfAwaited sends the row if a client may be waiting for an early commit.
func (l *positions) publishIfAwaited() {
	if !l.anyClientWaiting() || !l.allCommitEarly() {
		return
	}

	// On a saturated link, the row would wait behind the entries, and take the place of later ones.
	for _, p := range l.peers.all {
		if readsPositions(p) && p.reach.QueueDelay() < saturatedDelay {
			l.outbox.sendRow(p)
		}
	}
}

// allCommitEarly reports whether this member and all voters whose features are known have early
// commit enabled. If only some had, the others would fall a round trip behind them.
func (l *positions) allCommitEarly() bool {
	for _, p := range l.peers.all {
		if p.featuresKnown && !p.features.EarlyCommit && slices.Contains(l.voters, p.id) {
			return false
		}
	}
	return l.cfg.EarlyCommit
}

// appendSection appends the section to a row unless the row would exceed limit. question is this
// member's newest question, committable is the index that it offers for early commit, and committed
// is its commit index as the leader.
func (l *positions) appendSection(dst []byte, limit int, question, committable, committed uint64) (_ []byte, fits bool) {
	s := &l.own
	*s = wire.EarlyCommitSection{ClientWaiting: l.ownClientWaiting(), ReadSeq: question, PeerReads: s.PeerReads[:0]}
	if l.isCurrent() {
		s.Disk = l.disk
		s.Committed = committed
		if l.allCommitEarly() {
			s.Committable = committable
		}
	}

	// Repeating a peer's question shows that s.Disk was read after the question was asked.
	for _, p := range l.peers.all {
		if asker := l.byPeer.of(p.id); asker.section.ReadSeq != 0 && l.clientWaitingAt(p) {
			s.PeerReads = append(s.PeerReads, wire.ReadRequest{
				Member:      p.id,
				Incarnation: asker.incarnation,
				Seq:         asker.section.ReadSeq,
			})
		}
	}

	before := len(dst)
	dst = s.AppendSection(dst)
	if len(dst) > limit {
		return dst[:before], false
	}

	// The floor rises whatever the destination, because a row eventually reaches all members.
	if s.Committable != 0 {
		l.floor = floor{term: s.Disk.Term, index: s.Committable}
	}
	return dst, true
}

// row reads the section of a peer's row, and reports whether there was one to read.
func (l *positions) row(p *peer, row *fabric.Row) (updated bool, err error) {
	if !l.enabled || !p.reader.IsNewest(row) {
		return false, nil
	}

	s := l.byPeer.of(p.id)
	oldQuestion := s.section.ReadSeq
	if ok, err := s.section.Parse(row.Sections); !ok {
		return false, err
	}

	// Answer a new question at once. Each incarnation numbers its questions afresh.
	question := s.section.ReadSeq
	if question != 0 && (question != oldQuestion || row.Incarnation != s.incarnation) {
		l.outbox.sendRow(p)
	}
	s.incarnation = row.Incarnation

	if s.section.ClientWaiting {
		s.waitingUntil = l.now + waitingPeriod
	}
	return true, nil
}
