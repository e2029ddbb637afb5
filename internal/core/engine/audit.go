package engine

import (
	"bytes"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/base/tokenbucket"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Audit is the engine's part in detecting Byzantine members. It records the actions of all members
// and passes them to an audit.Auditor in batches, because hashing and signing are too slow to run
// inside the engine.
type Audit struct {
	*env
	byPeer perPeer[auditPeer]

	batch      audit.Input       // input collected for the next batch
	factBytes  int               // size of batch.Facts
	entryBytes int               // size of batch.Entries
	nextAt     time.Duration     // when the next batch is due
	lastAt     time.Duration     // when the last batch was emitted
	runs       tokenbucket.State // see promptRuns
	running    bool              // a batch was emitted and Engine.Audited has not been called yet

	term  uint64 // highest term in which this member's raft has sent a message
	leads uint64 // highest term in which this member was the leader
	// applied is the index as of which batch.Voters is the configuration.
	applied uint64
	// claimed is the last of its own entries that this member has given the auditor to sign.
	claimed leaderIndex

	summary     []byte        // the auditor's section of the row
	publishedAt time.Duration // when the row last went to all peers
}

// auditPeer is the audit state of a peer's current incarnation.
type auditPeer struct {
	// heardAt is when the peer's last row arrived. Raft's messages do not count, because rafthttp may still
	// carry them while the connection for rows and statements is broken.
	heardAt   time.Duration
	summary   []byte
	leads     uint64        // last term in which the peer was recorded as the leader
	endorsed  electionRound // of the peer's last endorsement
	queued    int           // bytes of the peer's packets in the next batch
	reachable bool          // as the last batch has described the peer

	// firstCommit is the commit index of the first append that has arrived in the peer's latest term. The
	// configuration that has elected the peer is not newer.
	firstCommit leaderIndex
}

type electionRound struct {
	term  uint64
	round uint64
}

// promptRuns limits the auditor's runs that input from peers triggers. The burst covers an exchange of statements,
// whose steps would otherwise each wait for a timer.
var promptRuns = tokenbucket.Limit{Interval: 10 * time.Millisecond, Burst: 8}

const (
	// idleAuditAfter is the time after which the auditor runs along with any timer of the engine. The
	// auditor asks for a step every second, which thus needs no wake-up of its own.
	idleAuditAfter = 750 * time.Millisecond
	// promptBytes is the size of the queued entries or observations from which they do not wait for
	// audit.RangeInterval. It keeps the auditor's steps short, so that a vote does not wait behind one.
	promptBytes = 1 << 20
	// summaryEvery is the interval at which this member's row is sent to all peers just to
	// distribute the audit summary. The arbiter, if enabled, sends the row more often.
	summaryEvery = 200 * time.Millisecond
	// maxFactBytes limits the size of the observations that are queued for the auditor, and separately
	// that of the entries. maxPacketBytes limits the queued audit packets of one peer.
	// Each item counts as its data plus
	// auditOverhead. Items beyond the limit are dropped, which may cause a member to be suspected.
	maxFactBytes   = 256 << 20
	maxPacketBytes = 8 * audit.MaxMessage
	auditOverhead  = 256
)

func (a *Audit) resetPeer(id fabric.MemberID) { a.byPeer.remove(id) }

func (a *Audit) configured(m *election.Members) {
	if a.cfg.Audit {
		a.batch.Voters = [2][]fabric.MemberID{slices.Clone(m.Voters), slices.Clone(m.Outgoing)}
		a.applied = m.Applied
	}
}

// note queues an observed action of a member, such as a vote, for the auditor.
func (a *Audit) note(f audit.Fact) {
	if !a.cfg.Audit || a.factBytes >= maxFactBytes {
		return
	}

	a.batch.Facts = append(a.batch.Facts, f)
	a.factBytes += auditOverhead + len(f.Data)

	if f.Kind == audit.Log || f.Kind == audit.Frames {
		a.runLater()
	} else {
		a.nextAt = min(a.nextAt, a.now+audit.SignInterval)
	}
}

// noteMessage records the leadership claim or vote that m implies. leads points to the last term in
// which the sender was recorded as the leader.
func (a *Audit) noteMessage(from fabric.MemberID, m *raftpb.Message, leads *uint64) {
	term := m.GetTerm()
	switch {
	case isFromLeader(m):
		if term > *leads && term >= max(a.term, a.startTerm) {
			*leads = term
			a.note(audit.Fact{Kind: audit.Leads, Member: from, Term: term})
		}
	case m.GetType() == raftpb.MsgVote:
		// A candidate has voted for itself.
		a.note(audit.Fact{Kind: audit.Vote, Member: from, Term: term, Choice: from})
	case m.GetType() == raftpb.MsgVoteResp && !m.GetReject():
		a.note(audit.Fact{Kind: audit.Vote, Member: from, Term: term, Choice: addressee(m)})
	}
}

func (a *Audit) noteEndorsement(by, nominee fabric.MemberID, in electionRound) {
	a.note(audit.Fact{Kind: audit.Endorsement, Member: by, Term: in.term, Number: in.round, Choice: nominee})
}

func (a *Audit) received(p *peer, m *raftpb.Message) {
	if !a.cfg.Audit {
		return
	}

	s := a.byPeer.of(p.id)
	a.noteMessage(p.id, m, &s.leads)
	if m.GetType() == raftpb.MsgApp && m.GetTerm() > s.firstCommit.term {
		s.firstCommit = leaderIndex{leader: p.id, term: m.GetTerm(), index: m.GetCommit()}
	}
}

// limitFirstCommits keeps a leader from evading judgment with a commit index that no member will reach. Its
// election has preceded every entry of its term.
func (a *Audit) limitFirstCommits(stored *raftpb.Entry) {
	for _, s := range a.byPeer.states {
		if s.firstCommit.term == stored.GetTerm() {
			s.firstCommit.index = min(s.firstCommit.index, stored.GetIndex()-1)
		}
	}
}

// lagsElectionOf reports whether a peer may have been elected by voters that this member does not know yet,
// because its raft has not answered in that term, or because it has not applied enough.
func (a *Audit) lagsElectionOf(s *auditPeer) bool {
	return a.term < s.leads || a.applied < s.firstCommit.index
}

func (a *Audit) sent(msgs []*raftpb.Message) {
	if !a.cfg.Audit {
		return
	}

	for _, m := range msgs {
		a.noteMessage(a.cfg.Self, m, &a.leads)
		if wire.ShowsTerm(m) {
			a.term = max(a.term, m.GetTerm())
		}

		// A leader sends its entries before it stores them. It signs them at once, or a hung disk would make
		// it look Byzantine.
		if m.GetType() == raftpb.MsgApp {
			a.claimEntries(m.Entries, false)
		}
	}
}

// claimEntries has the auditor sign those of entries that this member has created as the leader, and has
// not signed yet. If stored is false, it leaves entries after a gap until they are stored, because the
// auditor signs only in the order of the log.
func (a *Audit) claimEntries(entries []*raftpb.Entry, stored bool) {
	if a.leads != a.term {
		return
	}

	for _, entry := range entries {
		index := entry.GetIndex()
		isFirst := a.claimed.term != a.leads
		isNext := index == a.claimed.index+1 || (stored && index > a.claimed.index)
		if entry.GetTerm() != a.leads || (!isFirst && !isNext) {
			continue
		}

		a.claimed = leaderIndex{leader: a.cfg.Self, term: a.leads, index: index}
		a.note(audit.Fact{
			Kind:   audit.Log,
			Member: a.cfg.Self,
			Term:   entry.GetTerm(),
			Number: index,
			Type:   uint8(entry.GetType()),
			Data:   entry.GetData(),
		})
	}
}

// Load records the entries that raft's log holds at the start, and its commit index. It must be called
// before raft is started. Only the last audit.MaxWindow entries matter.
func (a *Audit) Load(entries []*raftpb.Entry, commit uint64) {
	a.stored(entries, termClaim{})
	a.Committed(commit)
}

// Committed records the commit index of a Ready, after its entries were passed to Stored. It
// ignores the index 0, which a Ready has if its hard state is unchanged.
func (a *Audit) Committed(index uint64) {
	a.batch.Commit = max(a.batch.Commit, index)
}

// stored records entries that were added to the log while this member followed leader.
func (a *Audit) stored(entries []*raftpb.Entry, leader termClaim) {
	if !a.cfg.Audit || len(entries) == 0 {
		return
	}
	if len(a.peers.all) > 0 {
		a.claimEntries(entries, true)
	}

	for _, entry := range entries {
		a.limitFirstCommits(entry)
		if a.entryBytes >= maxFactBytes {
			a.replaceLog()
		}

		// After a change of leader within a term, it is unknown which of the two has sent the entry.
		fromAuthor := entry.GetTerm() == leader.term && !leader.replaced
		a.batch.Entries = append(a.batch.Entries, audit.Entry{Entry: entry, Sender: leader.leader, FromAuthor: fromAuthor})
		a.entryBytes += auditOverhead + len(entry.GetData())
	}
	a.runLater()
}

// replaceLog makes the auditor forget the entries that it knows, and drops those that wait for it.
func (a *Audit) replaceLog() {
	a.batch.LogReplaced = true
	a.batch.Entries = nil
	a.entryBytes = 0
}

// electionEvents records this member's own endorsements.
func (a *Audit) electionEvents(events []election.Event) {
	for i := range events {
		if event := &events[i]; event.Kind == election.EventEndorsed {
			a.noteEndorsement(a.cfg.Self, event.Member, electionRound{term: event.Term, round: uint64(event.Attempt)})
		}
	}
}

func (a *Audit) sentFrame(generation, seq uint64, body []byte) {
	a.note(audit.Fact{Kind: audit.Frames, Member: a.cfg.Self, Term: generation, Number: seq, Data: body})
}

// delivered records the ordered frames of peers. hashes is parallel to events.
func (a *Audit) delivered(events []endpoint.Event, hashes []audit.Hash) {
	for i := range events {
		// A frame that a third member has forwarded proves nothing about its sender.
		event := &events[i]
		if event.View != nil || event.Relayed {
			continue
		}

		if p := a.peers.get(event.From.Member); p != nil && event.From.Incarnation == p.incarnation {
			a.note(audit.Fact{
				Kind:      audit.Frames,
				Member:    p.id,
				Term:      uint64(event.From.Generation),
				Number:    event.Seq,
				FrameHash: hashes[i],
			})
		}
	}
}

// row records the summary of statements and the endorsement in a peer's row. The arbiter must have
// processed the row already.
func (a *Audit) row(p *peer, row *fabric.Row) {
	if !a.cfg.Audit || !p.features.Audit {
		return
	}
	if row.Incarnation != p.incarnation || !p.reader.IsNewest(row) {
		return
	}

	s := a.byPeer.of(p.id)
	s.heardAt = a.now
	if section, ok := fabric.FindSection(row.Sections, sectionid.Audit); ok {
		a.noteSummary(s, section.Value)
	}

	// In strict mode, the peer's entries are refused until the auditor has fetched its key.
	if !s.reachable && p.canSend() {
		a.runSoon()
	}

	if a.arbiter == nil {
		return
	}
	term, round, nominee := a.arbiter.Endorsement(p.id)
	in := electionRound{term: term, round: uint64(round)}
	if nominee == 0 || in == s.endorsed {
		return
	}
	s.endorsed = in

	// Skip endorsements of a past term, which a peer keeps publishing indefinitely.
	if a.term != 0 && term >= a.term {
		a.noteEndorsement(p.id, nominee, in)
	}
}

// noteSummary records a peer's summary. Only the first one is urgent, because it announces the peer's key.
// Statements arrive unasked, and the auditor runs often while it waits for one.
func (a *Audit) noteSummary(s *auditPeer, summary []byte) {
	if bytes.Equal(summary, s.summary) {
		return
	}

	if len(s.summary) == 0 {
		a.runSoon()
	}
	s.summary = bytes.Clone(summary)
}

// Frame queues a copy of the body of a frame for which wire.IsAuditFrame is true. direct is false
// if the frame came through a relay.
func (a *Audit) Frame(now endpoint.Instant, from fabric.MemberID, body []byte, direct bool) {
	a.begin(now)
	if !a.cfg.Audit || a.peers.get(from) == nil {
		return
	}

	// The limit is per peer, so that a flood from one cannot displace the packets of the others.
	s := a.byPeer.of(from)
	if len(body) > audit.MaxMessage || s.queued >= maxPacketBytes {
		return
	}

	s.queued += auditOverhead + len(body)
	a.batch.Packets = append(a.batch.Packets, audit.Packet{Peer: from, Direct: direct, Body: bytes.Clone(body)})
	a.runSoon()
}

func (a *Audit) runSoon() {
	// Runs for other reasons take tokens without waiting for them, and must not add to this wait.
	earliest := min(promptRuns.Next(a.runs), a.lastAt+promptRuns.Interval)
	a.nextAt = min(a.nextAt, max(a.now, earliest))
}

// runLater schedules a batch for the input that every write causes.
func (a *Audit) runLater() {
	delay := audit.RangeInterval
	if max(a.factBytes, a.entryBytes) >= promptBytes {
		delay = audit.SignInterval
	}
	a.nextAt = min(a.nextAt, a.now+delay)
}

func (a *Audit) deadline() time.Duration {
	if !a.cfg.Audit || a.running {
		return never
	}
	return a.nextAt
}

// advance emits the next batch if it is due.
func (a *Audit) advance() {
	isDue := a.now >= min(a.nextAt, a.lastAt+idleAuditAfter)
	if !a.cfg.Audit || a.running || !isDue {
		return
	}

	in := a.batch
	in.Now = a.now
	in.Term = a.term
	in.Peers = make([]audit.Peer, len(a.peers.all))
	for i, p := range a.peers.all {
		s := a.byPeer.of(p.id)
		s.reachable = p.canSend()
		in.Peers[i] = audit.Peer{
			ID:           p.id,
			Incarnation:  p.incarnation,
			Signs:        p.features.Audit,
			Reachable:    s.reachable,
			Ahead:        a.lagsElectionOf(s),
			LastReceived: s.heardAt,
			Summary:      s.summary,

			MayFollowPlain: a.cfg.Fallback,
		}
		s.queued = 0
	}
	a.out.Audit = &in

	// The auditor may run concurrently, so the slices cannot be reused. The next batch is probably as large.
	a.batch.Facts = make([]audit.Fact, 0, len(in.Facts))
	a.batch.Packets = nil
	a.factBytes = 0
	a.batch.Entries = make([]audit.Entry, 0, len(in.Entries))
	a.batch.LogReplaced = false
	a.entryBytes = 0

	a.running = true
	a.lastAt = a.now
	a.runs = promptRuns.Take(a.runs, a.now)
	a.nextAt = never
}

// finishBatch publishes and sends the auditor's results.
func (a *Audit) finishBatch(out *audit.Output) {
	a.running = false
	a.nextAt = min(a.nextAt, out.Next) // Input may have arrived meanwhile.

	a.summary = out.Summary
	if len(out.Findings) > 0 || a.now-a.publishedAt >= summaryEvery {
		a.outbox.broadcast = true
	}

	for _, packet := range out.Packets {
		// Like snapshots, audit packets avoid datagram fabrics, because the network may limit their
		// rate and raft needs that capacity.
		port := a.router.BulkPort(a.now, packet.Peer, len(packet.Body)+fabric.MaxPrefix)
		if port == reach.None {
			continue
		}

		frame := wire.AuditFrame(packet.Peer, packet.Body)
		frame.Ticket = wire.AuditTickets.Ticket(0) // Settled ignores it, because peers ask for what they miss.
		frame.Stream = a.number(frame.Class)
		a.outbox.queue(Action{Audit: &frame, Port: port})
	}
}

// appendSection appends the summary to a row unless the row would exceed limit.
func (a *Audit) appendSection(dst []byte, limit int) []byte {
	if !a.cfg.Audit || len(dst)+fabric.SectionHeaderLen+len(a.summary) > limit {
		return dst
	}
	return fabric.AppendSection(dst, fabric.Section{ID: sectionid.Audit, Version: 1, Value: a.summary})
}

func (a *Audit) published() {
	a.publishedAt = a.now
}
