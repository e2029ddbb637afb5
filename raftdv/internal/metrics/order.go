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

func describeTrips(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "round_trip", name), help, []string{"local", "by"}, nil)
}

var (
	descOrderView      = describeOrder("view", "Number of the newest view that is known, 0 before the first.")
	descOrderOrigin    = describeOrder("view_origin", "Epoch of the configuration in which views began. Where they begin anew it rises, and their numbers start at 1 again.")
	descOrderMembers   = describeOrder("view_members", "Members of that view.")
	descOrderMember    = describeOrder("member", "1 while this member belongs to that view.")
	descOrderChanging  = describeOrder("changing", "1 while this member sends nothing in order: the next view is being made, or its disk is far behind.")
	descOrderViews     = describeOrder("views_total", "Views that were installed here.")
	descOrderLeft      = describeOrder("left_total", "Times that this member was left out of a view, and had to begin anew.")
	descOrderSent      = describeOrder("sent_total", "Agreed frames of this member.")
	descOrderDelivered = describeOrder("delivered_total", "Agreed frames that were delivered here.")
	descOrderNotSent   = describeOrder("not_sent_total", "Messages that did not go in the agreed order, by reason.", "reason")
	descOrderFaults    = describeOrder("faults_total", "Frames and rows of peers that broke the rules of views and of the order.")
	descOrderAhead     = describeOrder("ahead_total", "Stamps of peers that were too far ahead of this member's clock.")

	descRelayOpen   = describeRelay("connections", "Connections that this member keeps for others now.")
	descRelayMade   = describeRelay("connections_total", "Connections that this member made for others.")
	descRelayBytes  = describeRelay("bytes_total", "Bytes passed on by relayed connections that have ended.")
	descRelayLinked = describeRelay("linked", "1 while this member and the peer hear each other without a relay.", "peer")
	descRelayUsed   = describeRelay("used", "1 while messages to the peer take a relay.", "peer")

	descTripCommits = describeTrips("commits_total", "Times that this member learned what is committed while its clients waited: by what a majority has on disk, or as the leader said so.")
	descTripReads   = describeTrips("reads_total", "Linearizable reads at this member while it did not lead, by who answered: a majority, or the leader.")

	descConfirmations = prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "leader", "confirmations_total"),
		"Lease operations that needed a confirmation of leadership, by result: immediate, waited (for a majority to answer) or failed.", []string{"local", "result"}, nil)

	descRetries = prometheus.NewDesc(prometheus.BuildFQName(metricsNamespace, "proposal", "retries_total"),
		"Proposals that were lost for certain and were proposed again, by reason: term_ended (the leader changed) or dropped (by the leader's raft).", []string{"local", "reason"}, nil)

	orderDescs = []*prometheus.Desc{
		descOrderView, descOrderOrigin, descOrderMembers, descOrderMember, descOrderChanging, descOrderViews, descOrderLeft, descOrderSent, descOrderDelivered,
		descOrderNotSent, descOrderFaults, descOrderAhead, descRelayOpen, descRelayMade, descRelayBytes, descRelayLinked, descRelayUsed,
		descTripCommits, descTripReads, descConfirmations, descRetries,
	}
)

// Order is what is shown of views, of the agreed order, of relays, and of commits and reads in one round trip.
type Order struct {
	View, Origin     uint64
	Members          int
	Member, Changing bool
	// Counters since the start; NotSent by reason.
	Views, Left, Sent, Delivered, Faults, Ahead uint64
	NotSent                                     map[string]uint64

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

// RoundTrips are member.RoundTrips.
type RoundTrips struct{ EarlyCommits, LeaderCommits, QuorumReads, LeaderReads uint64 }

// OrderPeer is one peer: whether it is heard directly, and whether messages to it take a relay.
type OrderPeer struct {
	Peer            string
	Linked, Relayed bool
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
		{descOrderViews, f.Views}, {descOrderLeft, f.Left}, {descOrderSent, f.Sent}, {descOrderDelivered, f.Delivered},
		{descOrderFaults, f.Faults}, {descOrderAhead, f.Ahead}, {descRelayMade, f.RelaysMade}, {descRelayBytes, f.RelayBytes},
	} {
		emit(c.desc, prometheus.CounterValue, float64(c.n))
	}
	notSent := map[string]uint64{"mixed": 0, "too-large": 0, "no-view": 0, "view-changes": 0, "window": 0, "addressee": 0, "other": 0}
	maps.Copy(notSent, f.NotSent)
	for reason, n := range notSent {
		emit(descOrderNotSent, prometheus.CounterValue, float64(n), reason)
	}
	for _, c := range []struct {
		desc *prometheus.Desc
		by   string
		n    uint64
	}{
		{descTripCommits, "majority", f.RoundTrips.EarlyCommits}, {descTripCommits, "leader", f.RoundTrips.LeaderCommits},
		{descTripReads, "majority", f.RoundTrips.QuorumReads}, {descTripReads, "leader", f.RoundTrips.LeaderReads},
		{descConfirmations, "immediate", f.Confirmations.Immediate}, {descConfirmations, "waited", f.Confirmations.Waited}, {descConfirmations, "failed", f.Confirmations.Failed},
		{descRetries, "term_ended", f.Retries.TermEnded}, {descRetries, "dropped", f.Retries.Dropped},
	} {
		emit(c.desc, prometheus.CounterValue, float64(c.n), c.by)
	}
	for _, p := range f.Peers {
		emit(descRelayLinked, prometheus.GaugeValue, bit(p.Linked), p.Peer)
		emit(descRelayUsed, prometheus.GaugeValue, bit(p.Relayed), p.Peer)
	}
}
