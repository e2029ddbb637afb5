package sidecar

import (
	"maps"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
)

const (
	// reportInterval is how often an observer reports at least. A report counts for three of them.
	reportInterval = 100 * time.Millisecond
	reportTTL      = 3 * reportInterval
	// pollInterval is how often the member is asked for its status, and askOften how often while its leader is lost. An answer
	// counts for three times askEvery.
	pollInterval     = 250 * time.Millisecond
	fastPollInterval = 10 * time.Millisecond
	statusTTL        = 3 * pollInterval
	// attemptTimeout is how long an endorsement binds. It is generous, as there is no second one. A loop is late after half of it.
	attemptTimeout = 100 * time.Millisecond
	lateAfter      = attemptTimeout / 2
	// The pause between two endorsements is doubled maxDoublings times at most. After calmPauses of them without one it is an
	// election timeout again.
	maxDoublings     = 6
	pauseResetFactor = 4
	// defaultElectionTimeout is etcd's default election timeout. A longer one is a request for patience.
	defaultElectionTimeout = time.Second
)

// identity is what never changes for an observer.
type identity struct {
	cluster  uint64
	self     fabric.MemberID
	election time.Duration // etcd's timeout
	// suspectAfter is Config.SuspectAfter.
	suspectAfter time.Duration
}

// exitOnly reports whether a leader that is stopped or waits for its disk is left to raft's timers.
func (id *identity) exitOnly() bool {
	return id.suspectAfter >= id.election || id.suspectAfter == 0 && id.election > defaultElectionTimeout
}

// status is what a member answered. asked is when the question went out.
type status struct {
	asked  time.Duration
	term   uint64
	leader fabric.MemberID
	commit uint64
}

// output is what an observer wants done.
type output struct {
	report []byte // for all others; nil: none
	poll   bool   // the member for its status
	// campaign is the status for which the member is to campaign; term 0: none.
	campaign status
	// lost is why the leader has just been found lost, if it has.
	lost health
}

// core decides when its member is told to campaign. It is not for concurrent use. Times are those of one clock, from 0.
type core struct {
	identity
	incarnation, version uint64
	arbiter              *election.Arbiter
	voters               []fabric.MemberID
	peers                map[fabric.MemberID]*peer
	out                  output
	deadline             time.Duration

	process       health        // as the kernel shows it
	processAt     time.Duration // since when
	slowUntil     time.Duration // an election timeout after its last slow sync ended
	status        status
	commits       bool          // the commit index has risen between the last two answers
	answered      time.Duration // when status came; 0: never
	pollAt        time.Duration
	highestCommit uint64
	leaderTerm    uint64 // the last term of which the arbiter knows the leader
	standby       bool   // the member's own transport arbitrates

	lostAt     time.Duration   // since when the leader is lost; 0: it is not
	down       fabric.MemberID // of whom the arbiter was told so
	lateUntil  time.Duration
	endorsedAt time.Duration
	pause      time.Duration // 0: it has not endorsed yet
	reported   report
	reportedAt time.Duration
}

type peer struct {
	report // the newest, without its sections
	at     time.Duration
}

// newCore takes no part for an election timeout: an earlier process may just have endorsed somebody.
func newCore(id identity, incarnation uint64) (*core, error) {
	a, err := election.New(election.Config{
		Self: id.self, Beat: reportInterval, IdleBeat: reportInterval, SuspectAfter: reportTTL,
		SettleTimeout: attemptTimeout / 4, AttemptTimeout: attemptTimeout, Hold: 5 * attemptTimeout, MaxHold: 5 * attemptTimeout, Backoff: id.election,
	}, 0)
	if err != nil {
		return nil, err
	}
	a.SetMode(0, election.On)
	return &core{identity: id, incarnation: incarnation, arbiter: a, peers: map[fabric.MemberID]*peer{}, process: healthy, lateUntil: id.election}, nil
}

// input is the frame of all inputs: change is one of the methods below, or nothing if only time has passed.
func (o *core) input(now time.Duration, change func()) output {
	if now > o.deadline+lateAfter {
		o.lateUntil = now + o.election
	}
	o.evaluate(now) // the arbiter must not act on what was true before
	change()
	o.evaluate(now)
	o.arbiter.Advance(now)
	o.finish(now)
	out := o.out
	o.out = output{}
	return out
}

func (o *core) setMembers(now time.Duration, voters, learners []fabric.MemberID) error {
	all := slices.Concat(voters, learners)
	maps.DeleteFunc(o.peers, func(id fabric.MemberID, _ *peer) bool { return !slices.Contains(all, id) })
	for _, id := range all {
		if id != o.self && o.peers[id] == nil {
			o.peers[id] = new(peer)
		}
	}
	o.voters = slices.Clone(voters)
	return o.arbiter.SetMembers(now, election.Members{Voters: voters, Learners: learners})
}

func (o *core) setProcess(now time.Duration, h health) {
	if o.process == diskSlow || o.process == diskStalled {
		o.slowUntil = now + o.election
	}
	o.process, o.processAt = h, now
}

// setStatus tells the arbiter what it would have seen of raft. The commit index stands in for the end of the log,
// which no follower shows: it is highest where the leader's last append has arrived.
func (o *core) setStatus(now time.Duration, s status) {
	if s.term != o.status.term || s.leader != o.status.leader {
		o.lostAt = 0
	}
	if o.process == exited && s.asked > o.processAt {
		o.process = unknown // another one answers, which was not found yet
	}
	o.commits = s.commit > o.status.commit
	o.status, o.answered, o.highestCommit = s, now, max(o.highestCommit, s.commit)
	o.evaluate(now)
	if s.leader == 0 || s.term < o.leaderTerm {
		return
	}
	if s.term > o.leaderTerm {
		o.leaderTerm = s.term
		heartbeat := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), From: new(uint64(s.leader)), Term: &s.term}
		if s.leader == o.self {
			o.arbiter.Sent(now, []*raftpb.Message{heartbeat})
		} else {
			o.arbiter.Receive(now, heartbeat)
		}
	}
	o.arbiter.Position(now, s.term, s.term, s.commit)
}

