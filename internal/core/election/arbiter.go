package election

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/suspect"
)

// Roles of the local raft node, as inferred from the messages it sends.
const (
	roleFollower = iota
	roleCampaigner
	roleLeader
)

// Arbiter is one member's state machine for agreeing with its peers on a single candidate when the
// leader fails. It is not safe for concurrent use. The package comment lists the caller's duties.
type Arbiter struct {
	base          Config        // the configuration passed to New
	cfg           Config        // base, with its timeouts scaled to the measured round-trip time
	scale         int           // number of times the timeouts have been doubled for a slow network
	scaleNeededAt time.Duration // when the measured round-trip times last required the current scale
	scaledAt      time.Duration // when the scale was last computed
	wantedMode    Mode
	members       Members
	peers         []*peer           // all other members, sorted by ID
	voterIDs      []fabric.MemberID // IDs of the voting peers; the slice is replaced, never modified
	now           time.Duration
	deadline      time.Duration
	output        Output

	// State of the local raft node.
	role         int
	term         uint64
	position     position
	progress     uint64
	own          ownProgress
	apply        applyState
	preVoteTerm  uint64 // term of raft's last pre-vote
	lastCampaign claim  // last candidate and term for which raft received or sent a vote request

	// The leader or candidate of the highest known term (the "claim"), and whether this member
	// suspects that it has failed.
	claim           claim
	claimSince      time.Duration
	leaderLastHeard time.Duration   // when the leader was last heard before it was suspected
	suspects        bool            // this member suspects that the claimed leader or candidate has failed
	lastLeaderTerm  uint64          // highest term with a known leader
	transfer        fabric.MemberID // transfer is the member to which this leader is transferring leadership, or 0.
	transferAt      time.Duration
	successor       fabric.MemberID // successor is the target of the last leadership transfer that was observed.
	// until then, a campaign by successor is expected and is not treated as disruptive
	successorUntil time.Duration

	// State of the current election.
	startedAt time.Duration
	// after it stalls or withdraws its support, this member supports no candidate until this
	// time
	abstainUntil      time.Duration
	backoffUntil      time.Duration // no new election starts until then, after one was abandoned
	failedCampaigns   int           // campaigns seen since the last leader
	electionStart     time.Duration // when this member began to withhold the failed leader's messages from raft
	electing          bool          // electionStart is valid
	fenced            bool
	fencedAt          time.Duration
	abstainReason     string      // the reason passed to Abstain, or empty
	withheld          bool        // this member must not support further candidates; see Withhold
	endorsement       endorsement // this member's latest published choice of the next candidate
	endorsedAt        time.Duration
	endorsing         bool            // this member's support for its chosen candidate has not expired or been withdrawn
	pledgedTo         fabric.MemberID // the candidate for which the local raft may have voted, or 0; see pledge
	pledgedUntil      time.Duration
	preCandidate      preCandidate // the recent sender of a pre-vote that has the most up-to-date log
	preCandidateUntil time.Duration
	ignoreGrants      bool              // discard grants for the local raft's last pre-vote
	excluded          []fabric.MemberID // candidates that were chosen in this election but failed to win
	// nominated identifies the last election attempt in which a majority chose this member and the
	// local raft was told to campaign.
	nominated       endorsement
	abstainReported string // reason in the last EventAbstained

	held      []heldMessage
	heldBytes int

	lastSection section // the election state that this member last published to its peers
	publishedAt time.Duration
	// activeUntil is the time until which this member publishes its state to its peers at the short
	// interval Config.Beat instead of Config.IdleBeat.
	activeUntil time.Duration
	// lastWork is when the local raft, as leader, last sent an entry or a snapshot or confirmed a
	// read with a majority.
	lastWork time.Duration
}

// startTimeouts is how long a member waits after it starts before it supports any candidate, in
// units of AttemptTimeout. It may have supported one before the restart. The longest election
// attempt lasts four timeouts, and another member may have begun it one timeout later.
const startTimeouts = 1<<maxTimeoutDoublings + 1

