package engine

import (
	"bytes"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// earlyCommit lets a follower determine from its peers' rows that a majority has stored an entry of
// the leader's term, half a round trip before the leader could announce the commit.
//
// A client may then read a write that the leader does not yet consider committed. The leader
// therefore remembers the highest index that it has allowed followers to commit early, called the
// floor, and delays linearizable responses until the floor is committed. The write itself is
// acknowledged only when the leader has announced its commit (announcements.go).
//
// See docs/design/requests.md for the rules and their rationale.
type earlyCommit struct {
	*env
	log     *positions
	retries *Retries

	// commit is the highest commit index that raft knows or is about to be given.
	//
	// Invariant: commit never decreases, so raft is notified of each early commit once.
	commit uint64

	unannounced Unannounced

	// The state of a leader.
	reported    uint64 // the highest commit index that this member's raft has had as the leader
	followers   followers
	inFlight    []inFlightEntry   // uncommitted entries, oldest first
	remoteReads []remoteRead      // read index requests of peers that raft has not answered yet
	answers     []*raftpb.Message // read index responses that wait for the floor to be committed

	// See ServeCounts.
	earlyCommits  uint64
	leaderCommits uint64

	ends []uint64 // buffer for majorityIndex
}

// remoteRead is a peer's pending read index request.
type remoteRead struct {
	by      fabric.MemberID
	context []byte
	floor   floor // when the request arrived
}

// An inFlightEntry is an entry that may not be committed yet.
type inFlightEntry struct {
	index uint64
	size  int
	// proposer is the member whose client waits for the entry, or 0 if that is unknown.
	proposer fabric.MemberID
	// leaderFirst means that the leader must be the first to commit the entry. See Config.MayCommitEarly.
	leaderFirst bool
}

func newInFlightEntry(entry *raftpb.Entry, mayCommitEarly func(*raftpb.Entry) bool) inFlightEntry {
	return inFlightEntry{
		index:       entry.GetIndex(),
		size:        entryOverhead + len(entry.GetData()),
		leaderFirst: mayCommitEarly != nil && !mayCommitEarly(entry),
	}
}

const (
	// maxHeldAnswers limits the number of delayed read index responses. A peer whose response is
	// dropped repeats its request.
	maxHeldAnswers = 1024
	// maxEarlyBytes limits the size of the uncommitted entries that are offered for early commit.
	// The leader's linearizable responses wait for these entries, so they must replicate quickly
	// even on slow links. Recovery depends on this limit too (see MaxOffer), so it must not be lowered
	// while logs exist that were written under a higher one.
	maxEarlyBytes = 32 << 10
	// entryOverhead is the number of bytes that an entry counts in addition to its data.
	entryOverhead = 64
	// earlyContext marks the synthetic heartbeats that notify raft of an early commit. Raft echoes
	// the context in its response, which the engine then drops. No real leader uses a context of
	// this length.
	earlyContext = "\x00\x00\x00\x00\x00\x00\x00\x00e"
)

// stored records the entries that this member has stored as the leader. y.log must have seen them.
func (y *earlyCommit) stored(entries []*raftpb.Entry, newTerm bool) {
	if newTerm {
		y.inFlight = nil
	}
	if !y.cfg.EarlyCommit || y.log.leads != y.log.disk.Term {
		return
	}

	for _, entry := range entries {
		if entry.GetTerm() != y.log.leads {
			continue
		}

		inFlight := newInFlightEntry(entry, y.cfg.MayCommitEarly)
		inFlight.proposer = y.retries.proposerOf(entry)
		y.inFlight = append(y.inFlight, inFlight)
	}
}

// dropCommitted removes the entries up to the committed index from inFlight.
func (y *earlyCommit) dropCommitted(index uint64) {
	for len(y.inFlight) > 0 && y.inFlight[0].index <= index {
		y.inFlight = y.inFlight[1:]
	}
}

// committable returns the highest index that this member's followers may commit without waiting for
// its announcement. It returns 0 if its last entry is another leader's, or while a voter lags.
func (y *earlyCommit) committable() uint64 {
	if y.log.disk.Term != y.log.leads || y.followers.anyLags(y.log.voters) {
		return 0
	}

	end := y.log.disk.Index
	if n := countOffered(y.inFlight); n < len(y.inFlight) {
		end = y.inFlight[n].index - 1
	}

	// What was offered once cannot be taken back. A follower may already have acted on the earlier row,
	// and a lower offer would lower the floor below what that follower has committed.
	if y.log.floor.term == y.log.leads {
		end = max(end, y.log.floor.index)
	}
	return end
}

// countOffered returns how many of a leader's uncommitted entries its followers may commit early.
func countOffered(uncommitted []inFlightEntry) int {
	size := 0
	for i, entry := range uncommitted {
		size += entry.size
		if size > maxEarlyBytes || entry.leaderFirst {
			return i
		}
	}
	return len(uncommitted)
}

// MaxOffer returns the longest prefix of a log's uncommitted entries that a leader can have offered for early
// commit. Followers may have shown those entries to their clients, even if the leader has never learned that
// they are committed. mayCommitEarly is as in Config.
func MaxOffer(uncommitted []*raftpb.Entry, mayCommitEarly func(*raftpb.Entry) bool) []*raftpb.Entry {
	entries := make([]inFlightEntry, len(uncommitted))
	for i, entry := range uncommitted {
		entries[i] = newInFlightEntry(entry, mayCommitEarly)
	}
	return uncommitted[:countOffered(entries)]
}

// sent records raft's outgoing messages before any of them is sent. y.log must have seen them.
func (y *earlyCommit) sent(msgs []*raftpb.Message) {
	if !y.log.enabled {
		return
	}

	for _, m := range msgs {
		if isFromLeader(m) {
			y.commit = max(y.commit, m.GetCommit())
			y.reported = max(y.reported, m.GetCommit())
			y.announced(m.GetCommit())
		}
	}
	y.dropCommitted(y.commit)
	y.followers.committed(y.commit)
	y.releaseAnswers()

	// A follower's own ack may complete a majority.
	y.maybeCommit()
}

// outgoing returns the message to send in place of m, or nil if m is dropped or delayed.
func (y *earlyCommit) outgoing(m *raftpb.Message) *raftpb.Message {
	if !y.log.enabled {
		return m
	}

	switch m.GetType() {
	case raftpb.MsgHeartbeatResp:
		// The leader never sent the heartbeat that this answers.
		if string(m.Context) == earlyContext {
			return nil
		}
	case raftpb.MsgReadIndexResp:
		return y.raiseToFloor(m)
	}
	return m
}

// raiseToFloor returns the read index response m with an index that covers early commits, or nil if
// the response must wait.
func (y *earlyCommit) raiseToFloor(m *raftpb.Message) *raftpb.Message {
	// Suppose that m2 commits entry 8 early and shows it to a client, while its ack is still on the way to
	// this leader. The client then reads through m3. Raft confirms its leadership with m3 and returns
	// its commit index, 7, so the read would miss what the client has seen (invariant C4).
	floor := y.takeFloor(m)
	if m.GetTerm() != y.log.floor.term || m.GetIndex() >= floor {
		return m
	}

	raised := &raftpb.Message{
		Type:    m.Type,
		To:      m.To,
		From:    m.From,
		Term:    m.Term,
		Index:   new(floor),
		Entries: m.Entries,
		Context: m.Context,
	}
	if y.commit >= floor {
		return raised
	}

	// The follower must not be left waiting for an index that may never be committed.
	if len(y.answers) < maxHeldAnswers {
		y.answers = append(y.answers, raised)
	}
	return nil
}

// takeFloor forgets the request that m answers, and returns the floor at the time of its arrival.
// The read need not observe entries that were committed after that.
func (y *earlyCommit) takeFloor(m *raftpb.Message) uint64 {
	index := y.log.floor.index // The present floor is safe for a request that is not found.
	y.remoteReads = slices.DeleteFunc(y.remoteReads, func(r remoteRead) bool {
		answered := r.by == addressee(m) && bytes.Equal(r.context, readContext(m))
		if answered && r.floor.term == y.log.floor.term {
			index = r.floor.index
		}
		return answered
	})
	return index
}

func readContext(m *raftpb.Message) []byte {
	if len(m.Entries) != 1 {
		return nil
	}
	return m.Entries[0].GetData()
}

// releaseAnswers sends the delayed read index responses whose index is committed.
func (y *earlyCommit) releaseAnswers() {
	if len(y.answers) == 0 {
		return
	}

	held := y.answers[:0]
	for _, m := range y.answers {
		switch p := y.peers.get(addressee(m)); {
		case p == nil || p.paused:
			// Drop the response, like any other message to this peer.
		case m.GetTerm() < y.log.sentTerm:
			// Drop the response, because its index may never be committed.
		case m.GetIndex() > y.commit:
			held = append(held, m)
		default:
			y.sendResponse(p, m)
		}
	}

	clear(y.answers[len(held):])
	y.answers = held
}

// toRaft records a message that is being passed to raft.
func (y *earlyCommit) toRaft(m *raftpb.Message) {
	if !y.log.enabled {
		return
	}
	y.followers.toRaft(m)

	switch {
	case m.GetType() == raftpb.MsgReadIndex:
		if len(y.remoteReads) == maxHeldAnswers {
			// Raft must have dropped the oldest requests.
			y.remoteReads = slices.Delete(y.remoteReads, 0, maxHeldAnswers/2)
		}
		y.remoteReads = append(y.remoteReads, remoteRead{by: sender(m), context: readContext(m), floor: y.log.floor})

	case isFromLeader(m) && m.GetTerm() >= y.log.source.term:
		if m.GetCommit() > y.commit && y.log.anyClientWaiting() {
			y.leaderCommits++
		}
		y.commit = max(y.commit, m.GetCommit())
		y.announced(m.GetCommit())
	}
}

// maybeCommit notifies raft of entries that a majority has stored, if raft does not know yet that
// they are committed.
//
// A follower does so even if it has no clients. Otherwise it would fall a round trip behind the
// followers that do, and a client that switched to it could find its auth token or revision unknown
// there.
func (y *earlyCommit) maybeCommit() {
	// The notification is a synthetic heartbeat, which resets raft's election timer. After the leader
	// has crashed, acks for its last entries may keep arriving over a slow link, and each would put off
	// the election. So real messages must be arriving from the leader (invariant C3).
	if !y.cfg.EarlyCommit || !y.log.hearsLeader() {
		return
	}

	// This member's log must be known to match the log of that very leader.
	accepted := y.log.accepted
	if accepted.term != y.log.source.term || accepted.leader != y.log.source.leader {
		return
	}
	leader := y.peers.get(accepted.leader)
	if leader == nil || leader.paused || !slices.Contains(y.log.voters, leader.id) {
		return
	}

	// The leader counts only for what its row says that it has stored, because it sends entries before
	// it writes them. Suppose that m2 took the receipt of entry 8 as proof that m1 has it, and committed
	// it. m1 could lose power, restart without the entry, and elect m3, which never had it.
	offer := y.log.sectionOf(leader)
	if offer.Disk.Term != accepted.term || !y.log.knowsVotersOf(&offer.Disk) {
		return
	}

	// Counting replicas commits only entries of the leader's own term, which begin at Disk.First
	// (invariant C1; figure 8 of the Raft paper). Suppose that m1 leads term 4 and has copied its entry 8
	// of term 2 to m2, while m3 has an entry 8 of term 3. Two of three members store m1's entry. But if
	// m1 fails, m3 has the later last term, gets m2's vote, and overwrites it.
	//
	// The index must also lie within this member's own log, or raft would panic.
	index := min(y.majorityIndex(offer.Committable), accepted.index, offer.Committable)
	if index < offer.Disk.First || index <= y.commit {
		return
	}

	m := &raftpb.Message{
		Type:    raftpb.MsgHeartbeat.Enum(),
		From:    new(uint64(leader.id)),
		To:      new(uint64(y.cfg.Self)),
		Term:    new(accepted.term),
		Commit:  new(index),
		Context: []byte(earlyContext),
	}
	if y.arbiter != nil && !y.arbiter.AcceptsHeartbeat(m) {
		return
	}

	y.commit = index
	y.earlyCommits++
	y.committedEarly(leader, index)
	y.out.toRaft(m)
}

// majorityIndex returns the index up to which a majority has stored the log of this member's leader,
// which itself counts with leaderEnd.
func (y *earlyCommit) majorityIndex(leaderEnd uint64) uint64 {
	accepted := y.log.accepted

	y.ends = y.ends[:0]
	for _, id := range y.log.voters {
		var end uint64
		switch p := y.peers.get(id); {
		case id == y.cfg.Self:
			end = accepted.index
		case id == accepted.leader:
			end = leaderEnd
		case p != nil:
			end = p.reader.Accepted(accepted.leader, accepted.term)
		}
		y.ends = append(y.ends, end)
	}
	return majorityValue(y.ends)
}
