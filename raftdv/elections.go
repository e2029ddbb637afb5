package raftdv

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
	"github.com/raftdv/dv/raftdv/internal/metrics"
)

// An ElectionMode selects whether the transport arbitrates elections. It is a small integer whose
// String method returns "off", "observe" or "on". The zero value is ElectionsOff.
type ElectionMode = election.Mode

// The election modes.
const (
	// ElectionsOff leaves elections to raft's own timers.
	ElectionsOff ElectionMode = election.Off
	// ElectionsObserve runs the arbiter and reports its decisions, but does not act on them.
	ElectionsObserve ElectionMode = election.Observe
	// ElectionsOn lets the arbiter detect a failed leader and choose the next candidate.
	ElectionsOn ElectionMode = election.On
)

// ParseElectionMode returns the mode named "off", "observe" or "on".
func ParseElectionMode(s string) (ElectionMode, error) { return election.ParseMode(s) }

// ElectionState is what a member knows of elections.
type ElectionState struct {
	// Mode is the one in force, Wanted the one that was set, and Why says what
	// stands between the two.
	Mode           string `json:"mode"`
	ConfiguredMode string `json:"configured_mode"`
	ModeReason     string `json:"mode_reason,omitempty"`
	// Term is the highest that is known, Claimant who leads in it, if Leads, or
	// campaigns; "" if nobody.
	Term              uint64 `json:"term"`
	LeaderOrCandidate string `json:"leader_or_candidate,omitempty"`
	HasLeader         bool   `json:"has_leader"`
	// Suspected: this member suspects the claimant. Electing: an election is on.
	Suspected  bool `json:"suspected"`
	InProgress bool `json:"in_progress"`
	// AbstainReason is why this member would endorse nobody now, "" if it would.
	AbstainReason string `json:"abstain_reason,omitempty"`
	// LeaderSuspectAfter is the silence, in milliseconds, after which this member would suspect
	// its leader, if that leader has work to do. It is 0 unless another member leads.
	LeaderSuspectAfter float64 `json:"leader_suspect_after_ms,omitempty"`
	// HeldMessages counts the messages that are kept from raft now.
	HeldMessages int `json:"held_messages"`
	// Elections counts those that this member saw from their start to a leader,
	// FalseSuspicions the members that it suspected and that lived.
	Elections       uint64        `json:"elections"`
	FalseSuspicions uint64        `json:"false_suspicions"`
	Last            *LastElection `json:"last,omitempty"`
}

// LastElection is the last election that this member saw from its start to a
// leader.
type LastElection struct {
	Ended time.Time `json:"ended"`
	Term  uint64    `json:"term"`
	// Leader is who won.
	Leader string `json:"leader"`
	// Nominee is whom this member endorsed last in it, "" if nobody.
	Nominee string `json:"nominee,omitempty"`
	// Previous is the leader or candidate before, "" if there was none, and Reason
	// why this member suspected it, "" if it did not.
	Previous string `json:"previous,omitempty"`
	Reason   string `json:"reason,omitempty"`
	// Rounds are the campaigns, as far as this member was asked for its vote or
	// campaigned itself.
	Rounds int `json:"rounds"`
	// Detection is the time from the last sign of the old leader to the start
	// of the election, Took that from there to a leader. In milliseconds.
	Detection float64 `json:"detection_ms"`
	Duration  float64 `json:"duration_ms"`
}

// An electionTracker counts, logs and publishes the arbiter's events.
type electionTracker struct {
	*env
	notifier *notifier
	record   electionRecord // guarded by driver.mu
}

// handle counts an event, and has it told. mu is held.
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
	if v.Kind != election.EventHeldBack && v.Kind != election.EventDiscarded { // an attacker could make any number of them
		processEvents.add(Event{Time: at, Member: et.localID.String(), Peer: idText(v.Member), Election: what})
	}
	level := zapcore.InfoLevel
	switch v.Kind {
	case election.EventRefusedTerm, election.EventOverflow, election.EventGaveUp, election.EventDisruptive:
		level = zapcore.WarnLevel
	case election.EventHeldBack, election.EventDiscarded, election.EventLate, election.EventRound, election.EventRefused, election.EventAttemptTimeout:
		level = zapcore.DebugLevel // any number of them
	}
	if c := et.lg.Check(level, "election: "+what.text(idText(v.Member))); c != nil {
		c.Write(et.idField(), zap.Uint64("term", v.Term))
	}
}

// campaign is a round: a candidate of a term.
type campaign struct {
	term   uint64
	member fabric.MemberID
}

// maxRoundsCounted bounds the rounds that are told apart in one election.
const maxRoundsCounted = 64

// eventCount is the key under which an arbiter's events are counted.
type eventCount struct {
	kind   election.EventKind
	reason string
}

