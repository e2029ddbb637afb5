package election

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// EventKind identifies the type of an Event.
type EventKind uint8

const (
	// EventSuspected reports that this member suspects Member. Took is the length of the silence.
	EventSuspected EventKind = iota + 1
	// EventFalseSuspicion reports that Member, which was suspected for its silence, is alive. Took
	// is the length of the silence.
	EventFalseSuspicion
	// EventCautious reports that this member has raised its suspicion threshold for CautionPeriod,
	// because Member, as the leader, has paused for Took.
	EventCautious
	// EventFalseExit reports that this member has begun to treat the exit of a leader as silence, because
	// Member, as the leader, has appeared to exit and has returned without a restart.
	EventFalseExit
	// EventStarted reports that an election has started, because a majority suspects the leader or
	// candidate of Term. Member is that leader or candidate, or 0 if there is none. Took is the
	// time since Member was last heard.
	EventStarted
	// EventEndorsed reports that this member endorses Member in the attempt numbered Attempt. Took is
	// the time since the election started at this member.
	EventEndorsed
	// EventNominated reports that a majority endorses this member, whose raft is told to campaign.
	EventNominated
	// EventFailed reports that the nominee Member did not campaign or did not win.
	EventFailed
	// EventCampaign reports that the local raft has received or started Member's campaign for Term.
	EventCampaign
	// EventElected reports that Member leads Term. Took is the time since the election started at
	// this member, and Detection is the time from the former leader's last heartbeat to that start.
	// Both are 0 if this member saw no election.
	EventElected
	// EventHeldBack reports that a campaign of Member is being withheld from raft.
	EventHeldBack
	// EventDiscarded reports that a message of Member's campaign was dropped.
	EventDiscarded
	// EventAbstained reports that this member endorses nobody.
	EventAbstained
	// EventGaveUp reports that an election was abandoned after Config.ElectionTimeout without a campaign.
	EventGaveUp
	// EventRefusedTerm reports that Member has announced a Term that is implausibly far ahead.
	EventRefusedTerm
	// EventLate reports that the caller missed the arbiter's deadline by Took. The failure
	// detector's timers are restarted.
	EventLate
	// EventOverflow reports that a message that should have been withheld was passed to raft,
	// because too many messages were withheld already.
	EventOverflow
	// EventCharged reports that Member has ended Term, whose leader was healthy, and that it may not end
	// another for Took.
	EventCharged
	// EventDisruptive reports that Member is suspected of causing elections. It is emitted at most once
	// per minute and member.
	EventDisruptive
	// EventRefused reports that a response from Member was dropped because it would have raised the
	// local raft to Term. It is emitted at most once per Config.Backoff and member.
	EventRefused
)

var eventNames = [...]string{
	EventSuspected:      "suspected",
	EventFalseSuspicion: "false-suspicion",
	EventCautious:       "cautious",
	EventFalseExit:      "false-exit",
	EventStarted:        "started",
	EventEndorsed:       "endorsed",
	EventNominated:      "nominated",
	EventFailed:         "failed",
	EventCampaign:       "campaign",
	EventElected:        "elected",
	EventHeldBack:       "held-back",
	EventDiscarded:      "discarded",
	EventAbstained:      "abstained",
	EventGaveUp:         "gave-up",
	EventRefusedTerm:    "refused-term",
	EventLate:           "late",
	EventOverflow:       "overflow",
	EventCharged:        "charged",
	EventDisruptive:     "disruptive",
	EventRefused:        "refused",
}

// String returns the name of the kind as used in logs and metrics.
func (k EventKind) String() string { return eventNames[k] }

// Event describes a step of an election, for logs and metrics. Fields that the documentation of its
// kind does not mention are zero, except that Reason is one of the kind's [Reasons].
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

// IsSilence reports whether e says that Member is suspected because nothing arrives from it.
func (e *Event) IsSilence() bool {
	return e.Kind == EventSuspected && (e.Reason == ReasonSilence || e.Reason == ReasonClosed)
}

// Output lists the actions that an arbiter has requested since the last Take. The caller performs
// them in the order of the fields.
type Output struct {
	// Release holds messages that were withheld and must now be stepped into raft.
	Release []*raftpb.Message
	// Discard holds messages that were withheld and are now dropped.
	Discard []*raftpb.Message
	// Rejections must be stepped into raft just before Inject. They end raft's pre-vote.
	Rejections []*raftpb.Message
	// Inject is a MsgTimeoutNow to step into raft, or nil.
	Inject *raftpb.Message
	// HandOver is a term for which this member was elected although it cannot apply entries, or 0. If a peer
	// may take over, the caller transfers leadership and calls HandedOver. Otherwise the request is repeated.
	HandOver uint64
	// Publish asks the caller to publish this member's row.
	Publish bool
	// Urgent is set with Publish if the row is a probe or the answer to one. The caller should send it
	// over a second path too, because there is no time to find out that the first has failed.
	Urgent bool
	// ProbeDisk asks the caller to write and sync a file on the disk of raft's log, and then to call
	// DiskProbed. It is set only with Config.ProbesDisk, and never while a probe is outstanding.
	ProbeDisk bool
	// Events are for logs and metrics, oldest first.
	Events []Event
}

func (o *Output) empty() bool {
	requests := o.Inject != nil || o.HandOver != 0 || o.Publish || o.Urgent || o.ProbeDisk
	return !requests && len(o.Release)+len(o.Discard)+len(o.Rejections)+len(o.Events) == 0
}

// Verdict tells the caller of Receive what to do with a message.
type Verdict uint8

const (
	// Pass means that the caller steps the message into raft.
	Pass Verdict = iota
	// Hold means that the arbiter keeps the message. An Output releases or discards it within
	// Config.ElectionTimeout.
	Hold
	// Discard means that the caller drops the message.
	Discard
)
