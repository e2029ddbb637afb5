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

const (
	gauge   = prometheus.GaugeValue
	counter = prometheus.CounterValue
)

// statsMetrics has one metric for each field of Stats.
var statsMetrics = []struct {
	name  string
	help  string
	kind  prometheus.ValueType
	value func(*Stats) float64
}{
	{
		name:  "groups",
		help:  "Replicas on the host.",
		kind:  gauge,
		value: func(s *Stats) float64 { return float64(s.Groups) },
	},
	{
		name:  "leaders",
		help:  "Replicas that lead their group.",
		kind:  gauge,
		value: func(s *Stats) float64 { return float64(s.Leaders) },
	},
	{
		name:  "leaderless_groups",
		help:  "Replicas without a usable leader.",
		kind:  gauge,
		value: func(s *Stats) float64 { return float64(s.Leaderless) },
	},
	{
		name:  "awake_groups",
		help:  "Replicas that are waiting for something.",
		kind:  gauge,
		value: func(s *Stats) float64 { return float64(s.Awake) },
	},
	{
		name:  "stopped_groups",
		help:  "Replicas that have stopped.",
		kind:  gauge,
		value: func(s *Stats) float64 { return float64(s.Stopped) },
	},
	{
		name:  "peers",
		help:  "Other hosts.",
		kind:  gauge,
		value: func(s *Stats) float64 { return float64(s.Peers) },
	},
	{
		name:  "reachable_peers",
		help:  "Other hosts that respond.",
		kind:  gauge,
		value: func(s *Stats) float64 { return float64(s.ReachablePeers) },
	},
	{
		name: "slow_disk",
		help: "1 while the host gives up leadership because its disk is slow.",
		kind: gauge,
		value: func(s *Stats) float64 {
			if s.SlowDisk {
				return 1
			}
			return 0
		},
	},
	{
		name:  "handovers_total",
		help:  "Transfers of leadership that the host began to balance leaders or to leave a slow disk.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.Handovers) },
	},
	{
		name:  "elections_total",
		help:  "Campaigns for which the host was nominated.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.Elections) },
	},
	{
		name:  "proposals_total",
		help:  "Accepted proposals.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.Proposals) },
	},
	{
		name:  "proposal_retries_total",
		help:  "Proposals that were made again in a later term.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.Retries) },
	},
	{
		name:  "proposal_resends_total",
		help:  "Proposals that were sent again because the leader lacked them.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.Resends) },
	},
	{
		name:  "batches_total",
		help:  "Batches of Readys.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.Batches) },
	},
	{
		name:  "sent_frames_total",
		help:  "Frames sent, including heartbeats.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.FramesSent) },
	},
	{
		name:  "sent_bytes_total",
		help:  "Bytes in the frames sent.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.BytesSent) },
	},
	{
		name:  "lost_frames_total",
		help:  "Frames with log entries that may have been lost.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.FramesLost) },
	},
	{
		name:  "sent_messages_total",
		help:  "Messages in the frames sent.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.MessagesSent) },
	},
	{
		name:  "sent_snapshots_total",
		help:  "Snapshots whose transfer was started.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.SnapshotsSent) },
	},
	{
		name:  "sent_snapshot_bytes_total",
		help:  "Bytes read for the snapshot transfers that have ended.",
		kind:  counter,
		value: func(s *Stats) float64 { return float64(s.SnapshotBytes) },
	},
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
		ch <- prometheus.MustNewConstMetric(c.route, gauge, 1, p.Member.String(), p.Route)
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