// electionRecord is what is remembered of elections.
type electionRecord struct {
	counts   map[eventCount]uint64
	nominees map[fabric.MemberID]uint64 // by member: how often this one endorsed it
	rounds   map[campaign]struct{}      // of the election that is on
	led      uint64                     // the newest term that somebody was seen to lead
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

// forget drops what is kept of members that are no more.
func (r *electionRecord) forget(m *election.Members) {
	maps.DeleteFunc(r.nominees, func(id fabric.MemberID, _ uint64) bool {
		return !slices.Contains(m.Voters, id) && !slices.Contains(m.Outgoing, id)
	})
}

// add takes an event, and returns the election that it ends, if it ends one.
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
		// A row tells who leads before the vote requests of its campaign arrive.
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

// reset forgets what was seen of an election that is over, or that nobody sees to
// its end.
func (r *electionRecord) reset() {
	clear(r.rounds)
	r.previous = 0
	r.reason = ""
	r.nominee = 0
}

// countedEvents are the events in the order in which they are shown, the usual
// reasons first, those that never happened included.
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

// knownReasons have a series from the start, so that their first event shows in
// a rate.
var knownReasons = map[election.EventKind][]string{
	election.EventSuspected: {"silence", "closed", "deaf", "stalled", "nobody", "campaign", "lost", "removed", "denied"},
	election.EventNominated: {"own term", "raised term"},
	election.EventFailed:    {"closed", "timeout", "restarted", "campaign"},
	election.EventHeldBack:  {"election", "leader", "disruptive"},
	election.EventAbstained: {"pledged", "late", "leads", "learner", "majority unknown", "position unknown", "restarted", "backing off", "slow disk", "term too far", "disk went back", "asks"},
}

// ElectionEvent: something happened in an election, or to the suspicion that may
// lead to one. The event's Peer is whom it is about, "" if nobody.
type ElectionEvent struct {
	// Kind is the name of one of package election's events.
	Kind    string `json:"kind"`
	Term    uint64 `json:"term,omitempty"`
	Attempt int    `json:"attempt,omitempty"`
	Reason  string `json:"reason,omitempty"`
	// Duration and Detection are in milliseconds.
	Duration  float64 `json:"duration_ms,omitempty"`
	Detection float64 `json:"detection_ms,omitempty"`
}

// text describes the event; who is whom it is about.
func (e *ElectionEvent) text(who string) string {
	who = cmp.Or(who, "nobody")
	switch e.Kind {
	case election.EventSuspected.String():
		return fmt.Sprintf("%s is suspected in term %d%s (%.1f ms)", who, e.Term, reasonSuffix(e.Reason), e.Duration)
	case election.EventFalseSuspicion.String():
		return fmt.Sprintf("%s was suspected and lives: it was silent for %.1f ms", who, e.Duration)
	case election.EventStarted.String():
		return fmt.Sprintf("a majority suspects %s, who had term %d", who, e.Term)
	case election.EventEndorsed.String():
		return fmt.Sprintf("this member endorses %s in attempt %d after term %d", who, e.Attempt, e.Term)
	case election.EventNominated.String():
		return fmt.Sprintf("this member is nominated and campaigns: %s %d", e.Reason, e.Term)
	case election.EventFailed.String():
		return fmt.Sprintf("nominee %s failed%s", who, reasonSuffix(e.Reason))
	case election.EventRound.String():
		return fmt.Sprintf("%s campaigns for term %d", who, e.Term)
	case election.EventElected.String():
		if e.Duration == 0 && e.Detection == 0 {
			return fmt.Sprintf("%s leads term %d", who, e.Term)
		}
		return fmt.Sprintf("%s leads term %d, %.1f ms after the start of the election, which came %.1f ms after the last sign of its predecessor", who, e.Term, e.Duration, e.Detection)
	case election.EventHeldBack.String():
		return fmt.Sprintf("campaign of %s for term %d is held back%s", who, e.Term, reasonSuffix(e.Reason))
	case election.EventDiscarded.String():
		return fmt.Sprintf("campaign of %s for term %d is discarded", who, e.Term)
	case election.EventAbstained.String():
		return fmt.Sprintf("this member abstains%s", reasonSuffix(e.Reason))
	case election.EventGaveUp.String():
		return fmt.Sprintf("no campaign came of the suspicion against %s: raft is on its own for a while", who)
	case election.EventRefusedTerm.String():
		return fmt.Sprintf("%s says term %d, too far above what is known: its row is not followed", who, e.Term)
	case election.EventLate.String():
		return fmt.Sprintf("this member's loop was late by %.1f ms: nobody is suspected for that time", e.Duration)
	case election.EventDisruptive.String():
		return fmt.Sprintf("%s campaigns again and again, for term %d now, and nobody asked it to: it is not heard as a candidate until it has stopped; look at its log, and restart it", who, e.Term)
	case election.EventRefused.String():
		return fmt.Sprintf("an answer of %s for term %d is lost: it would depose a leader that works, or is of who campaigns again and again", who, e.Term)
	case election.EventAttemptTimeout.String():
		return fmt.Sprintf("attempts of an election have %.0f ms now, as round trips go", e.Duration)
	case election.EventOverflow.String():
		return fmt.Sprintf("a message of %s passed that should have been held: too many are", who)
	}
	return fmt.Sprintf("%s about %s", e.Kind, who)
}
