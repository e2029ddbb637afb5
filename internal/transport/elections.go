package transport

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/raftdv/status"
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

// An electionTracker counts, logs and publishes the arbiter's events.
type electionTracker struct {
	*env
	notifier     *notifier
	record       electionRecord // guarded by driver.mu
	interruption interruption   // guarded by driver.mu
}

// handle counts an event and schedules its report. The caller must hold driver.mu.
func (et *electionTracker) handle(v *election.Event) {
	var termRise uint64
	if last := et.record.add(v, time.Now()); last != nil {
		termRise = last.TermRise
		et.metrics.Election(last.Rounds, termRise, v.Took, v.Detection)
	}
	et.interruption.add(v, time.Now())
	et.notifier.post(func(at time.Time) { et.report(at, v, termRise) })
}

func (et *electionTracker) report(at time.Time, v *election.Event, termRise uint64) {
	what := &status.ElectionEvent{
		Kind:      v.Kind.String(),
		Term:      v.Term,
		Attempt:   int(v.Attempt),
		Reason:    v.Reason,
		Duration:  milliseconds(v.Took),
		Detection: milliseconds(v.Detection),
		TermRise:  termRise,
	}
	event := status.Event{Time: at, Member: et.self(), Peer: v.Member, Election: what}

	// Keep withheld and discarded messages out of the event log, because an attacker could cause
	// any number of them.
	if v.Kind != election.EventHeldBack && v.Kind != election.EventDiscarded {
		et.events.add(event)
	}

	level := slog.LevelInfo
	switch v.Kind {
	case election.EventRefusedTerm, election.EventOverflow, election.EventGaveUp, election.EventDisruptive:
		level = slog.LevelWarn
	case election.EventHeldBack, election.EventDiscarded, election.EventLate,
		election.EventCampaign, election.EventRefused:
		level = slog.LevelDebug // These events can be very frequent.
	}
	if et.lg.Enabled(et.ctx, level) {
		et.lg.Log(et.ctx, level, "election: "+event.String(), et.idField(), slog.Uint64("term", v.Term))
	}
}

// A campaign is one candidate's request for votes in one term.
type campaign struct {
	term   uint64
	member fabric.MemberID
}

// maxCampaignsCounted limits the number of campaigns that are counted for one election.
const maxCampaignsCounted = 64

// eventCount is the key under which election events are counted.
type eventCount struct {
	kind   election.EventKind
	reason string
}

// electionRecord accumulates election statistics and the details of the current election.
type electionRecord struct {
	counts   map[eventCount]uint64
	nominees map[fabric.MemberID]uint64 // how often this member has endorsed each member
	led      uint64                     // highest term known to have had a leader
	ended    uint64                     // completed elections
	last     *status.LastElection

	// These fields describe the current election.
	campaigns map[campaign]struct{}
	fromTerm  uint64          // the term before the election, or 0 if it is unknown
	previous  fabric.MemberID // the leader that is being replaced
	reason    string          // why it was suspected
	nominee   fabric.MemberID
}

func (r *electionRecord) init() {
	r.counts = map[eventCount]uint64{}
	r.nominees = map[fabric.MemberID]uint64{}
	r.campaigns = map[campaign]struct{}{}
}

// forget drops the statistics of members that are no longer voters.
func (r *electionRecord) forget(m *election.Members) {
	maps.DeleteFunc(r.nominees, func(id fabric.MemberID, _ uint64) bool {
		return !slices.Contains(m.Voters, id) && !slices.Contains(m.Outgoing, id)
	})
}

// add records an event. If the event completes an election, add returns its summary.
func (r *electionRecord) add(v *election.Event, now time.Time) (ended *status.LastElection) {
	r.counts[eventCount{kind: v.Kind, reason: v.Reason}]++

	switch v.Kind {
	case election.EventSuspected:
		r.reason = v.Reason
	case election.EventStarted:
		r.fromTerm = cmp.Or(r.fromTerm, v.Term)
		r.previous = v.Member
		r.nominee = 0
	case election.EventEndorsed:
		r.nominee = v.Member
		r.nominees[v.Member]++
	case election.EventCampaign:
		// Ignore campaigns for terms that already have a leader. A peer's row can announce the new
		// leader before the vote requests of that campaign arrive.
		if v.Term > r.led && len(r.campaigns) < maxCampaignsCounted {
			r.campaigns[campaign{term: v.Term, member: v.Member}] = struct{}{}
		}
	case election.EventElected:
		if v.Took > 0 || v.Detection > 0 {
			ended = &status.LastElection{
				Ended:     now,
				Term:      v.Term,
				Leader:    v.Member,
				Nominee:   r.nominee,
				Previous:  r.previous,
				Reason:    r.reason,
				Rounds:    r.rounds(),
				Campaigns: len(r.campaigns),
				TermRise:  r.termRise(v.Term),
				Detection: milliseconds(v.Detection),
				Duration:  milliseconds(v.Took),
			}
			r.ended++
			r.last = ended
		}

		r.led = max(r.led, v.Term)
		r.reset()
		r.fromTerm = v.Term
	}
	return ended
}

// rounds returns the number of terms in which the current election has had a campaign.
func (r *electionRecord) rounds() int {
	terms := map[uint64]bool{}
	for c := range r.campaigns {
		terms[c.term] = true
	}
	return len(terms)
}

// termRise returns how far the current election has raised the term, or 0 if that is unknown.
func (r *electionRecord) termRise(term uint64) uint64 {
	if r.fromTerm == 0 || term < r.fromTerm {
		return 0
	}
	return term - r.fromTerm
}

// reset discards the details of an election that has finished or whose end will not be observed.
func (r *electionRecord) reset() {
	clear(r.campaigns)
	r.fromTerm = 0
	r.previous = 0
	r.reason = ""
	r.nominee = 0
}

// countedEvents returns the event counts sorted by kind and reason. It includes zero counts for
// those that have not occurred, because a Prometheus rate query would otherwise miss their first event.
func (r *electionRecord) countedEvents() (events []metrics.EventCount) {
	all := maps.Clone(r.counts)
	for kind := election.EventSuspected; kind <= election.EventRefused; kind++ {
		reasons := election.Reasons(kind)
		for _, reason := range reasons {
			all[eventCount{kind: kind, reason: reason}] += 0 // creates the entry if it is missing
		}
		if len(reasons) == 0 {
			all[eventCount{kind: kind}] += 0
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
