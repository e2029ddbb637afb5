package transport

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// An ElectionMode selects whether the transport arbitrates elections. It is a small integer whose
// String method returns "off", "observe" or "on". The zero value is ElectionsOff.
type ElectionMode = election.Mode

// The election modes.
const (
	// ElectionsOff leaves elections to raft's own timers.
	ElectionsOff ElectionMode = election.Off
	// ElectionsObserve detects failed leaders and chooses candidates as ElectionsOn does, but only
	// reports these decisions and leaves the election to raft.
	ElectionsObserve ElectionMode = election.Observe
	// ElectionsOn lets the transport detect a failed leader and choose the next candidate.
	ElectionsOn ElectionMode = election.On
)

// ParseElectionMode returns the mode named "off", "observe" or "on".
func ParseElectionMode(s string) (ElectionMode, error) { return election.ParseMode(s) }

// ElectionState describes a member's view of elections.
type ElectionState struct {
	// Mode is the election mode in effect, and ConfiguredMode is the mode that was requested.
	// ModeReason explains why they differ.
	Mode           string `json:"mode"`
	ConfiguredMode string `json:"configured_mode"`
	ModeReason     string `json:"mode_reason,omitempty"`
	// Term is the highest known term. LeaderOrCandidate is its leader if HasLeader is true, and
	// otherwise its candidate. It is empty if there is neither.
	Term              uint64 `json:"term"`
	LeaderOrCandidate string `json:"leader_or_candidate,omitempty"`
	HasLeader         bool   `json:"has_leader"`
	// Suspected reports whether this member suspects that LeaderOrCandidate has failed. InProgress
	// reports whether an election is under way.
	Suspected  bool `json:"suspected"`
	InProgress bool `json:"in_progress"`
	// AbstainReason explains why this member would not support any candidate if an election began
	// now. It is empty if the member would.
	AbstainReason string `json:"abstain_reason,omitempty"`
	// LeaderSuspectAfter is how long, in milliseconds, a leader that is replicating entries may be
	// silent before this member suspects it. It is 0 unless another member is the leader.
	LeaderSuspectAfter float64 `json:"leader_suspect_after_ms,omitempty"`
	// HeldMessages is the number of received messages that the transport's election state machine
	// is currently withholding from raft.
	HeldMessages int `json:"held_messages"`
	// Elections counts the elections that this member observed from start to finish.
	// FalseSuspicions counts the times that a suspected member turned out to be alive.
	Elections       uint64        `json:"elections"`
	FalseSuspicions uint64        `json:"false_suspicions"`
	Last            *LastElection `json:"last,omitempty"`
}

// LastElection describes the most recent election that a member observed from start to finish.
type LastElection struct {
	Ended time.Time `json:"ended"`
	Term  uint64    `json:"term"`
	// Leader is the winner.
	Leader string `json:"leader"`
	// Nominee is the member that this member last proposed as the candidate, or empty if it
	// proposed none.
	Nominee string `json:"nominee,omitempty"`
	// Previous is the previous leader or candidate, if any. Reason is why this member suspected it,
	// or empty if it did not.
	Previous string `json:"previous,omitempty"`
	Reason   string `json:"reason,omitempty"`
	// Rounds is the number of campaigns that this member ran or was asked to vote in.
	Rounds int `json:"rounds"`
	// Detection is the time from the last contact with the old leader to the start of the election.
	// Duration is the time from then until a new leader was known. Both are in milliseconds.
	Detection float64 `json:"detection_ms"`
	Duration  float64 `json:"duration_ms"`
}

// An electionTracker counts, logs and publishes the events of the election state machine.
type electionTracker struct {
	*env
	notifier *notifier
	record   electionRecord // guarded by driver.mu
}

// handle counts an event and schedules its report. The caller must hold driver.mu.
func (et *electionTracker) handle(v *election.Event) {
	if last := et.record.add(v, time.Now()); last != nil {
		et.metrics.Election(last.Rounds, v.Took, v.Detection)
	}
	et.notifier.post(func(at time.Time) { et.report(at, v) })
}

func (et *electionTracker) report(at time.Time, v *election.Event) {
	what := &ElectionEvent{
		Kind:      v.Kind.String(),
		Term:      v.Term,
		Attempt:   int(v.Attempt),
		Reason:    v.Reason,
		Duration:  milliseconds(v.Took),
		Detection: milliseconds(v.Detection),
	}
	// Keep withheld and discarded messages out of the event log, because an attacker could cause
	// any number of them.
	if v.Kind != election.EventHeldBack && v.Kind != election.EventDiscarded {
		processEvents.add(Event{Time: at, Member: et.localID.String(), Peer: idText(v.Member), Election: what})
	}
	level := zapcore.InfoLevel
	switch v.Kind {
	case election.EventRefusedTerm, election.EventOverflow, election.EventGaveUp, election.EventDisruptive:
		level = zapcore.WarnLevel
	case election.EventHeldBack, election.EventDiscarded, election.EventLate, election.EventRound, election.EventRefused, election.EventAttemptTimeout:
		level = zapcore.DebugLevel // These events can be very frequent.
	}
	if c := et.lg.Check(level, "election: "+what.text(idText(v.Member))); c != nil {
		c.Write(et.idField(), zap.Uint64("term", v.Term))
	}
}