func (o *core) handleReport(now time.Duration, r report) error {
	p := o.peers[r.row.Owner]
	switch {
	case p == nil, r.row.Incarnation == p.row.Incarnation && r.row.Version <= p.row.Version:
		return nil
	case r.row.Incarnation != p.row.Incarnation: // whichever is higher: a clock may have been set back
		o.arbiter.Restarted(r.row.Owner)
	}
	if r.term > max(o.status.term, p.term) {
		o.pollAt = now
	}
	p.report, p.at, p.row.Sections = r, now, nil
	if o.evaluate(now); r.row.Owner == o.down {
		return nil // its observer lives, and it does not
	}
	return o.arbiter.Row(now, &r.row)
}

// health is what the others are told. While the whole machine stood still, so did a sync. And while the member commits,
// a sync that hangs is not that of its log. That takes a fresh answer: one whose disk hangs may give no more.
func (o *core) health(now time.Duration) health {
	h := o.process
	if (h == diskStalled || h == diskSlow) && o.commits && now < o.answered+2*pollInterval {
		h = healthy
	}
	switch {
	case h == exited, h == diskSlow:
		return h
	case h.lost() && (o.exitOnly() || h == stopped && now < o.processAt+o.suspectAfter):
		return unknown
	case h.lost() && now >= o.lateUntil:
		return h
	case h == healthy && o.answered != 0 && now < o.answered+statusTTL:
		return healthy
	}
	return unknown
}

// leaderHealth is what the leader's observer says, if it says so now and of the member's term (S3).
func (o *core) leaderHealth(now time.Duration) health {
	if p := o.peers[o.status.leader]; p != nil && now < p.at+reportTTL && p.term == o.status.term {
		return p.health
	}
	return unknown
}

// abstainReason says why this observer would take no part in an election; "" if it would.
func (o *core) abstainReason(now time.Duration) string {
	switch h := o.health(now); {
	case o.standby:
		return "the member has fast elections of its own"
	case !slices.Contains(o.voters, o.self):
		return "the member does not vote"
	case h != healthy:
		return "the member " + h.String()
	case now < o.slowUntil && o.leaderHealth(now) == diskStalled: // disks that stalled together do not recover at the same instant
		return "the member's disk has just been slow too"
	case o.status.commit < o.highestCommit:
		return "the member's commit index has fallen"
	case now < o.lateUntil:
		return "it has just started, or ran late"
	case now < o.endorsedAt+o.pause && now >= o.endorsedAt+attemptTimeout: // so that no other one uses up its endorsement alone
		return "it pauses"
	}
	return ""
}

// evaluate lets the arbiter endorse only while the leader is lost, and the member has answered since that it still follows it (S1).
// Whatever else the arbiter suspects leads to nothing.
func (o *core) evaluate(now time.Duration) {
	switch why := o.leaderHealth(now); {
	case !why.lost():
		o.lostAt = 0
	case o.lostAt == 0:
		o.lostAt, o.pollAt, o.out.lost = now, now, why
	}
	down, abstain := fabric.MemberID(0), o.abstainReason(now)
	if o.lostAt != 0 && o.status.asked >= o.lostAt {
		down = o.status.leader
	} else if abstain == "" {
		abstain = "no leader is lost"
	}
	o.arbiter.Withhold(now < o.endorsedAt+o.pause)
	o.arbiter.Abstain(now, abstain)
	o.collect(now)
	if was := o.down; down != was {
		if o.down = down; was != 0 {
			o.arbiter.Up(now, was)
		}
		if down != 0 {
			o.arbiter.Down(now, down)
		}
		o.collect(now)
	}
}

// collect takes what the arbiter has done. It comes between any two calls that could make it endorse (S2).
func (o *core) collect(now time.Duration) {
	out := o.arbiter.Take()
	if slices.ContainsFunc(out.Events, func(e election.Event) bool { return e.Kind == election.EventEndorsed }) {
		if now >= o.endorsedAt+pauseResetFactor*o.pause {
			o.pause = o.election
		} else {
			o.pause = min(2*o.pause, o.election<<maxDoublings)
		}
		o.endorsedAt = now
		o.arbiter.Withhold(true)
	}
	if out.Inject != nil && o.down != 0 && o.arbiter.State().Term == o.status.term {
		o.out.campaign = o.status
	}
	if out.Publish {
		o.reportedAt = -reportInterval
	}
}

func (o *core) finish(now time.Duration) {
	o.collect(now)
	if h := o.health(now); h != o.reported.health || o.status.term != o.reported.term || now >= o.reportedAt+reportInterval {
		o.version++
		row := fabric.Row{Owner: o.self, Incarnation: o.incarnation, Version: o.version, Sections: o.arbiter.AppendSection(nil)}
		o.reported, o.reportedAt = report{o.cluster, o.status.term, h, row}, now
		o.out.report = o.reported.append(nil)
	}
	if o.out.poll = now >= o.pollAt; o.out.poll {
		if o.pollAt = now + pollInterval; o.lostAt != 0 {
			o.pollAt = now + fastPollInterval
		}
	}
	o.deadline = min(o.arbiter.Deadline(), o.reportedAt+reportInterval, o.pollAt)
}
