package election

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/suspect"
)

// Roles of this member's raft, as its messages show.
const (
	roleFollower = iota
	roleCampaigner
	roleLeader
)

// Arbiter is one member's state machine. It is not safe for concurrent use. The package comment
// says what its caller has to do.
type Arbiter struct {
	base          Config        // as configured
	cfg           Config        // in force: base with the timeouts scaled to the network
	scale         int           // how often the timeouts are doubled
	scaleNeededAt time.Duration // when the network last needed that scale
	scaledAt      time.Duration // when the scale was last computed
	wantedMode    Mode
	members       Members
	peers         []*peer           // by id; all members but this one
	voterIDs      []fabric.MemberID // of the peers that vote; replaced, never modified
	now           time.Duration
	deadline      time.Duration
	output        Output

	// This member's raft.
	role         int
	term         uint64
	position     position
	progress     uint64
	own          ownProgress
	preVoteTerm  uint64 // of its last pre-vote
	lastCampaign claim  // that raft was given or started

	// The claim on the highest term.
	claim           claim
	claimSince      time.Duration
	leaderLastHeard time.Duration   // last sign of life of the leader before the claim was suspected
	suspects        bool            // this member suspects the claim
	lastLeaderTerm  uint64          // highest term with a known leader
	transfer        fabric.MemberID // to whom this member, as leader, transfers leadership; 0: nobody
	transferAt      time.Duration
	successor       fabric.MemberID // to whom a leader was last seen to transfer leadership
	successorUntil  time.Duration   // until then it may campaign for that reason

	// The election.
	startedAt         time.Duration
	abstainUntil      time.Duration // after the loop stood still
	backoffUntil      time.Duration // after an election that was given up
	failedCampaigns   int           // seen since there was a leader
	electionStart     time.Duration // when the first seal since the last leader was set
	electing          bool          // electionStart is valid
	fenced            bool
	fencedAt          time.Duration
	abstainReason     string      // why this member endorses nobody, as its owner says; "" if it may
	withheld          bool        // see Withhold
	endorsement       endorsement // the last one of this member
	endorsedAt        time.Duration
	endorsing         bool            // endorsement still binds this member
	pledgedTo         fabric.MemberID // see pledge
	pledgedUntil      time.Duration
	preCandidate      preCandidate // the best recent one
	preCandidateUntil time.Duration
	ignoreGrants      bool              // grants for the own raft's last pre-vote do not count
	excluded          []fabric.MemberID // nominees that failed in this election
	nominated         endorsement       // the last endorsement for which this member's raft was told to campaign
	abstainReported   string            // reason that was last reported

	held      []heldMessage
	heldBytes int

	lastSection section // as last published
	publishedAt time.Duration
	// activeUntil: until then the row is published with the short beat.
	activeUntil time.Duration
	// lastWork is when this member's raft last did something as leader: an entry, a snapshot, or a
	// read that it confirmed with a majority.
	lastWork time.Duration
}

// startTimeouts is for how many attempt timeouts a member endorses nobody after its start. The
// longest attempt takes four, and may have begun one later elsewhere.
const startTimeouts = 1<<maxTimeoutDoublings + 1

// New returns an arbiter that begins at time now, with mode Off and no members. It endorses nobody
// for five attempt timeouts: by then everything that an earlier process of this member endorsed is
// over (E4).
func New(cfg Config, now time.Duration) (*Arbiter, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	return &Arbiter{base: cfg, cfg: cfg, now: now, startedAt: now, claimSince: now, publishedAt: now, deadline: now + cfg.Beat}, nil
}

// ErrTooMany: there are more members than a row has room for. The arbiter is off.
var ErrTooMany = errors.New("election: too many members")

// mode is the mode in force.
func (a *Arbiter) mode() Mode {
	if a.members.Stock || len(a.members.Voters) == 0 {
		return Off
	}
	return a.wantedMode
}

// SetMode sets the mode. Off releases everything that is held at once.
func (a *Arbiter) SetMode(now time.Duration, m Mode) {
	a.setNow(now)
	a.wantedMode = m
	a.modeChanged()
}

