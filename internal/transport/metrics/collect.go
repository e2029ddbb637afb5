package metrics

import (
	"runtime/debug"
	"slices"
	"strconv"
	"sync"

	"github.com/raftdv/dv/internal/core/wire"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
)

// metricsCollector exports the raftdv metrics of all transports in a process. A process may run
// several members, as in etcd's integration tests, so the "local" label identifies the member.
type metricsCollector struct {
	rtt       *prometheus.HistogramVec
	elections electionHistograms

	mu         sync.Mutex // guards transports
	transports []*Transport
}

const metricsNamespace = "raftdv"

// modulePath identifies this module in a binary's build information.
const modulePath = "github.com/raftdv/dv"

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "", name), help, append([]string{"local", "peer"}, labels...), nil)
}

var (
	descBuild = prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "", "build_info"),
		"Always 1. The labels give the raftdv version and the range of supported wire versions.", []string{"version", "revision", "wire_min", "wire_max"}, nil)

	descRoute     = describe("route", "1 for the fabric that currently carries messages to the peer, 0 for the others.", "fabric")
	descWire      = describe("peer_wire_version", "Wire version negotiated with the peer, or 0 if there is none yet.")
	descFallbacks = describe("fallbacks_total", "Number of route changes to a less preferred fabric, and of single messages that had to use such a fabric.", "reason")
	descMessages  = describe("messages_total", "Number of Raft messages, by the form in which they were transmitted.", "direction", "form", "type")
	descRowAcks   = describe("row_acks_total", "Number of Raft acknowledgments published in this member's row (sent) or decoded from the peer's row (received). Row updates coalesce, so fewer may be received than sent.", "direction")
	descDropped   = describe("dropped_total", "Number of frames that a fabric rejected or lost.", "lane", "reason")
	descRefused   = describe("refused_total", "Number of messages, rows and connections from the peer that were rejected.", "reason")
	descGapEvents = describe("gaps_total", "Number of times that frames from the peer were reported lost.")
	descProposals = describe("proposals_resent_total", "Number of forwarded proposals that were resent to the peer because the route failed or changed. The peer discards duplicates.")
	descRequests  = describe("http_requests_total", "Number of HTTP requests to the peer, such as forwarded lease renewals, sent as frames on the Raft route or directly to the peer URL.", "form")

	descUp        = describe("link_up", "1 if the peer is reachable over the fabric.", "fabric")
	descLinkRTT   = describe("link_rtt_seconds", "Smoothed round-trip time of the link, measured in band.", "fabric")
	descBytes     = describe("wire_bytes_total", "Number of bytes on the wire.", "fabric", "direction")
	descDatagrams = describe("wire_datagrams_total", "Number of datagrams on the wire, for fabrics that use datagrams.", "fabric", "direction")
	descResent    = describe("retransmissions_total", "Number of retransmitted packets.", "fabric")
	descRejected  = describe("wire_refused_total", "Number of received packets that were discarded because of failed authentication, replay or an unknown format.", "fabric")
	descRows      = describe("rows_total", "Number of row updates.", "fabric", "direction")

	descFrames      = describe("frames_total", "Number of frames sent and delivered.", "fabric", "lane", "direction")
	descTickets     = describe("tickets_total", "Number of sent frames that were acknowledged by the peer's fabric or lost.", "fabric", "lane", "outcome")
	descNoCredit    = describe("no_credit_total", "Number of frames that the link rejected for lack of flow-control credit.", "fabric", "lane")
	descQueueFrames = describe("queue_frames", "Number of frames accepted for sending and not yet acknowledged.", "fabric", "lane")
	descQueueBytes  = describe("queue_bytes", "Number of bytes accepted for sending and not yet acknowledged.", "fabric", "lane")
	descCredit      = describe("credit_bytes", "Remaining flow-control credit in bytes.", "fabric", "lane")
	descLaneRTT     = describe("rtt_smoothed_seconds", "Smoothed time from sending a frame to its acknowledgment.", "fabric", "lane")
	descGapFrames   = describe("gap_frames_total", "Number of frames from the peer that were reported lost.", "fabric", "lane")

	collectedDescs = []*prometheus.Desc{
		descBuild, descRoute, descWire, descFallbacks, descMessages, descRowAcks, descDropped, descRefused, descGapEvents, descProposals, descRequests,
		descUp, descLinkRTT, descBytes, descDatagrams, descResent, descRejected, descRows,
		descFrames, descTickets, descNoCredit, descQueueFrames, descQueueBytes, descCredit, descLaneRTT, descGapFrames,
	}
)

func newMetricsCollector() *metricsCollector {
	return &metricsCollector{elections: newElectionHistograms(), rtt: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Namespace: metricsNamespace, Name: "rtt_seconds",
		Help:    "Smoothed time from sending a frame to its acknowledgment by the peer's fabric, sampled once a second.",
		Buckets: prometheus.ExponentialBuckets(5e-6, 2, 20), // up to 2.6 s
	}, []string{"local", "peer", "fabric", "lane"})}
}

func (c *metricsCollector) add(m *Transport) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.transports = append(c.transports, m)
}

// remove unregisters m and reports whether no other transport has the same member ID.
func (c *metricsCollector) remove(m *Transport) (last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.transports = slices.DeleteFunc(c.transports, func(x *Transport) bool { return x == m })
	return !slices.ContainsFunc(c.transports, func(x *Transport) bool { return x.local == m.local })
}

// Describe implements prometheus.Collector.
func (c *metricsCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range collectedDescs {
		ch <- d
	}
	for _, d := range slices.Concat(electionDescs, orderDescs, diskDescs, auditDescs) {
		ch <- d
	}
	c.elections.describe(ch)
	c.rtt.Describe(ch)
}

