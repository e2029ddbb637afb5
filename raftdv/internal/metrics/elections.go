package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/election"
)

func describeElection(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "election", name), help, append([]string{"local"}, labels...), nil)
}

var (
	descElectionMode          = describeElection("mode", "1 for the mode in force of this member's arbiter, 0 for the others.", "mode")
	descElectionWanted        = describeElection("wanted_mode", "1 for the mode that this member was told to have, 0 for the others.", "mode")
	descElectionTerm          = describeElection("term", "Highest term that is known.")
	descElectionOn            = describeElection("running", "1 while a majority suspects the leader and nobody leads yet.")
	descElectionHeld          = describeElection("held_messages", "Messages that are kept from raft now.")
	descElectionEvents        = describeElection("events_total", "What the arbiter of this member saw and did, by reason where there is one.", "event", "reason")
	descElectionNominees      = describeElection("endorsements_total", "Endorsements that this member gave, by nominee.", "nominee")
	descElectionSuspected     = describeElection("suspected", "1 while this member suspects the peer.", "peer")
	descSuspectAfter          = describeElection("suspect_after_seconds", "Silence of the peer after which it is suspected, as adapted to the pauses that were observed.", "peer")
	descLeaderSuspectAfter    = describeElection("leader_suspect_after_seconds", "Silence after which this member would suspect its leader, if that leader has work to do. 0 unless another member leads.")
	descMinLeaderSuspectAfter = describeElection("leader_suspect_after_min_seconds", "Value to which leader_suspect_after_seconds returns when no delays are observed.")

	electionDescs = []*prometheus.Desc{
		descElectionMode, descElectionWanted, descElectionTerm, descElectionOn, descElectionHeld, descElectionEvents, descElectionNominees,
		descElectionSuspected, descSuspectAfter, descLeaderSuspectAfter, descMinLeaderSuspectAfter,
	}
)

// electionHistograms observe the elections that members saw from start to end.
type electionHistograms struct{ rounds, took, detection *prometheus.HistogramVec }

func newElectionHistograms() electionHistograms {
	histogram := func(name, help string, buckets []float64) *prometheus.HistogramVec {
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: metricsNamespace, Subsystem: "election", Name: name, Help: help, Buckets: buckets,
		}, []string{"local"})
	}
	times := prometheus.ExponentialBuckets(1e-3, 2, 14) // to 8.2 s
	return electionHistograms{
		histogram("rounds", "Campaigns in an election.", []float64{1, 2, 3, 4, 5, 8, 16}),
		histogram("duration_seconds", "From the suspicion of a majority to a leader.", times),
		histogram("detection_seconds", "From the last sign of a leader to the suspicion of a majority.", times),
	}
}

func (h electionHistograms) all() []*prometheus.HistogramVec {
	return []*prometheus.HistogramVec{h.rounds, h.took, h.detection}
}

func (h electionHistograms) describe(ch chan<- *prometheus.Desc) {
	for _, v := range h.all() {
		v.Describe(ch)
	}
}

func (h electionHistograms) collect(ch chan<- prometheus.Metric) {
	for _, v := range h.all() {
		v.Collect(ch)
	}
}

// begin starts a member's series at 0.
func (h electionHistograms) begin(local string) {
	for _, v := range h.all() {
		v.WithLabelValues(local)
	}
}

// forget ends a member's series.
func (h electionHistograms) forget(local string) {
	for _, v := range h.all() {
		v.DeleteLabelValues(local)
	}
}

// Election observes one that has ended.
func (m *Transport) Election(rounds int, took, detection time.Duration) {
	h := m.collector.elections
	h.rounds.WithLabelValues(m.local).Observe(float64(rounds))
	h.took.WithLabelValues(m.local).Observe(took.Seconds())
	h.detection.WithLabelValues(m.local).Observe(detection.Seconds())
}

// Elections is what is shown of a member's arbiter.
type Elections struct {
	State  election.State
	Wanted election.Mode
	// Events are counted by kind and reason, Nominees are how often this member endorsed each.
	Events   []EventCount
	Nominees map[fabric.MemberID]uint64
}

// EventCount is how often something happened.
type EventCount struct {
	Kind   election.EventKind
	Reason string
	Count  uint64
}

var electionModes = []election.Mode{election.Off, election.Observe, election.On}

func (m *Transport) collectElections(ch chan<- prometheus.Metric) {
	if m.elections == nil {
		return
	}
	f, ok := m.elections()
	if !ok {
		return
	}
	emit := func(d *prometheus.Desc, typ prometheus.ValueType, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, typ, v, append([]string{m.local}, labels...)...)
	}
	for _, mode := range electionModes {
		emit(descElectionMode, prometheus.GaugeValue, bit(mode == f.State.Mode), mode.String())
		emit(descElectionWanted, prometheus.GaugeValue, bit(mode == f.Wanted), mode.String())
	}
	emit(descElectionTerm, prometheus.GaugeValue, float64(f.State.Term))
	emit(descElectionOn, prometheus.GaugeValue, bit(f.State.Electing))
	emit(descElectionHeld, prometheus.GaugeValue, float64(f.State.Held))
	emit(descLeaderSuspectAfter, prometheus.GaugeValue, f.State.LeaderSuspectAfter.Seconds())
	emit(descMinLeaderSuspectAfter, prometheus.GaugeValue, f.State.MinLeaderSuspectAfter.Seconds())
	for _, c := range f.Events {
		emit(descElectionEvents, prometheus.CounterValue, float64(c.Count), c.Kind.String(), c.Reason)
	}
	emit(descElectionNominees, prometheus.CounterValue, float64(f.Nominees[m.id]), m.local)
	for _, p := range f.State.Peers {
		emit(descElectionNominees, prometheus.CounterValue, float64(f.Nominees[p.ID]), p.ID.String())
		emit(descElectionSuspected, prometheus.GaugeValue, bit(p.Suspected && f.State.Mode != election.Off), p.ID.String())
		emit(descSuspectAfter, prometheus.GaugeValue, p.SuspectAfter.Seconds(), p.ID.String())
	}
}