// New returns an arbiter whose clock starts at now, in mode Off and without members. The arbiter
// supports no candidate for five times Config.AttemptTimeout. By then any support that this member
// declared before a restart has expired, so it never supports two candidates in one election
// attempt (invariant E4).
func New(cfg Config, now time.Duration) (*Arbiter, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	return &Arbiter{base: cfg, cfg: cfg, now: now, startedAt: now, claimSince: now, publishedAt: now, deadline: now + cfg.Beat}, nil
}

// ErrTooMany is returned by SetMembers if the configuration has more than MaxMembers members.
var ErrTooMany = errors.New("election: too many members")

// mode returns the effective mode, which is Off while there are no voters or a voter runs stock
// etcd.
func (a *Arbiter) mode() Mode {
	if a.members.Stock || len(a.members.Voters) == 0 {
		return Off
	}
	return a.wantedMode
}

// SetMode sets the mode. Any mode other than On immediately releases all held messages.
func (a *Arbiter) SetMode(now time.Duration, m Mode) {
	a.setNow(now)
	a.wantedMode = m
	a.modeChanged()
}

// SetMembers sets the current configuration. If it has too many members, SetMembers returns
// ErrTooMany and disables the arbiter as if Members.Stock were set.
func (a *Arbiter) SetMembers(now time.Duration, m Members) (err error) {
	a.setNow(now)
	m.Voters, m.Outgoing, m.Learners = slices.Clone(m.Voters), slices.Clone(m.Outgoing), slices.Clone(m.Learners)
	ids := slices.Concat(m.Voters, m.Outgoing, m.Learners)
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if len(ids) > MaxMembers {
		err = fmt.Errorf("%w: %d exceeds the limit of %d; falling back to raft's own elections", ErrTooMany, len(ids), MaxMembers)
		m.Stock = true
	}
	a.members = m
	old := a.peers
	a.peers = nil
	for _, id := range ids {
		if id == a.cfg.Self {
			continue
		}
		i := slices.IndexFunc(old, func(p *peer) bool { return p.id == id })
		if i >= 0 {
			a.peers = append(a.peers, old[i])
		} else {
			a.peers = append(a.peers, &peer{Monitor: suspect.Monitor{SuspectAfter: a.cfg.SuspectAfter}, id: id, progressAt: now})
		}
	}
	a.voterIDs = nil
	for _, p := range a.peers {
		if a.isVoter(p.id) && !m.Stock {
			a.voterIDs = append(a.voterIDs, p.id)
		}
	}
	a.modeChanged()
	return err
}

// modeChanged resets the state that depends on the mode.
func (a *Arbiter) modeChanged() {
	if a.mode() == Off {
		a.suspects, a.fenced, a.endorsing, a.electing, a.pledgedTo = false, false, false, false, 0
		a.excluded = nil
	}
	if a.mode() != On {
		a.releaseAll()
	}
	a.step()
}

func (a *Arbiter) peer(id fabric.MemberID) *peer {
	for _, p := range a.peers {
		if p.id == id {
			return p
		}
	}
	return nil
}

// setNow advances the clock at the start of every input, and detects local stalls. A stalled member
// could not receive anything, so it does not count that time against its peers. Peers' state
// updates that queued up during the stall look new although the support that they declare for a
// candidate is old. Therefore a stall of half of AttemptTimeout already makes this member withdraw
// its own support and stay out of elections for a while.
func (a *Arbiter) setNow(now time.Duration) {
	now = max(now, a.now)
	late := now - a.deadline
	if late > a.cfg.AttemptTimeout/2 {
		a.abstainUntil = max(a.abstainUntil, now+a.cfg.AttemptTimeout)
		a.withdrawEndorsement()
		if a.fenced {
			a.fencedAt = now
		}
	}
	if late > a.cfg.SuspectAfter/2 {
		for _, p := range a.peers {
			p.Last = now
			// Discount only the lost time. Resetting the timer would keep a busy machine from ever
			// detecting a stalled leader.
			if !a.suspects {
				p.progressAt = min(p.progressAt+late, now)
			}
			p.disruption.campaigns = [len(p.disruption.campaigns)]time.Duration{}
			p.disruption.returnedAt = max(now, 1)
		}
		a.claimSince = now
		if a.mode() != Off {
			a.event(Event{Kind: EventLate, Took: late})
		}
	}
	if late > min(a.cfg.SuspectAfter, a.cfg.AttemptTimeout)/2 {
		a.deadline = now
	}
	a.now = now
}

