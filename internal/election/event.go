package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// EventKind says what an Event reports.
type EventKind uint8

const (
	// EventSuspected: Member is suspected. Reason is "silence", "closed", "deaf", "stalled" or another one
	// of suspicionReason. Took is the silence.
	EventSuspected EventKind = iota + 1
	// EventFalseSuspicion: Member was suspected for its silence, and is alive. Took is the silence.
	EventFalseSuspicion
	// EventStarted: a majority suspects the claim on Term. Member is who leads or campaigns in it,
	// 0 if nobody. Took is the time since Member was heard.
	EventStarted
	// EventEndorsed: this member endorses Member in Attempt. Took is the time since the election
	// started here.
	EventEndorsed
	// EventNominated: a majority endorses this member, and its raft is told to campaign. Reason is
	// "own term" or "raised term".
	EventNominated
	// EventFailed: nominee Member did not campaign, or did not win. Reason is "closed", "timeout",
	// "restarted" or "campaign".
	EventFailed
	// EventRound: Member campaigns for Term, and this member's raft knows.
	EventRound
	// EventElected: Member leads Term. Took is the time since the election started here, Detection
	// the time from the last sign of life of the former leader to that start. Both are 0 if none
	// started here.
	EventElected
	// EventHeldBack: a campaign of Member is held back. Reason is "election", "leader", or
	// "disruptive" if it came too soon after Member's last one.
	EventHeldBack
	// EventDiscarded: a message of Member's campaign that was held back is dropped.
	EventDiscarded
	// EventAbstained: this member does not endorse anybody, for Reason.
	EventAbstained
	// EventGaveUp: an election lasted for Config.Hold without a campaign.
	EventGaveUp
	// EventRefusedTerm: Member's row names Term, which is too far above what is known.
	EventRefusedTerm
	// EventLate: the loop that drives the arbiter came late by Took. Timers start again.
	EventLate
	// EventOverflow: a message went to raft that should have been held, as there was no room.
	EventOverflow
	// EventAttemptTimeout: the attempt timeout is Took from now on, as round trips require.
	EventAttemptTimeout
	// EventDisruptive: Member campaigns again and again, sooner than raft does, without a
	// majority's endorsement. These campaigns are dropped, and for Config.Backoff after each of
	// them also what Member's answers say of its term.
	EventDisruptive
	// EventRefused: an answer of Member was dropped because it would have raised this member's raft
	// to Term. Reported at most once in a Config.Backoff for each member.
	EventRefused
)

var eventNames = [...]string{"", "suspected", "false-suspicion", "started", "endorsed", "nominated", "failed", "round", "elected",
	"held-back", "discarded", "abstained", "gave-up", "refused-term", "late", "overflow", "attempt-timeout", "disruptive", "refused"}

func (k EventKind) String() string { return eventNames[k] }

// Event is for logs and metrics. Fields that the event's kind does not mention are zero.
type Event struct {
	At        time.Duration
	Kind      EventKind
	Member    fabric.MemberID
	Term      uint64
	Attempt   uint32
	Reason    string
	Took      time.Duration
	Detection time.Duration
}

// Output is what an arbiter wants done since the last Take, in the order of the fields.
type Output struct {
	// Release goes to raft: messages that were held.
	Release []*raftpb.Message
	// Discard are messages that were held and are lost.
	Discard []*raftpb.Message
	// Rejections go to raft just before Inject. They end raft's own pre-vote.
	Rejections []*raftpb.Message
	// Inject goes to raft after them: MsgTimeoutNow, or nil.
	Inject *raftpb.Message
	// Publish: the row has news for the peers.
	Publish bool
	// ProbeDisk asks the caller to write and sync a file on the disk of raft's log, and then to call
	// DiskProbed. It is set only with Config.ProbesDisk, and never while a probe is outstanding.
	ProbeDisk bool
	// Events are for logs and metrics, oldest first.
	Events []Event
}

// Verdict says what to do with a message on its way to raft.
type Verdict uint8

const (
	// Pass: give it to raft.
	Pass Verdict = iota
	// Hold: the arbiter keeps it. An Output releases it within Config.Hold, or it is dropped.
	Hold
	// Discard: drop it.
	Discard
)