// A campaign identifies one round of an election by its term and candidate.
type campaign struct {
	term   uint64
	member fabric.MemberID
}

// maxRoundsCounted limits the number of rounds that are counted for one election.
const maxRoundsCounted = 64

// eventCount is the key under which election events are counted.
type eventCount struct {
	kind   election.EventKind
	reason string
}

// electionRecord accumulates election statistics and the details of the current election.
type electionRecord struct {
	counts   map[eventCount]uint64
	nominees map[fabric.MemberID]uint64 // how often this member has supported each member as the next candidate
	rounds   map[campaign]struct{}      // campaigns in the current election
	led      uint64                     // highest term known to have had a leader
	previous fabric.MemberID
	reason   string
	nominee  fabric.MemberID
	ended    uint64
	last     *LastElection
}

func (r *electionRecord) init() {
	r.counts = map[eventCount]uint64{}
	r.nominees = map[fabric.MemberID]uint64{}
	r.rounds = map[campaign]struct{}{}
}

// forget drops the statistics of members that are no longer voters.
func (r *electionRecord) forget(m *election.Members) {
	maps.DeleteFunc(r.nominees, func(id fabric.MemberID, _ uint64) bool {
		return !slices.Contains(m.Voters, id) && !slices.Contains(m.Outgoing, id)
	})
}

// add records an event. If the event completes an election, add returns its summary.
func (r *electionRecord) add(v *election.Event, now time.Time) (ended *LastElection) {
	r.counts[eventCount{v.Kind, v.Reason}]++
	switch v.Kind {
	case election.EventSuspected:
		r.reason = v.Reason
	case election.EventStarted:
		r.previous = v.Member
		r.nominee = 0
	case election.EventEndorsed:
		r.nominee = v.Member
		r.nominees[v.Member]++
	case election.EventRound:
		// Ignore campaigns for terms that already have a leader. A peer's published state can
		// announce the new leader before the vote requests of that campaign arrive.
		if v.Term > r.led && len(r.rounds) < maxRoundsCounted {
			r.rounds[campaign{v.Term, v.Member}] = struct{}{}
		}
	case election.EventElected:
		if v.Took > 0 || v.Detection > 0 {
			ended = &LastElection{
				Ended:     now,
				Term:      v.Term,
				Leader:    v.Member.String(),
				Nominee:   idText(r.nominee),
				Previous:  idText(r.previous),
				Reason:    r.reason,
				Rounds:    len(r.rounds),
				Detection: milliseconds(v.Detection),
				Duration:  milliseconds(v.Took),
			}
			r.ended++
			r.last = ended
		}
		r.led = max(r.led, v.Term)
		r.reset()
	}
	return ended
}

// reset discards the details of an election that has finished or whose end will not be observed.
func (r *electionRecord) reset() {
	clear(r.rounds)
	r.previous = 0
	r.reason = ""
	r.nominee = 0
}

// countedEvents returns the event counts sorted by kind and reason. It includes zero counts for
// known kinds and reasons that have not occurred.
func (r *electionRecord) countedEvents() (events []metrics.EventCount) {
	all := maps.Clone(r.counts)
	for kind := election.EventSuspected; kind <= election.EventRefused; kind++ {
		for _, reason := range knownReasons[kind] {
			all[eventCount{kind, reason}] += 0
		}
		if knownReasons[kind] == nil {
			all[eventCount{kind, ""}] += 0
		}
	}
	for c, n := range all {
		events = append(events, metrics.EventCount{Kind: c.kind, Reason: c.reason, Count: n})
	}
	slices.SortFunc(events, func(a, b metrics.EventCount) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Reason, b.Reason))
	})
	return events
}

// knownReasons lists the "reason" label values for each kind of event. Their counters are exported
// as 0 from the start, because a Prometheus rate query would otherwise miss their first event.
var knownReasons = map[election.EventKind][]string{
	election.EventSuspected: {"silence", "closed", "deaf", "stalled", "nobody", "campaign", "lost", "removed", "denied"},
	election.EventNominated: {"own term", "raised term"},
	election.EventFailed:    {"closed", "timeout", "restarted", "campaign"},
	election.EventHeldBack:  {"election", "leader", "disruptive"},
	election.EventAbstained: {"pledged", "late", "leads", "learner", "majority unknown", "position unknown", "restarted", "backing off", "slow disk", "term too far", "rolled back", "rollback check", "database not verified"},
}

