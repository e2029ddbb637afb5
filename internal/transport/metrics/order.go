package metrics

import (
	"maps"

	"github.com/prometheus/client_golang/prometheus"
)

func describeOrder(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "order", name), help, append([]string{"local"}, labels...), nil)
}

func describeRelay(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "relay", name), help, append([]string{"local"}, labels...), nil)
}

func describeFollower(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "follower", name), help, []string{"local", "by"}, nil)
}

var (
	descOrderView       = describeOrder("view", "Number of the latest known view, or 0 before the first view.")
	descOrderOrigin     = describeOrder("view_origin", "Epoch of the configuration in which the current sequence of views started. When the sequence restarts, the epoch increases and view numbers start at 1 again.")
	descOrderMembers    = describeOrder("view_members", "Number of members in the latest view.")
	descOrderMember     = describeOrder("member", "1 while this member belongs to the latest view.")
	descOrderChanging   = describeOrder("changing", "1 while this member cannot send ordered frames, because a view change is in progress or its disk is far behind.")
	descOrderViews      = describeOrder("views_total", "Number of views installed on this member.")
	descOrderExclusions = describeOrder("exclusions_total", "Number of times that this member was excluded from a view and had to rejoin.")
	descOrderSent       = describeOrder("sent_total", "Number of frames that this member sent with ordered delivery.")
	descOrderDelivered  = describeOrder("delivered_total", "Number of frames delivered in order on this member.")
	descOrderNotSent    = describeOrder("not_sent_total", "Number of messages that could not use ordered delivery, by reason.", "reason")
	descOrderFaults     = describeOrder("faults_total", "Number of frames and rows from peers that violated the view or ordering protocol.")
	descOrderSkewed     = describeOrder("skewed_timestamps_total", "Number of timestamps from peers that were too far ahead of this member's clock.")

	descRelayOpen   = describeRelay("connections", "Number of connections that this member currently relays for other members.")
	descRelayMade   = describeRelay("connections_total", "Number of connections that this member has relayed for other members.")
	descRelayBytes  = describeRelay("bytes_total", "Number of bytes forwarded on relay connections that have closed.")
	descRelayDirect = describeRelay("direct_link_up", "1 while the direct link to the peer works in both directions.", "peer")
	descRelayUsed   = describeRelay("used", "1 while messages to the peer go through a relay.", "peer")

	descFollowerCommits = describeFollower("commits_total", "Number of commit index advances while clients of this member were waiting, by source: the acknowledgments of a majority (early commit) or the leader.")
	descFollowerReads   = describeFollower("reads_total", "Number of linearizable reads on this member as a follower, by source of the read index: a majority (quorum read) or the leader.")

	descConfirmations = prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "leader", "confirmations_total"),
		"Number of lease operations that needed a confirmation of leadership, by result: immediate, waited (for a majority to respond) or failed.", []string{"local", "result"}, nil)

	descRetries = prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "proposal", "retries_total"),
		"Number of proposals that were known to be lost and were retried, by reason: term_ended (the leader changed) or dropped (by Raft on the leader).", []string{"local", "reason"}, nil)

	orderDescs = []*prometheus.Desc{
		descOrderView, descOrderOrigin, descOrderMembers, descOrderMember, descOrderChanging, descOrderViews, descOrderExclusions, descOrderSent, descOrderDelivered,
		descOrderNotSent, descOrderFaults, descOrderSkewed, descRelayOpen, descRelayMade, descRelayBytes, descRelayDirect, descRelayUsed,
		descFollowerCommits, descFollowerReads, descConfirmations, descRetries,
	}
)

// Order holds the metrics of group membership, ordered delivery, relays, early commit, quorum
// reads, leadership confirmations and proposal retries.
type Order struct {
	View, Origin     uint64
	Members          int
	Member, Changing bool
	// These counters accumulate from process start. NotSent is keyed by reason.
	Views, Exclusions, Sent, Delivered, Faults, SkewedTimestamps uint64
	NotSent                                                      map[string]uint64

	RelaysOpen             int
	RelaysMade, RelayBytes uint64
	Peers                  []OrderPeer
	RoundTrips             RoundTrips
	Confirmations          Confirmations
	Retries                Retries
}

// Confirmations counts the calls of Transport.ConfirmLeader by their result.
type Confirmations struct{ Immediate, Waited, Failed uint64 }

// Retries counts the retries of Transport.Propose by their reason.
type Retries struct{ TermEnded, Dropped uint64 }

// RoundTrips counts how a follower learned of commits and served reads: directly from a majority
// (EarlyCommits, QuorumReads) or through the leader (LeaderCommits, LeaderReads).
type RoundTrips struct{ EarlyCommits, LeaderCommits, QuorumReads, LeaderReads uint64 }

// OrderPeer reports whether the direct link to a peer works, and whether messages to the peer are
// relayed.
type OrderPeer struct {
	Peer            string
	Direct, Relayed bool
}

func (m *Transport) collectOrder(ch chan<- prometheus.Metric) {
	if m.order == nil {
		return
	}
	f := m.order()
	emit := func(d *prometheus.Desc, typ prometheus.ValueType, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, typ, v, append([]string{m.local}, labels...)...)
	}
	for _, g := range []struct {
		desc *prometheus.Desc
		v    float64
	}{
		{descOrderView, float64(f.View)}, {descOrderOrigin, float64(f.Origin)}, {descOrderMembers, float64(f.Members)}, {descOrderMember, bit(f.Member)},
		{descOrderChanging, bit(f.Changing)}, {descRelayOpen, float64(f.RelaysOpen)},
	} {
		emit(g.desc, prometheus.GaugeValue, g.v)
	}
	for _, c := range []struct {
		desc *prometheus.Desc
		n    uint64
	}{
		{descOrderViews, f.Views}, {descOrderExclusions, f.Exclusions}, {descOrderSent, f.Sent}, {descOrderDelivered, f.Delivered},
		{descOrderFaults, f.Faults}, {descOrderSkewed, f.SkewedTimestamps}, {descRelayMade, f.RelaysMade}, {descRelayBytes, f.RelayBytes},
	} {
		emit(c.desc, prometheus.CounterValue, float64(c.n))
	}
	notSent := map[string]uint64{"mixed": 0, "too-large": 0, "no-view": 0, "view-changes": 0, "stalled": 0, "window": 0, "addressee": 0, "other": 0}
	maps.Copy(notSent, f.NotSent)
	for reason, n := range notSent {
		emit(descOrderNotSent, prometheus.CounterValue, float64(n), reason)
	}
	for _, c := range []struct {
		desc *prometheus.Desc
		by   string
		n    uint64
	}{
		{descFollowerCommits, "majority", f.RoundTrips.EarlyCommits}, {descFollowerCommits, "leader", f.RoundTrips.LeaderCommits},
		{descFollowerReads, "majority", f.RoundTrips.QuorumReads}, {descFollowerReads, "leader", f.RoundTrips.LeaderReads},
		{descConfirmations, "immediate", f.Confirmations.Immediate}, {descConfirmations, "waited", f.Confirmations.Waited}, {descConfirmations, "failed", f.Confirmations.Failed},
		{descRetries, "term_ended", f.Retries.TermEnded}, {descRetries, "dropped", f.Retries.Dropped},
	} {
		emit(c.desc, prometheus.CounterValue, float64(c.n), c.by)
	}
	for _, p := range f.Peers {
		emit(descRelayDirect, prometheus.GaugeValue, bit(p.Direct), p.Peer)
		emit(descRelayUsed, prometheus.GaugeValue, bit(p.Relayed), p.Peer)
	}
}
