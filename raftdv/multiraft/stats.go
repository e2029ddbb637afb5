package multiraft

import (
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	core "github.com/raftdv/dv/internal/core/multiraft"
	"github.com/raftdv/dv/internal/transport/metrics"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/status"
)

// Stats describes a host. The fields from Elections on are counters that never decrease.
type Stats struct {
	// Groups is the number of replicas on the host.
	Groups int
	// Leaders is the number of replicas that lead their group.
	Leaders int
	// Leaderless is the number of replicas that have no usable leader.
	Leaderless int
	// Awake is the number of replicas that are waiting for something.
	Awake int
	// Stopped is the number of replicas that have stopped and have not been removed; see Ready.Err.
	// They do not count as Groups.
	Stopped int

	// Peers is the number of other hosts.
	Peers int
	// ReachablePeers is the number of other hosts that respond.
	ReachablePeers int
	// SlowDisk reports whether the host gives up leadership because its disk is slow; see
	// Config.BalanceLeaders.
	SlowDisk bool

	// Elections counts the campaigns for which the host was nominated.
	Elections uint64
	// Handovers counts the transfers of leadership that the host began because of Config.BalanceLeaders.
	Handovers uint64
	// Proposals counts the accepted proposals.
	Proposals uint64
	// Retries counts the times that a proposal was made again in a later term.
	Retries uint64
	// Resends counts the times that a proposal was sent again because the leader lacked it.
	Resends uint64
	// Batches counts the batches of Readys.
	Batches uint64

	// FramesSent counts the frames to other hosts, including heartbeats but not snapshots.
	FramesSent uint64
	// BytesSent counts the bytes in those frames.
	BytesSent uint64
	// FramesLost counts the frames with log entries that may have been lost.
	FramesLost uint64
	// MessagesSent counts the messages of all groups in the frames sent.
	MessagesSent uint64

	// SnapshotsSent counts the snapshots whose transfer was started.
	SnapshotsSent uint64
	// SnapshotBytes counts the bytes that were read for those transfers, once they have ended.
	SnapshotBytes uint64
}

// Stats returns the host's statistics, or their final values after Stop. It takes time proportional
// to the number of groups.
func (h *Host) Stats() Stats {
	var s core.Stats
	err := h.do(func(c *core.Core, _ time.Duration) error {
		s = c.Stats()
		return nil
	})
	if err != nil {
		// The inbox is closed, but the loop may not have written its final values yet.
		<-h.done
		s = h.final
	}
	return Stats(s)
}

// A statsMetric is the metric for one field of Stats.
type statsMetric struct {
	name  string
	help  string
	kind  prometheus.ValueType
	value float64
}

func gauge(name string, value int, help string) statsMetric {
	return statsMetric{name: name, help: help, kind: prometheus.GaugeValue, value: float64(value)}
}

func counter(name string, value uint64, help string) statsMetric {
	return statsMetric{name: name, help: help, kind: prometheus.CounterValue, value: float64(value)}
}

// statsMetrics returns one metric for each field of s, always in the same order.
func statsMetrics(s Stats) []statsMetric {
	slowDisk := 0
	if s.SlowDisk {
		slowDisk = 1
	}

	return []statsMetric{
		gauge("groups", s.Groups, "Replicas on the host."),
		gauge("leaders", s.Leaders, "Replicas that lead their group."),
		gauge("leaderless_groups", s.Leaderless, "Replicas without a usable leader."),
		gauge("awake_groups", s.Awake, "Replicas that are waiting for something."),
		gauge("stopped_groups", s.Stopped, "Replicas that have stopped."),
		gauge("peers", s.Peers, "Other hosts."),
		gauge("reachable_peers", s.ReachablePeers, "Other hosts that respond."),
		gauge("slow_disk", slowDisk, "1 while the host gives up leadership because its disk is slow."),

		counter("handovers_total", s.Handovers,
			"Transfers of leadership that the host began to balance leaders or to leave a slow disk."),
		counter("elections_total", s.Elections, "Campaigns for which the host was nominated."),
		counter("proposals_total", s.Proposals, "Accepted proposals."),
		counter("proposal_retries_total", s.Retries, "Proposals that were made again in a later term."),
		counter("proposal_resends_total", s.Resends, "Proposals that were sent again because the leader lacked them."),
		counter("batches_total", s.Batches, "Batches of Readys."),
		counter("sent_frames_total", s.FramesSent, "Frames sent, including heartbeats."),
		counter("sent_bytes_total", s.BytesSent, "Bytes in the frames sent."),
		counter("lost_frames_total", s.FramesLost, "Frames with log entries that may have been lost."),
		counter("sent_messages_total", s.MessagesSent, "Messages in the frames sent."),
		counter("sent_snapshots_total", s.SnapshotsSent, "Snapshots whose transfer was started."),
		counter("sent_snapshot_bytes_total", s.SnapshotBytes, "Bytes read for the snapshot transfers that have ended."),
	}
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
	labels := prometheus.Labels{"local": h.self.ID.String()}
	for _, m := range statsMetrics(Stats{}) {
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
	for i, m := range statsMetrics(c.host.Stats()) {
		ch <- prometheus.MustNewConstMetric(c.descs[i], m.kind, m.value)
	}

	for _, p := range c.host.State().Peers {
		ch <- prometheus.MustNewConstMetric(c.route, prometheus.GaugeValue, 1, p.Member.String(), p.Route)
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
	netstatus.SetNow(&s)
	return s
}