// An ElectionEvent reports a step in an election, or a suspicion that may lead to one. Event.Peer
// is the member concerned, if any.
type ElectionEvent struct {
	// Kind names the step, for example "suspected", "started", "endorsed" (declared support for a
	// candidate), "nominated" (was chosen to campaign) or "elected".
	Kind    string `json:"kind"`
	Term    uint64 `json:"term,omitempty"`
	Attempt int    `json:"attempt,omitempty"`
	Reason  string `json:"reason,omitempty"`
	// Duration and Detection are in milliseconds.
	Duration  float64 `json:"duration_ms,omitempty"`
	Detection float64 `json:"detection_ms,omitempty"`
}

// text describes the event. who is the ID of the member concerned, or empty.
func (e *ElectionEvent) text(who string) string {
	if who == "" {
		switch e.Kind {
		case election.EventSuspected.String():
			return fmt.Sprintf("no leader is known in term %d after %.1f ms", e.Term, e.Duration)
		case election.EventStarted.String():
			return fmt.Sprintf("election started: a majority knows of no leader in term %d", e.Term)
		case election.EventGaveUp.String():
			return "no candidate campaigned while there was no leader; leaving the election to raft's timers for a while"
		}
		who = "an unknown member"
	}
	why := func(kind election.EventKind) string { return reasonSuffix(election.Explain(kind, e.Reason)) }
	switch e.Kind {
	case election.EventSuspected.String():
		return fmt.Sprintf("%s is suspected in term %d%s (detected after %.1f ms)", who, e.Term, why(election.EventSuspected), e.Duration)
	case election.EventFalseSuspicion.String():
		return fmt.Sprintf("false suspicion: %s responded after %.1f ms", who, e.Duration)
	case election.EventStarted.String():
		return fmt.Sprintf("election started: a majority suspects %s in term %d", who, e.Term)
	case election.EventEndorsed.String():
		return fmt.Sprintf("this member supports %s as the next candidate (attempt %d to replace the leader of term %d)", who, e.Attempt, e.Term)
	case election.EventNominated.String():
		return fmt.Sprintf("a majority chose this member as the candidate, so it starts a campaign %s %d", election.Explain(election.EventNominated, e.Reason), e.Term)
	case election.EventFailed.String():
		return fmt.Sprintf("the chosen candidate %s failed%s", who, why(election.EventFailed))
	case election.EventRound.String():
		return fmt.Sprintf("%s campaigns for term %d", who, e.Term)
	case election.EventElected.String():
		if e.Duration == 0 && e.Detection == 0 {
			return fmt.Sprintf("%s leads term %d", who, e.Term)
		}
		return fmt.Sprintf("%s leads term %d; the election took %.1f ms, after %.1f ms to detect the failure", who, e.Term, e.Duration, e.Detection)
	case election.EventHeldBack.String():
		return fmt.Sprintf("delaying the campaign of %s for term %d%s", who, e.Term, why(election.EventHeldBack))
	case election.EventDiscarded.String():
		return fmt.Sprintf("discarded the campaign of %s for term %d", who, e.Term)
	case election.EventAbstained.String():
		return fmt.Sprintf("this member abstains%s", why(election.EventAbstained))
	case election.EventGaveUp.String():
		return fmt.Sprintf("no candidate campaigned after %s was suspected of having failed; leaving the election to raft's timers for a while", who)
	case election.EventRefusedTerm.String():
		return fmt.Sprintf("ignoring the election state that %s broadcast, because its term %d is implausibly high", who, e.Term)
	case election.EventLate.String():
		return fmt.Sprintf("the local timer fired %.1f ms late; that time does not count as silence of peers", e.Duration)
	case election.EventDisruptive.String():
		return fmt.Sprintf("%s keeps campaigning although no majority chose it as the candidate (now for term %d); ignoring its campaigns until it stops: check its log and restart it", who, e.Term)
	case election.EventRefused.String():
		return fmt.Sprintf("dropped a response from %s with term %d, because it would depose a healthy leader or its sender is disruptive", who, e.Term)
	case election.EventAttemptTimeout.String():
		return fmt.Sprintf("adjusted the election attempt timeout to %.0f ms to match round-trip times", e.Duration)
	case election.EventOverflow.String():
		return fmt.Sprintf("passed a message from %s to raft without delay, because the queue of delayed election messages is full", who)
	}
	return fmt.Sprintf("%s about %s", e.Kind, who)
}