func (a *Arbiter) event(e Event) {
	e.At = a.now
	if len(a.output.Events) == maxEvents {
		a.output.Events = append(a.output.Events[:0], a.output.Events[1:]...)
	}
	a.output.Events = append(a.output.Events, e)
}

// Take returns and clears the output that has accumulated since the last call.
func (a *Arbiter) Take() Output {
	out := a.output
	a.output = Output{}
	return out
}

// Deadline returns the time by which the caller must call Advance.
func (a *Arbiter) Deadline() time.Duration { return a.deadline }

// Advance moves the arbiter's clock to now and runs the timers that have expired.
func (a *Arbiter) Advance(now time.Duration) {
	a.setNow(now)
	a.step()
}

// Heard records that a peer is alive, for traffic that is neither a state update (see Row) nor a
// raft message.
func (a *Arbiter) Heard(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	if p := a.peer(id); p != nil {
		a.noteAlive(p)
	}
	a.stepIfDue()
}

// Pending records that a message from the peer is waiting for the local raft. Later messages queue
// up behind that one, so the peer must not be treated as silent.
func (a *Arbiter) Pending(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	p := a.peer(id)
	if p == nil {
		return
	}
	if !p.Down {
		p.Last, p.progressAt = now, now
	}
	// Treat the peer's next messages as delayed, which exempts them from the limit on its campaign
	// rate. Do this at most once per Backoff, because the peer may be causing the wait
	// deliberately.
	if a.now >= p.disruption.returnedAt+a.cfg.Backoff {
		a.noteReturn(p)
	}
}

// Receiving records that bytes are arriving from a peer although no complete state update or raft
// message has. The peer then counts as alive, but for at most MaxSuspectAfter after its last update
// or message, because the network may still be delivering data from a member that has crashed.
func (a *Arbiter) Receiving(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	if p := a.peer(id); p != nil && p.Heard && !p.Down && !p.Silent && now-p.lastMessageAt < a.cfg.MaxSuspectAfter {
		p.Last = now
	}
}

// AttemptTimeout returns Config.AttemptTimeout as scaled to the network.
func (a *Arbiter) AttemptTimeout() time.Duration { return a.cfg.AttemptTimeout }

// Down records that the transport has lost its link to a peer. The peer is suspected immediately.
// The suspicion ends with Up, or with a heartbeat that arrives at least AttemptTimeout later and so
// cannot have been in flight when the link was lost.
func (a *Arbiter) Down(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	if p := a.peer(id); p != nil && !p.Down {
		p.Down, p.DownAt = true, now
		// Forget the state that the peer published, because the peer may come back as a restarted
		// process.
		p.seen = false
	}
	a.step()
}

// Restarted makes the arbiter accept the next state that the peer publishes even if its incarnation
// is lower than the recorded one. The caller uses it when the recorded incarnation has turned out
// to be wrong.
func (a *Arbiter) Restarted(id fabric.MemberID) {
	if p := a.peer(id); p != nil {
		p.incarnation, p.version, p.seen = 0, 0, false
	}
}

// Up records that the transport can reach a peer again.
func (a *Arbiter) Up(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	if p := a.peer(id); p != nil {
		p.Down = false
		a.noteAlive(p)
	}
	a.step()
}

