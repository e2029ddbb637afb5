package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

var (
	electionFamilies catalog

	descElectionMode = electionFamilies.gauge("election_mode",
		"1 for the election mode in effect on this member, 0 for the others.",
		"mode")
	descElectionConfigured = electionFamilies.gauge("election_configured_mode",
		"1 for the election mode configured on this member, 0 for the others.",
		"mode")
	descElectionTerm = electionFamilies.gauge("election_term",
		"Highest known Raft term.")
	descElectionOn = electionFamilies.gauge("election_running",
		"1 while a majority suspects the leader and no successor has been elected.")
	descElectionHeld = electionFamilies.gauge("election_held_messages",
		"Number of messages currently withheld from Raft.")
	descElectionEvents = electionFamilies.counter("election_events_total",
		"Number of election events on this member, by event and, where there is one, by reason.",
		"event", "reason")
	descElectionNominees = electionFamilies.counter("election_endorsements_total",
		"Number of endorsements that this member issued, by nominee.",
		"nominee")
	descElectionSuspected = electionFamilies.gauge("election_suspected",
		"1 while this member suspects the peer.",
		"peer")
	descElectionDisruptive = electionFamilies.gauge("election_disruptive",
		"1 for ten minutes after this member has suspected the peer of causing elections.",
		"peer")
	descSuspectAfter = electionFamilies.gauge("election_suspect_after_seconds",
		"How long the peer may be silent before it is suspected. The threshold adapts to observed pauses.",
		"peer")
	descLeaderSuspectAfter = electionFamilies.gauge("election_leader_suspect_after_seconds",
		"How long a busy leader may be silent before this member suspects it. 0 unless another member is the "+
			"leader.")
	descMinLeaderSuspectAfter = electionFamilies.gauge("election_leader_suspect_after_min_seconds",
		"Value to which leader_suspect_after_seconds returns when no delays are observed.")
	descBaseLeaderSuspectAfter = electionFamilies.gauge("election_leader_suspect_after_base_seconds",
		"Value that leader_suspect_after_seconds would have if a leader's pause did not raise it for 15 minutes.")
	descCautious = electionFamilies.gauge("election_cautious_seconds",
		"How long pauses or false exits of leaders have kept this member slower to suspect one. 0 after 15 calm minutes.")
)

// electionHistograms records the elections that a member observed from start to finish.
type electionHistograms struct {
	rounds    prometheus.Histogram
	termRise  prometheus.Histogram
	took      prometheus.Histogram
	detection prometheus.Histogram
}

func newElectionHistograms(local string) electionHistograms {
	histogram := func(name string, buckets []float64, help string) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{
			Namespace:   namespace,
			Subsystem:   "election",
			Name:        name,
			Help:        help,
			ConstLabels: memberLabel(local),
			Buckets:     buckets,
		})
	}

	counts := []float64{1, 2, 3, 4, 5, 8, 16}
	times := prometheus.ExponentialBuckets(1e-3, 2, 14) // up to 8.2 s
	return electionHistograms{
		rounds: histogram("rounds", counts,
			"Number of terms per election in which this member sent or received vote requests."),
		termRise: histogram("term_rise", counts,
			"Rise of the term per election, including terms that were skipped."),
		took: histogram("duration_seconds", times,
			"Time from a majority suspecting the leader to the election of a successor."),
		detection: histogram("detection_seconds", times,
			"Time from the last contact with the leader to a majority suspecting it."),
	}
}

func (h electionHistograms) all() []prometheus.Histogram {
	return []prometheus.Histogram{h.rounds, h.termRise, h.took, h.detection}
}

// Election records a completed election. termRise is 0 if it is unknown.
func (m *Transport) Election(rounds int, termRise uint64, took, detection time.Duration) {
	m.elections.rounds.Observe(float64(rounds))
	if termRise > 0 {
		m.elections.termRise.Observe(float64(termRise))
	}
	m.elections.took.Observe(took.Seconds())
	m.elections.detection.Observe(detection.Seconds())
}

// Elections holds the election metrics of a member.
type Elections struct {
	State      election.State
	Configured election.Mode
	// Events counts election events by kind and reason. Nominees counts how often this member has
	// endorsed each nominee.
	Events   []EventCount
	Nominees map[fabric.MemberID]uint64
}

// EventCount is the number of election events of one kind and reason.
type EventCount struct {
	Kind   election.EventKind
	Reason string
	Count  uint64
}

func (m *Transport) collectElections(e emitter) {
	for _, h := range m.elections.all() {
		h.Collect(e.ch)
	}

	f, ok := m.cfg.Elections()
	if !ok {
		return
	}

	for _, mode := range []election.Mode{election.Off, election.Observe, election.On} {
		e.flag(descElectionMode, mode == f.State.Mode, mode.String())
		e.flag(descElectionConfigured, mode == f.Configured, mode.String())
	}
	e.count(descElectionTerm, f.State.Term)
	e.flag(descElectionOn, f.State.Electing)
	e.value(descElectionHeld, float64(f.State.Held))
	e.value(descLeaderSuspectAfter, f.State.LeaderSuspectAfter.Seconds())
	e.value(descMinLeaderSuspectAfter, f.State.MinLeaderSuspectAfter.Seconds())
	e.value(descBaseLeaderSuspectAfter, f.State.BaseLeaderSuspectAfter.Seconds())
	e.value(descCautious, max(f.State.Caution.Age, f.State.FalseExit.Age).Seconds())
	for _, c := range f.Events {
		e.count(descElectionEvents, c.Count, c.Kind.String(), c.Reason)
	}

	// A member can endorse itself, but is not among its peers.
	e.count(descElectionNominees, f.Nominees[m.cfg.Local], m.local)
	for _, p := range f.State.Peers {
		peer := e.with(p.ID.String())
		peer.count(descElectionNominees, f.Nominees[p.ID])
		peer.flag(descElectionSuspected, p.Suspected && f.State.Mode != election.Off)
		peer.flag(descElectionDisruptive, p.Disruptive != "")
		peer.value(descSuspectAfter, p.SuspectAfter.Seconds())
	}
}
