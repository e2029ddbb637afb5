package status

import (
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

// Elections describes a member's view of elections.
type Elections struct {
	// Mode is the election mode in effect, and ConfiguredMode is the mode that was requested.
	// ModeReason explains why they differ.
	Mode           string `json:"mode"`
	ConfiguredMode string `json:"configured_mode"`
	ModeReason     string `json:"mode_reason,omitempty"`
	// Term is the highest known term. LeaderOrCandidate is its leader if HasLeader is true, and
	// otherwise its candidate. It is zero if there is neither.
	Term              uint64          `json:"term"`
	LeaderOrCandidate fabric.MemberID `json:"leader_or_candidate,omitempty"`
	HasLeader         bool            `json:"has_leader"`
	// Suspected reports whether this member suspects that LeaderOrCandidate has failed. InProgress
	// reports whether an election is under way.
	Suspected  bool `json:"suspected"`
	InProgress bool `json:"in_progress"`
	// AbstainReason explains why this member would not endorse any nominee if an election began
	// now. It is empty if the member would.
	AbstainReason string `json:"abstain_reason,omitempty"`
	// LeaderSuspectAfter is how long, in milliseconds, a leader that is replicating entries may be
	// silent before this member suspects it. It is 0 unless another member is the leader.
	LeaderSuspectAfter float64 `json:"leader_suspect_after_ms,omitempty"`
	// Caution is set while the pause of a leader keeps this member's threshold raised.
	Caution *Caution `json:"caution,omitempty"`
	// FalseExit is set while this member treats the exit of a leader as silence.
	FalseExit *FalseExit `json:"false_exit,omitempty"`
	// HeldMessages is the number of received messages that the arbiter withholds from raft.
	HeldMessages int `json:"held_messages"`
	// Elections counts the elections that this member observed from start to finish.
	// FalseSuspicions counts the times that a suspected member turned out to be alive.
	Elections       uint64        `json:"elections"`
	FalseSuspicions uint64        `json:"false_suspicions"`
	Last            *LastElection `json:"last,omitempty"`
}

// A Transfer is a leader's order to a successor to campaign. It has succeeded if To is the leader of Term.
type Transfer struct {
	Term uint64          `json:"term"`
	From fabric.MemberID `json:"from"`
	To   fabric.MemberID `json:"to"`
	// Reason is "operator", "shutdown", "priority", "distance" or "health". It may be empty at the successor,
	// which can tell only the first two. Cause is that of the old leader, with the reason "health".
	Reason string `json:"reason,omitempty"`
	Cause  Cause  `json:"cause,omitempty"`
}

// Caution describes how the pause of a leader has raised a member's suspicion threshold. All durations
// are in milliseconds.
type Caution struct {
	// Tolerance is the shortest silence after which the member suspects a leader. If it equals the election
	// timeout, the member also waits for raft's election timer.
	Tolerance float64 `json:"tolerance_ms"`
	// Member is the leader that has paused, and Pause is how long it was silent, unable to receive or
	// stalled.
	Member fabric.MemberID `json:"member"`
	Pause  float64         `json:"pause_ms"`
	// Remaining is the time for which this pause still counts.
	Remaining float64 `json:"remaining_ms"`
}

// FalseExit describes why a member treats the exit of a leader as silence.
type FalseExit struct {
	// Member is the leader that appeared to exit and returned without a restart, as when its proxy restarts.
	Member fabric.MemberID `json:"member"`
	// Remaining is the time, in milliseconds, for which that still counts.
	Remaining float64 `json:"remaining_ms"`
}

// LastElection describes the most recent election that a member observed from start to finish.
type LastElection struct {
	Ended time.Time `json:"ended"`
	Term  uint64    `json:"term"`
	// Leader is the winner.
	Leader fabric.MemberID `json:"leader"`
	// Nominee is the nominee that this member last endorsed, or zero if it endorsed none.
	Nominee fabric.MemberID `json:"nominee,omitempty"`
	// Previous is the previous leader or candidate, if any. Reason is why this member suspected it,
	// or empty if it did not.
	Previous fabric.MemberID `json:"previous,omitempty"`
	Reason   string          `json:"reason,omitempty"`
	// Rounds is the number of terms in which this member asked for votes or was asked for its vote.
	// Campaigns counts each candidate that it saw in those terms, and so is at least Rounds.
	Rounds    int `json:"rounds"`
	Campaigns int `json:"campaigns"`
	// TermRise is Term minus the term before the election, or 0 if this member did not know that term.
	// It can exceed Rounds, because a nominee skips the terms of attempts that have failed.
	TermRise uint64 `json:"term_rise,omitempty"`
	// Detection is the time from the last contact with the old leader to the start of the election.
	// Duration is the time from then until a new leader was known. Both are in milliseconds.
	Detection float64 `json:"detection_ms"`
	Duration  float64 `json:"duration_ms"`
}

// An ElectionEvent reports a step in an election, or a suspicion that may lead to one. Event.Peer
// is the member concerned, if any.
type ElectionEvent struct {
	// Kind names the step, such as "suspected", "false-suspicion", "started", "endorsed",
	// "nominated", "failed", "campaign", "elected", "abstained" or "gave-up".
	Kind    string `json:"kind"`
	Term    uint64 `json:"term,omitempty"`
	Attempt int    `json:"attempt,omitempty"`
	Reason  string `json:"reason,omitempty"`
	// Duration and Detection are in milliseconds.
	Duration  float64 `json:"duration_ms,omitempty"`
	Detection float64 `json:"detection_ms,omitempty"`
	// TermRise is that of the [LastElection] that this event completes, if any.
	TermRise uint64 `json:"term_rise,omitempty"`
}

// text describes the event. peer is the member concerned, or zero.
func (e *ElectionEvent) text(peer fabric.MemberID) string {
	who := peer.String()
	if peer == 0 {
		switch e.Kind {
		case election.EventSuspected.String():
			return fmt.Sprintf("no leader is known in term %d after %.1f ms", e.Term, e.Duration)
		case election.EventStarted.String():
			return fmt.Sprintf("election started: a majority knows of no leader in term %d", e.Term)
		case election.EventGaveUp.String():
			return "no candidate campaigned while there was no leader; " +
				"leaving the election to raft's timers for a while"
		}
		who = "an unknown member"
	}

	why := func(kind election.EventKind) string { return reasonSuffix(election.Explain(kind, e.Reason)) }
	switch e.Kind {
	case election.EventSuspected.String():
		if e.Reason == election.ReasonLost {
			return fmt.Sprintf("%s %s in term %d (detected after %.1f ms)",
				who, election.Explain(election.EventSuspected, e.Reason), e.Term, e.Duration)
		}
		return fmt.Sprintf("%s is suspected in term %d%s (detected after %.1f ms)",
			who, e.Term, why(election.EventSuspected), e.Duration)
	case election.EventFalseSuspicion.String():
		return fmt.Sprintf("false suspicion: %s responded after %.1f ms", who, e.Duration)
	case election.EventCautious.String():
		return fmt.Sprintf("%s was unresponsive for only %.0f ms as the leader; "+
			"raising the suspicion threshold for %.0f minutes", who, e.Duration, election.CautionPeriod.Minutes())
	case election.EventFalseExit.String():
		return fmt.Sprintf("%s refused connections as the leader but had not exited, as when a proxy restarts; "+
			"treating a leader's exit as silence for %.0f minutes", who, election.CautionPeriod.Minutes())
	case election.EventStarted.String():
		return fmt.Sprintf("election started: a majority suspects %s in term %d", who, e.Term)
	case election.EventEndorsed.String():
		return fmt.Sprintf("this member supports %s as the next candidate "+
			"(attempt %d to replace the leader of term %d)", who, e.Attempt, e.Term)
	case election.EventNominated.String():
		return fmt.Sprintf("a majority chose this member as the candidate, so it starts a campaign %s %d",
			election.Explain(election.EventNominated, e.Reason), e.Term)
	case election.EventFailed.String():
		return fmt.Sprintf("the chosen candidate %s failed%s", who, why(election.EventFailed))
	case election.EventCampaign.String():
		return fmt.Sprintf("%s campaigns for term %d", who, e.Term)
	case election.EventElected.String():
		if e.Duration == 0 && e.Detection == 0 {
			return fmt.Sprintf("%s leads term %d", who, e.Term)
		}
		return fmt.Sprintf("%s leads term %d; the election took %.1f ms, including %.1f ms to detect the failure",
			who, e.Term, e.Detection+e.Duration, e.Detection)
	case election.EventHeldBack.String():
		return fmt.Sprintf("delaying the campaign of %s for term %d%s", who, e.Term, why(election.EventHeldBack))
	case election.EventDiscarded.String():
		return fmt.Sprintf("discarded the campaign of %s for term %d", who, e.Term)
	case election.EventAbstained.String():
		return fmt.Sprintf("this member abstains%s", why(election.EventAbstained))
	case election.EventGaveUp.String():
		return fmt.Sprintf("no candidate campaigned after %s was suspected of having failed; "+
			"leaving the election to raft's timers for a while", who)
	case election.EventRefusedTerm.String():
		return fmt.Sprintf("ignoring a message or the election state from %s, "+
			"because its term %d is implausibly high", who, e.Term)
	case election.EventLate.String():
		return fmt.Sprintf("the local timer fired %.1f ms late; that time does not count as silence of peers",
			e.Duration)
	case election.EventDisruptive.String():
		return fmt.Sprintf("%s is suspected of causing elections%s; this is no proof, because a faulty member can "+
			"raise a correct one's term: search its log for \"higher term\" before you remove any member",
			who, why(election.EventDisruptive))
	case election.EventCharged.String():
		return fmt.Sprintf("the higher term of %s has deposed the healthy leader of term %d; "+
			"that may happen again in %.0f s at the earliest", who, e.Term, e.Duration/1000)
	case election.EventRefused.String():
		return fmt.Sprintf("dropped a response from %s with term %d, "+
			"because it would depose a healthy leader or its sender is disruptive", who, e.Term)
	case election.EventOverflow.String():
		return fmt.Sprintf("passed a message from %s to raft without delay, "+
			"because the queue of delayed election messages is full", who)
	}
	return fmt.Sprintf("%s about %s", e.Kind, who)
}