// noteAlive records that a state update, a raft message or other traffic has arrived from a peer.
func (a *Arbiter) noteAlive(p *peer) {
	if p.Down && a.now < p.DownAt+a.cfg.AttemptTimeout {
		return
	}
	wasSuspected := p.suspected()
	p.lastMessageAt = a.now
	if !p.Heard || a.now-p.Last >= a.cfg.Backoff/2 {
		a.noteReturn(p)
	}
	if silence := a.now - p.Last; p.Alive(a.now, p.beat(&a.cfg), a.cfg.limits()) && a.mode() != Off && silence >= a.patience() {
		a.event(Event{Kind: EventFalseSuspicion, Member: p.id, Took: silence})
	}
	if wasSuspected {
		p.rtt.timedAt = 0
	}
	if wasSuspected || a.lastSection.is(flagUnanswered) {
		a.deadline = a.now // Make the deadline due, so that the next call to stepIfDue runs the state machine.
	}
}

// ErrRow is returned by Row when a peer publishes election state that no correct member could have.
// That state is ignored.
var ErrRow = errors.New("election: peer published invalid election state")

// Row processes the state that a peer has published (its row). It ignores rows from members outside
// the configuration. A row without election data only shows that the peer is alive.
func (a *Arbiter) Row(now time.Duration, row *fabric.Row) error {
	a.setNow(now)
	p := a.peer(row.Owner)
	if p == nil {
		return nil
	}
	if row.Incarnation < p.incarnation || row.Incarnation == p.incarnation && row.Version <= p.version {
		return nil
	}
	raw, ok := fabric.FindSection(row.Sections, fabric.SectionElection)
	if !ok {
		a.noteAlive(p)
		if row.Incarnation != p.incarnation {
			a.noteRestart(p)
		}
		p.incarnation, p.version, p.seen = row.Incarnation, row.Version, false
		a.step()
		return nil
	}
	s := &p.next
	err := s.parse(&raw)
	if err == nil && p.seen && row.Incarnation == p.incarnation {
		err = s.checkAfter(&p.row)
	}
	if err != nil {
		return fmt.Errorf("%w: version %d from member %s: %w", ErrRow, row.Version, row.Owner, err)
	}
	a.noteAlive(p)
	idle := p.seen && row.Incarnation == p.incarnation && !s.needsPublishing(&p.row) && !s.is(flagUnanswered) && !a.inElection() && len(a.held) == 0
	a.applyRow(p, row)
	if idle { // Only acknowledgements have changed, which happens many times per millisecond under load.
		a.stepIfDue()
	} else {
		a.step()
	}
	return nil
}

// applyRow installs p.next as the peer's current published state and reacts to its changes.
func (a *Arbiter) applyRow(p *peer, row *fabric.Row) {
	s := &p.next
	if row.Incarnation != p.incarnation {
		a.noteRestart(p)
		if a.failedCampaigns < maxFailedCampaigns {
			// End the backoff, because an election that failed without this peer may succeed with
			// it.
			a.backoffUntil = 0
		}
		if a.endorsing && a.endorsement.nominee == p.id && p.seen {
			// The chosen candidate has restarted and will stay out of elections for longer than
			// this election attempt lasts, so stop supporting it.
			a.endorsing = false
			a.excludeNominee(p.id, a.endorsement.attempt, "restarted")
		}
	}
	if row.Incarnation != p.incarnation || !p.seen || s.progress != p.row.progress {
		p.progressAt = a.now
	}
	if s.endorsement.attempt != 0 && s.endorsement != p.endorsements[0] {
		copy(p.endorsements[1:], p.endorsements[:])
		p.endorsements[0], p.endorsementAt = s.endorsement, a.now
	}
	a.noteUnanswered(p, s)
	p.incarnation, p.version, p.seen = row.Incarnation, row.Version, true
	p.row, p.next, s = p.next, p.row, &p.row
	p.SetBeat(p.beat(&a.cfg), a.cfg.limits())
	a.followScale(p)
	if s.claim.member == p.id && s.claim.kind == claimCampaign {
		a.noteCampaign(p, s.claim.term)
	}
	if s.claim == a.claim && s.claim.kind == claimLead && s.claim.member == p.id && s.transfer != 0 {
		a.successor, a.successorUntil = s.transfer, a.now+a.cfg.Backoff
	}
	if s.claim.above(a.claim) && s.is(flagObserves|flagActs) && a.isVoter(p.id) && a.mode() != Off && a.trustsClaim(p.id, s.claim) {
		a.adoptClaim(s.claim)
	}
}