// SetMembers sets the configuration in force. With ErrTooMany it is set as if Stock were.
func (a *Arbiter) SetMembers(now time.Duration, m Members) (err error) {
	a.setNow(now)
	m.Voters, m.Outgoing, m.Learners = slices.Clone(m.Voters), slices.Clone(m.Outgoing), slices.Clone(m.Learners)
	ids := slices.Concat(m.Voters, m.Outgoing, m.Learners)
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if len(ids) > MaxMembers {
		err = fmt.Errorf("%w: %d, at most %d; raft elects without the arbiter", ErrTooMany, len(ids), MaxMembers)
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

// modeChanged resets what depends on the mode.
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

// setNow starts an input. If the loop stood still, this member had no chance to hear anybody, so
// nobody is suspected for that time. Rows that waited meanwhile look new although the endorsements
// in them are old. So after half an attempt timeout already this member's own endorsement ends, and
// it gives no other one for a while.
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
			if !a.suspects { // only the lost time is discounted, or a busy machine would never see a stall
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

// Take returns what is to be done since the last call.
func (a *Arbiter) Take() Output {
	out := a.output
	a.output = Output{}
	return out
}

// Deadline is when Advance has to be called at the latest.
func (a *Arbiter) Deadline() time.Duration { return a.deadline }

// Advance lets time pass.
func (a *Arbiter) Advance(now time.Duration) {
	a.setNow(now)
	a.step()
}

// Heard records a sign of life that is neither a row nor a message.
func (a *Arbiter) Heard(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	if p := a.peer(id); p != nil {
		a.noteAlive(p)
	}
	a.stepIfDue()
}

// Pending says that a message of this peer waits for this member's raft, and whatever it sends next
// waits behind that. So the peer is not silent.
func (a *Arbiter) Pending(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	p := a.peer(id)
	if p == nil {
		return
	}
	if !p.Down {
		p.Last, p.progressAt = now, now
	}
	if a.now >= p.disruption.returnedAt+a.cfg.Backoff { // only once in a Backoff, because the peer may cause the wait on purpose
		a.noteReturn(p)
	}
}

// Receiving says that bytes of a peer arrive, but no whole row or message yet. So it is not silent.
// This counts for at most MaxSuspectAfter after its last row or message, as a network may still
// deliver what a dead member has sent.
func (a *Arbiter) Receiving(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	if p := a.peer(id); p != nil && p.Heard && !p.Down && !p.Silent && now-p.lastMessageAt < a.cfg.MaxSuspectAfter {
		p.Last = now
	}
}

// AttemptTimeout is the one in force.
func (a *Arbiter) AttemptTimeout() time.Duration { return a.cfg.AttemptTimeout }

// Down says that a port lost a peer. It is suspected at once, until Up, or until a sign of life
// that comes an attempt timeout later and so cannot have been under way.
func (a *Arbiter) Down(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	if p := a.peer(id); p != nil && !p.Down {
		p.Down, p.DownAt = true, now
		p.seen = false // it may come back as another process
	}
	a.step()
}

// Restarted says that a peer's next row is of another process, even if its incarnation is lower:
// the one known so far was wrong.
func (a *Arbiter) Restarted(id fabric.MemberID) {
	if p := a.peer(id); p != nil {
		p.incarnation, p.version, p.seen = 0, 0, false
	}
}

// Up says that a port reaches a peer again.
func (a *Arbiter) Up(now time.Duration, id fabric.MemberID) {
	a.setNow(now)
	if p := a.peer(id); p != nil {
		p.Down = false
		a.noteAlive(p)
	}
	a.step()
}

// noteAlive records a sign of life of a peer.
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
		a.deadline = a.now // makes stepIfDue step
	}
}

// ErrRow: no honest member publishes such a row. It is ignored.
var ErrRow = errors.New("election: row refused")

// Row takes a peer's row. Rows of members outside of the configuration are ignored. Those without
// this package's section are only signs of life.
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
		return fmt.Errorf("%w: row %d of %s: %w", ErrRow, row.Version, row.Owner, err)
	}
	a.noteAlive(p)
	idle := p.seen && row.Incarnation == p.incarnation && !s.needsPublishing(&p.row) && !s.is(flagUnanswered) && !a.inElection() && len(a.held) == 0
	a.applyRow(p, row)
	if idle { // only acks have changed, as many times in a millisecond
		a.stepIfDue()
	} else {
		a.step()
	}
	return nil
}

// applyRow makes p.next the peer's row.
func (a *Arbiter) applyRow(p *peer, row *fabric.Row) {
	s := &p.next
	if row.Incarnation != p.incarnation {
		a.noteRestart(p)
		if a.failedCampaigns < maxFailedCampaigns {
			a.backoffUntil = 0 // an election that failed without it may succeed with it
		}
		if a.endorsing && a.endorsement.nominee == p.id && p.seen {
			a.endorsing = false // it abstains for longer than this attempt lasts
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

// trustsClaim reports whether a peer's word on a claim is taken for certain. There are three
// exceptions:
//
//   - While a majority hears the leader, a claim is believed only if it comes from the leader, or
//     is of the member to which the leader transfers leadership. Others that campaign show it to
//     rafts, and each member says so when its own raft follows.
//   - A member that does not know its own raft's term believes nothing: any term may be far off.
//   - Terms far above the own raft's are refused, as are campaigns of disruptive members.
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

// isVoter reports whether id is a voter of either half of the configuration.
func (a *Arbiter) isVoter(id fabric.MemberID) bool {
	return slices.Contains(a.members.Voters, id) || slices.Contains(a.members.Outgoing, id)
}

// majority reports whether f holds for a majority of each half of the configuration.
func (a *Arbiter) majority(f func(fabric.MemberID) bool) bool {
	for _, half := range [...][]fabric.MemberID{a.members.Voters, a.members.Outgoing} {
		n := 0
		for _, id := range half {
			if f(id) {
				n++
			}
		}
		if len(half) > 0 && n <= len(half)/2 {
			return false
		}
	}
	return len(a.members.Voters) > 0
}

// Position says what this member's storage contains: the last entry's term and index, and raft's
// term (0: unknown). Call it at the start if possible. While raft leads, or has appends that it did
// not answer, the log may be longer.
func (a *Arbiter) Position(now time.Duration, term, lastTerm, lastIndex uint64) {
	a.setNow(now)
	if a.role != roleLeader {
		a.position.set(entry{lastTerm, lastIndex})
	}
	a.raiseTerm(term)
	a.step()
}

// AppendSection appends this package's section of the row, header included.
func (a *Arbiter) AppendSection(dst []byte) []byte {
	s := a.section() // lastSection stays as it is: this row may go to one member only, so its news is still news for the others
	return s.append(dst)
}

// updateSection updates lastSection, and reports whether it has news.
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
	for i, id := range a.voterIDs {
		if a.hears(id) {
			s.heard |= 1 << i
		}
	}
	return s
}

// messageSize is what a message counts in MaxHeldBytes.
func messageSize(m *raftpb.Message) (n int) {
	for _, e := range m.GetEntries() {
		n += len(e.GetData())
	}
	return n + len(m.GetSnapshot().GetData()) + len(m.GetContext())
}
