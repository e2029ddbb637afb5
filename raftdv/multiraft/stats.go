package multiraft

import (
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/internal/core/groups"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// Stats describes a host. The fields from Elections on are counters that never decrease.
type Stats struct {
	// Groups is the number of replicas on the host, of which Leaders lead their group, Leaderless
	// have no usable leader, and Awake are waiting for something.
	Groups, Leaders, Leaderless, Awake int
	// Stopped is the number of replicas that have stopped and have not been removed; see Ready.Err.
	// They do not count as Groups.
	Stopped int
	// Peers is the number of other hosts, and ReachablePeers the number of those that respond.
	Peers, ReachablePeers int
	// Elections counts the campaigns for which the host was nominated.
	Elections uint64
	// Proposals counts the accepted proposals, and Retries the times that one was proposed again in
	// a later term.
	Proposals, Retries uint64
	// Batches counts the batches of Readys.
	Batches uint64
	// FramesSent and BytesSent count the frames to other hosts, including heartbeats but not
	// snapshots. FramesLost counts only frames with log entries.
	FramesSent, BytesSent, FramesLost uint64
	// MessagesSent counts the messages of all groups in those frames.
	MessagesSent uint64
	// SnapshotsSent and SnapshotBytes count the snapshots whose transfer was started.
	SnapshotsSent, SnapshotBytes uint64
}

// Stats returns the host's statistics, or their final values after Stop. It takes time proportional
// to the number of groups.
func (h *Host) Stats() Stats {
	var s groups.Stats
	err := h.do(func(c *groups.Core, _ time.Duration) error {
		s = c.Stats()
		return nil
	})
	if err != nil {
		<-h.done
		s = h.final
	}
	return Stats(s)
}

const (
	gauge   = prometheus.GaugeValue
	counter = prometheus.CounterValue
)

var statsMetrics = []struct {
	name, help string
	kind       prometheus.ValueType
	value      func(*Stats) float64
}{
	{"groups", "Replicas on the host.", gauge, func(s *Stats) float64 { return float64(s.Groups) }},
	{"leaders", "Replicas that lead their group.", gauge, func(s *Stats) float64 { return float64(s.Leaders) }},
	{"leaderless_groups", "Replicas without a usable leader.", gauge, func(s *Stats) float64 { return float64(s.Leaderless) }},
	{"awake_groups", "Replicas that are waiting for something.", gauge, func(s *Stats) float64 { return float64(s.Awake) }},
	{"stopped_groups", "Replicas that have stopped.", gauge, func(s *Stats) float64 { return float64(s.Stopped) }},
	{"peers", "Other hosts.", gauge, func(s *Stats) float64 { return float64(s.Peers) }},
	{"reachable_peers", "Other hosts that respond.", gauge, func(s *Stats) float64 { return float64(s.ReachablePeers) }},
	{"elections_total", "Campaigns for which the host was nominated.", counter, func(s *Stats) float64 { return float64(s.Elections) }},
	{"proposals_total", "Accepted proposals.", counter, func(s *Stats) float64 { return float64(s.Proposals) }},
	{"proposal_retries_total", "Proposals that were made again in a later term.", counter, func(s *Stats) float64 { return float64(s.Retries) }},
	{"batches_total", "Batches of Readys.", counter, func(s *Stats) float64 { return float64(s.Batches) }},
	{"sent_frames_total", "Frames sent, including heartbeats.", counter, func(s *Stats) float64 { return float64(s.FramesSent) }},
	{"sent_bytes_total", "Bytes in the frames sent.", counter, func(s *Stats) float64 { return float64(s.BytesSent) }},
	{"lost_frames_total", "Frames with log entries that may have been lost.", counter, func(s *Stats) float64 { return float64(s.FramesLost) }},
	{"sent_messages_total", "Messages in the frames sent.", counter, func(s *Stats) float64 { return float64(s.MessagesSent) }},
	{"sent_snapshots_total", "Snapshots whose transfer was started.", counter, func(s *Stats) float64 { return float64(s.SnapshotsSent) }},
	{"sent_snapshot_bytes_total", "Bytes in those snapshots.", counter, func(s *Stats) float64 { return float64(s.SnapshotBytes) }},
}

// A collector exports a host's Stats, routes and links.
type collector struct {
	host  *Host
	links *metrics.Links
	route *prometheus.Desc
	descs []*prometheus.Desc // one for each element of statsMetrics
}

func newCollector(h *Host) *collector {
	c := &collector{host: h}
	labels := prometheus.Labels{"host": h.self.ID.String()}
	for _, m := range statsMetrics {
		c.descs = append(c.descs, prometheus.NewDesc("raftdv_multiraft_"+m.name, m.help, nil, labels))
	}

	c.links = metrics.NewLinks(h.self.ID, netstatus.LinkSource(h.network.port.Fabrics()))
	c.route = prometheus.NewDesc("raftdv_multiraft_route",
		"1 for the fabric that carries the frames to a peer, which may be relay or none.",
		[]string{"peer", "fabric"}, labels)
	return c
}

func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		ch <- d
	}
	ch <- c.route
	c.links.Describe(ch)
}

func (c *collector) Collect(ch chan<- prometheus.Metric) {
	s := c.host.Stats()
	for i, m := range statsMetrics {
		ch <- prometheus.MustNewConstMetric(c.descs[i], m.kind, m.value(&s))
	}

	for _, p := range c.host.State().Peers {
		ch <- prometheus.MustNewConstMetric(c.route, gauge, 1, p.Member, p.Route)
	}
	c.links.Collect(ch)
}

// State returns the host's fabrics, and its routes and links to the other hosts.
func (h *Host) State() status.Member {
	port := h.network.port
	s := netstatus.Member(h.self, &h.cfg.Network, port.Fabrics(), port.RelayStats())
	s.Started = h.started
	s.RequireFabric = true

	peers := port.Peers()
	for _, id := range slices.Sorted(maps.Keys(peers)) {
		s.Peers = append(s.Peers, netstatus.Peer(id, peers[id], port.Fabrics()))
	}
	return s
}