// Collect implements prometheus.Collector. It does not hold c.mu while it queries transports and
// ports.
func (c *metricsCollector) Collect(ch chan<- prometheus.Metric) {
	c.rtt.Collect(ch)
	c.elections.collect(ch)
	version, revision := buildVersion()
	ch <- prometheus.MustNewConstMetric(descBuild, prometheus.GaugeValue, 1, version, revision, strconv.Itoa(wire.VersionMin), strconv.Itoa(wire.VersionMax))
	c.mu.Lock()
	transports := slices.Clone(c.transports)
	c.mu.Unlock()
	seen := map[string]bool{}
	for _, m := range transports {
		if seen[m.local] { // duplicate series would fail the whole scrape
			continue
		}
		seen[m.local] = true
		m.collectElections(ch)
		m.collectOrder(ch)
		m.collectDisks(ch)
		m.collectAudit(ch)
		for _, p := range m.snapshot() {
			p.collect(emitter{ch, m.local, p.peer})
		}
		m.visitLinks(func(p *Peer, name string, l *fabric.LinkStats) {
			collectLink(emitter{ch, m.local, p.peer}, name, l)
		})
	}
}

var buildVersion = sync.OnceValues(func() (version, revision string) {
	version, revision = "unknown", "unknown"
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return version, revision
	}
	for _, m := range append([]*debug.Module{&info.Main}, info.Deps...) {
		if m.Path == modulePath && m.Version != "" {
			version = m.Version
		}
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" && info.Main.Path == modulePath {
			revision = s.Value
		}
	}
	return version, revision
})

// An emitter sends the metrics of one peer to a channel.
type emitter struct {
	ch          chan<- prometheus.Metric
	local, peer string
}

func (e emitter) gauge(d *prometheus.Desc, v float64, labels ...string) {
	e.ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, append([]string{e.local, e.peer}, labels...)...)
}

func (e emitter) counter(d *prometheus.Desc, v uint64, labels ...string) {
	e.ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), append([]string{e.local, e.peer}, labels...)...)
}

func bit(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func (p *Peer) collect(e emitter) {
	p.collectRoute(e)
	e.gauge(descWire, float64(p.wire()))
	for reason, name := range fallbackNames {
		e.counter(descFallbacks, p.fallbacks[reason].Load(), name)
	}
	p.collectMessages(e)
	for lane := range p.drops {
		for reason := range p.drops[lane] {
			e.counter(descDropped, p.drops[lane][reason].Load(), fabric.Lane(lane).String(), DropReason(reason).String())
		}
	}
	for reason := range p.refusals {
		e.counter(descRefused, p.refusals[reason].Load(), wire.RefuseReason(reason).String())
	}
	e.counter(descGapEvents, p.gaps.Load())
	e.counter(descProposals, p.resent.Load())
	e.counter(descRequests, p.requests.framed.Load(), "frame")
	e.counter(descRequests, p.requests.direct.Load(), "direct")
}

func (p *Peer) collectRoute(e emitter) {
	inUse := None
	if name := p.routeInUse.Load(); name != nil {
		inUse = *name
	}
	ports := append(slices.Clone(p.t.fabrics), Rafthttp, None)
	if !slices.Contains(ports, inUse) {
		ports = append(ports, inUse)
	}
	for _, port := range ports {
		e.gauge(descRoute, bit(port == inUse), port)
	}
}

// collectMessages exports the message counters. It omits zero counters, because most label
// combinations never occur.
func (p *Peer) collectMessages(e emitter) {
	for d := range p.messages {
		rows := uint64(0)
		for f := range p.messages[d] {
			for t := range p.messages[d][f] {
				n := p.messages[d][f][t].Load()
				if n == 0 {
					continue
				}
				e.counter(descMessages, n, directionNames[d], formNames[f], typeName(t))
				if Form(f) == FormRow {
					rows += n
				}
			}
		}
		e.counter(descRowAcks, rows, directionNames[d])
	}
}

func collectLink(e emitter, name string, l *fabric.LinkStats) {
	e.gauge(descUp, bit(l.Up), name)
	e.gauge(descLinkRTT, l.RTT.Seconds(), name)
	e.counter(descBytes, l.BytesSent, name, directionNames[sending])
	e.counter(descBytes, l.BytesReceived, name, directionNames[receiving])
	e.counter(descDatagrams, l.DatagramsSent, name, directionNames[sending])
	e.counter(descDatagrams, l.DatagramsReceived, name, directionNames[receiving])
	e.counter(descResent, l.Retransmissions, name)
	e.counter(descRejected, l.Refused, name)
	e.counter(descRows, l.RowsSent, name, directionNames[sending])
	e.counter(descRows, l.RowsReceived, name, directionNames[receiving])
	for lane := range fabric.Lane(fabric.Lanes) {
		collectLane(e, name, lane.String(), &l.Lane[lane])
	}
}

func collectLane(e emitter, name, lane string, l *fabric.LaneStats) {
	e.counter(descFrames, l.Sent, name, lane, directionNames[sending])
	e.counter(descFrames, l.Delivered, name, lane, directionNames[receiving])
	e.counter(descTickets, l.Acked, name, lane, "acked")
	e.counter(descTickets, l.Lost, name, lane, "lost")
	e.counter(descNoCredit, l.NoCredit, name, lane)
	e.gauge(descQueueFrames, float64(l.Queued), name, lane)
	e.gauge(descQueueBytes, float64(l.QueuedBytes), name, lane)
	e.gauge(descCredit, float64(l.CreditBytes), name, lane)
	e.gauge(descLaneRTT, l.RTT.Seconds(), name, lane)
	e.counter(descGapFrames, l.Gaps, name, lane)
}
