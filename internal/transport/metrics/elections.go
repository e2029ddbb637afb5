package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
)

func describeElection(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "election", name), help, append([]string{"local"}, labels...), nil)
}

var (
	descElectionMode          = describeElection("mode", "1 for the election mode in effect on this member, 0 for the others.", "mode")
	descElectionConfigured    = describeElection("configured_mode", "1 for the election mode configured on this member, 0 for the others.", "mode")
	descElectionTerm          = describeElection("term", "Highest known Raft term.")
	descElectionOn            = describeElection("running", "1 while a majority suspects the leader and no successor has been elected.")
	descElectionHeld          = describeElection("held_messages", "Number of messages currently withheld from Raft.")
	descElectionEvents        = describeElection("events_total", "Number of election events on this member, by event and, where there is one, by reason.", "event", "reason")
	descElectionNominees      = describeElection("endorsements_total", "Number of endorsements that this member issued, by nominee.", "nominee")
	descElectionSuspected     = describeElection("suspected", "1 while this member suspects the peer.", "peer")
	descSuspectAfter          = describeElection("suspect_after_seconds", "How long the peer may be silent before it is suspected. The threshold adapts to observed pauses.", "peer")
	descLeaderSuspectAfter    = describeElection("leader_suspect_after_seconds", "How long a busy leader may be silent before this member suspects it. 0 unless another member is the leader.")
	descMinLeaderSuspectAfter = describeElection("leader_suspect_after_min_seconds", "Value to which leader_suspect_after_seconds returns when no delays are observed.")

	electionDescs = []*prometheus.Desc{
		descElectionMode, descElectionConfigured, descElectionTerm, descElectionOn, descElectionHeld, descElectionEvents, descElectionNominees,
		descElectionSuspected, descSuspectAfter, descLeaderSuspectAfter, descMinLeaderSuspectAfter,
	}
)

// electionHistograms records the elections that a member observed from start to finish.
type electionHistograms struct{ rounds, took, detection *prometheus.HistogramVec }

func newElectionHistograms() electionHistograms {
	histogram := func(name, help string, buckets []float64) *prometheus.HistogramVec {
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Namespace: metricsNamespace, Subsystem: "election", Name: name, Help: help, Buckets: buckets,
		}, []string{"local"})
	}
	times := prometheus.ExponentialBuckets(1e-3, 2, 14) // up to 8.2 s
	return electionHistograms{
		histogram("rounds", "Number of campaigns per election.", []float64{1, 2, 3, 4, 5, 8, 16}),
		histogram("duration_seconds", "Time from a majority suspecting the leader to the election of a successor.", times),
		histogram("detection_seconds", "Time from the last contact with the leader to a majority suspecting it.", times),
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

// begin creates a member's series with a count of 0.
func (h electionHistograms) begin(local string) {
	for _, v := range h.all() {
		v.WithLabelValues(local)
	}
}

// forget deletes a member's series.
func (h electionHistograms) forget(local string) {
	for _, v := range h.all() {
		v.DeleteLabelValues(local)
	}
}

// Election records a completed election.
func (m *Transport) Election(rounds int, took, detection time.Duration) {
	h := m.collector.elections
	h.rounds.WithLabelValues(m.local).Observe(float64(rounds))
	h.took.WithLabelValues(m.local).Observe(took.Seconds())
	h.detection.WithLabelValues(m.local).Observe(detection.Seconds())
}

// Elections holds the election metrics of a member.
type Elections struct {
	State      election.State
	Configured election.Mode
	// Events counts election events by kind and reason. Nominees counts how often this member has
	// supported each member as the next candidate.
	Events   []EventCount
	Nominees map[fabric.MemberID]uint64
}

// EventCount is the number of election events of one kind and reason.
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
		emit(descElectionConfigured, prometheus.GaugeValue, bit(mode == f.Configured), mode.String())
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
