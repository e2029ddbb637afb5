package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
)

var (
	linkFamilies catalog

	descUp = linkFamilies.gauge("link_up",
		"1 if the peer is reachable over the fabric.",
		"peer", "fabric")
	descLinkRTT = linkFamilies.gauge("link_rtt_seconds",
		"Smoothed round-trip time of the link, measured in band.",
		"peer", "fabric")
	descBytes = linkFamilies.counter("wire_bytes_total",
		"Number of bytes on the wire.",
		"peer", "fabric", "direction")
	descDatagrams = linkFamilies.counter("wire_datagrams_total",
		"Number of datagrams on the wire, for fabrics that use datagrams.",
		"peer", "fabric", "direction")
	descResent = linkFamilies.counter("retransmissions_total",
		"Number of retransmitted packets.",
		"peer", "fabric")
	descRejected = linkFamilies.counter("wire_refused_total",
		"Number of received packets that were discarded because of failed authentication, replay or an "+
			"unknown format.",
		"peer", "fabric")
	descRows = linkFamilies.counter("rows_total",
		"Number of row updates.",
		"peer", "fabric", "direction")
	descFrames = linkFamilies.counter("frames_total",
		"Number of frames sent and delivered.",
		"peer", "fabric", "lane", "direction")
	descTickets = linkFamilies.counter("tickets_total",
		"Number of sent frames that were acknowledged by the peer's fabric or lost.",
		"peer", "fabric", "lane", "outcome")
	descNoCredit = linkFamilies.counter("no_credit_total",
		"Number of frames that the link rejected for lack of flow-control credit.",
		"peer", "fabric", "lane")
	descQueueFrames = linkFamilies.gauge("queue_frames",
		"Number of frames accepted for sending and not yet acknowledged.",
		"peer", "fabric", "lane")
	descQueueBytes = linkFamilies.gauge("queue_bytes",
		"Number of bytes accepted for sending and not yet acknowledged.",
		"peer", "fabric", "lane")
	descCredit = linkFamilies.gauge("credit_bytes",
		"Remaining flow-control credit in bytes.",
		"peer", "fabric", "lane")
	descLaneRTT = linkFamilies.gauge("rtt_smoothed_seconds",
		"Smoothed time from sending a frame to its acknowledgment.",
		"peer", "fabric", "lane")
	descGapFrames = linkFamilies.counter("gap_frames_total",
		"Number of frames from the peer that were reported lost.",
		"peer", "fabric", "lane")
)

// A LinkSource calls visit for each fabric that reports statistics. It must be safe for concurrent use.
type LinkSource func(visit func(fabric string, stats fabric.StatsReporter))

// A linkVisitor receives the statistics of one link and the name of its fabric.
type linkVisitor func(name string, link *fabric.LinkStats)

func (s LinkSource) visitLinks(visit linkVisitor) {
	s(func(name string, r fabric.StatsReporter) {
		stats := r.Stats(nil)
		for i := range stats {
			visit(name, &stats[i])
		}
	})
}

// Links is a prometheus.Collector for the links and lanes of one member. It knows nothing of raft. A
// Transport includes one.
type Links struct {
	descs descriptors
	visit func(linkVisitor)
}

// NewLinks returns a collector, which the caller registers.
func NewLinks(local fabric.MemberID, source LinkSource) *Links {
	return newLinks(local, source.visitLinks)
}

func newLinks(local fabric.MemberID, visit func(linkVisitor)) *Links {
	return &Links{descs: newDescriptors(local.String(), linkFamilies), visit: visit}
}

// Describe implements prometheus.Collector.
func (l *Links) Describe(ch chan<- *prometheus.Desc) { l.descs.describe(ch) }

// Collect implements prometheus.Collector.
func (l *Links) Collect(ch chan<- prometheus.Metric) {
	e := emitter{ch: ch, descs: l.descs}
	l.visit(func(name string, link *fabric.LinkStats) {
		collectLink(e.with(link.Peer.String(), name), link)
	})
}

func collectLink(e emitter, l *fabric.LinkStats) {
	e.flag(descUp, l.Up)
	e.value(descLinkRTT, l.RTT.Seconds())
	e.count(descResent, l.Retransmissions)
	e.count(descRejected, l.Refused)

	sent := e.with(directionNames[sending])
	sent.count(descBytes, l.BytesSent)
	sent.count(descDatagrams, l.DatagramsSent)
	sent.count(descRows, l.RowsSent)

	received := e.with(directionNames[receiving])
	received.count(descBytes, l.BytesReceived)
	received.count(descDatagrams, l.DatagramsReceived)
	received.count(descRows, l.RowsReceived)

	for lane := range fabric.Lane(fabric.Lanes) {
		collectLane(e.with(lane.String()), &l.Lane[lane])
	}
}

func collectLane(e emitter, l *fabric.LaneStats) {
	e.count(descFrames, l.Sent, directionNames[sending])
	e.count(descFrames, l.Delivered, directionNames[receiving])
	e.count(descTickets, l.Acked, "acked")
	e.count(descTickets, l.Lost, "lost")
	e.count(descNoCredit, l.NoCredit)
	e.count(descGapFrames, l.Gaps)

	e.value(descQueueFrames, float64(l.Queued))
	e.value(descQueueBytes, float64(l.QueuedBytes))
	e.value(descCredit, float64(l.CreditBytes))
	e.value(descLaneRTT, l.RTT.Seconds())
}