// trustsClaim reports whether the arbiter believes a peer's announcement of the leader or candidate
// of a term (a claim). It does, with three exceptions:
//
//   - While a majority hears the leader, a claim is accepted only if it comes from the leader or
//     names the target of a leadership transfer. Any other campaign must first reach a raft node,
//     whose member then reports the new term.
//   - A member that does not know its own raft's term accepts no claim, because it cannot tell
//     whether the term is plausible.
//   - Terms far above the local raft's are refused, as are campaigns of members that campaign too
//     often.
func (a *Arbiter) trustsClaim(from fabric.MemberID, c claim) bool {
	switch {
	case a.term == 0:
		return false
	case c.kind == claimCampaign && from == c.member && a.isUnsolicited(from, c.term):
		return false
	case c.term > a.term+MaxTermLift:
		a.event(Event{Kind: EventRefusedTerm, Member: from, Term: c.term})
		return false
	}
	return a.claim.kind != claimLead || from == a.claim.member || c.member == a.transferee() || !a.leaderHealthy()
}

// isVoter reports whether id is a voter, including an outgoing voter of a joint configuration.
func (a *Arbiter) isVoter(id fabric.MemberID) bool {
	return slices.Contains(a.members.Voters, id) || slices.Contains(a.members.Outgoing, id)
}

// majority reports whether f holds for a majority of the voters. In a joint configuration it must
// hold for a majority of both the incoming and the outgoing voters.
func (a *Arbiter) majority(f func(fabric.MemberID) bool) bool { return a.members.Majority(f) }

// Position tells the arbiter what raft's storage contains: the current term (0 if unknown) and the
// term and index of the last entry. Call it at startup if possible. The log may be longer while
// raft leads or has unanswered appends.
func (a *Arbiter) Position(now time.Duration, term, lastTerm, lastIndex uint64) {
	a.setNow(now)
	if a.role != roleLeader {
		a.position.set(entry{lastTerm, lastIndex})
	}
	a.raiseTerm(term)
	a.step()
}

// AppendSection appends this member's election state to dst, encoded with a header as one section
// of the state that it publishes to its peers (its row).
func (a *Arbiter) AppendSection(dst []byte) []byte {
	// Do not update lastSection. This copy of the state may go to a single peer, and the others
	// must still be sent the change.
	s := a.section()
	return s.append(dst)
}

// updateSection updates lastSection and reports whether peers need to see the change immediately.
func (a *Arbiter) updateSection() (news bool) {
	old := a.lastSection
	a.lastSection = a.section()
	return a.lastSection.needsPublishing(&old)
}

func (a *Arbiter) section() (s section) {
	s = section{
		claim: a.claim, endorsement: a.endorsement, progress: a.progress, transfer: a.transfer,
		lower: a.position.lower, upper: a.position.highest(), attemptTimeout: a.cfg.AttemptTimeout, ids: a.voterIDs,
	}
	set := func(on bool, flag uint32) {
		if on {
			s.flags |= flag
		}
	}
	set(a.suspects, flagSuspects)
	set(a.fenced, flagFenced)
	set(a.whyAbstaining() == "", flagCanEndorse)
	set(a.isPledged(), flagPledged)
	set(a.mode() == Observe, flagObserves)
	set(a.mode() == On, flagActs)
	set(a.idle(), flagIdle)
	set(a.unanswered(), flagUnanswered)
	set(a.apply.stalled, flagApplyStalled)
	for i, id := range a.voterIDs {
		if a.hears(id) {
			s.heard |= 1 << i
		}
	}
	return s
}

// messageSize returns the size of a message as counted against MaxHeldBytes.
func messageSize(m *raftpb.Message) (n int) {
	for _, e := range m.GetEntries() {
		n += len(e.GetData())
	}
	return n + len(m.GetSnapshot().GetData()) + len(m.GetContext())
}
