package metrics

import (
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/raftdv/status"
)

var (
	orderFamilies catalog

	descOrderView = orderFamilies.gauge("order_view",
		"Number of the latest known view, or 0 before the first view.")
	descOrderOrigin = orderFamilies.gauge("order_view_origin",
		"Epoch of the configuration in which the current sequence of views started. When the sequence "+
			"restarts, the epoch increases and view numbers start at 1 again.")
	descOrderMembers = orderFamilies.gauge("order_view_members",
		"Number of members in the latest view.")
	descOrderMember = orderFamilies.gauge("order_member",
		"1 while this member belongs to the latest view.")
	descOrderChanging = orderFamilies.gauge("order_changing",
		"1 while this member cannot send ordered frames, because a view change is in progress or its disk is "+
			"far behind.")
	descOrderViews = orderFamilies.counter("order_views_total",
		"Number of views installed on this member.")
	descOrderExclusions = orderFamilies.counter("order_exclusions_total",
		"Number of times that this member was excluded from a view and had to rejoin.")
	descOrderOutside = orderFamilies.gauge("order_outside_voters",
		"Number of voters that do not belong to the latest view.")
	descOrderSent = orderFamilies.counter("order_sent_total",
		"Number of appends, vote requests and leadership transfers that this member sent in the order.")
	descOrderDelivered = orderFamilies.counter("order_delivered_total",
		"Number of frames delivered in order on this member.")
	descOrderNotSent = orderFamilies.counter("order_not_sent_total",
		"Number of appends, vote requests and leadership transfers that this member sent outside the order, by "+
			"reason. The reasons addressee and catch-up are exempt from the order.",
		"reason")
	descOrderBypassing = orderFamilies.gauge("order_bypassing",
		"1 while this member sends messages outside the order that belong in it.")
	descOrderEpisodes = orderFamilies.counter("order_bypass_episodes_total",
		"Number of episodes in which this member sent messages outside the order that belong in it.")
	descOrderLongestHold = orderFamilies.gauge("order_longest_hold_seconds",
		"Longest time for which a message of this member has waited for a view or a turn.")
	descOrderComparisons = orderFamilies.counter("order_digest_comparisons_total",
		"Number of positions at which a peer's digest of the order was compared with this member's.")
	descOrderMismatches = orderFamilies.gauge("order_digest_mismatches",
		"Number of peers whose digest of the order has differed from this member's since it started.")
	descOrderWithheld = orderFamilies.counter("order_withheld_total",
		"Number of ordered messages that were not passed to Raft, because a third member had forwarded them.")
	descOrderFaults = orderFamilies.counter("order_faults_total",
		"Number of frames and rows from peers that violated the view or ordering protocol.")
	descRelayOpen = orderFamilies.gauge("relay_connections",
		"Number of connections that this member currently relays for other members.")
	descRelayMade = orderFamilies.counter("relay_connections_total",
		"Number of connections that this member has relayed for other members.")
	descRelayBytes = orderFamilies.counter("relay_bytes_total",
		"Number of bytes forwarded on relay connections that have closed.")
	descRelayDirect = orderFamilies.gauge("relay_direct_link_up",
		"1 while the direct link to the peer works in both directions.",
		"peer")
	descRelayUsed = orderFamilies.gauge("relay_used",
		"1 while messages to the peer go through a relay.",
		"peer")
	descFollowerCommits = orderFamilies.counter("follower_commits_total",
		"Number of commit index advances while clients were waiting, by source: the "+
			"acknowledgments of a majority (early commit) or the leader.",
		"by")
	descFollowerReads = orderFamilies.counter("follower_reads_total",
		"Number of linearizable reads on this member, by source of the read index: a majority (quorum read) or "+
			"the leader. Reads with which a leader tests its leadership are not counted.",
		"by")
	descConfirmations = orderFamilies.counter("leader_confirmations_total",
		"Number of lease operations that needed a confirmation of leadership, by result: immediate, waited "+
			"(for a majority to respond) or failed.",
		"result")
	descRetries = orderFamilies.counter("proposal_retries_total",
		"Number of proposals that were known to be lost and were retried, by reason: term_ended (the leader "+
			"changed) or dropped (by Raft on the leader).",
		"reason")
)

// Order holds the metrics of views, ordered delivery, relays, early commit, quorum reads, leadership
// confirmations and proposal retries.
type Order struct {
	Delivery      status.Order
	Relays        status.Relays
	Peers         []OrderPeer
	Follower      status.Follower
	Confirmations Confirmations
	Retries       Retries
}

// Confirmations counts the calls of Transport.ConfirmLeader by their result.
type Confirmations struct {
	Immediate uint64
	Waited    uint64
	Failed    uint64
}

// Retries counts the retries of Transport.Propose by their reason.
type Retries struct {
	TermEnded uint64
	Dropped   uint64
}

// OrderPeer describes how a peer is reached.
type OrderPeer struct {
	Peer    string
	Direct  bool // the direct link works
	Relayed bool // messages go through a relay
}

func (m *Transport) collectOrder(e emitter) {
	f := m.cfg.Order()
	collectDelivery(e, &f.Delivery)

	e.value(descRelayOpen, float64(f.Relays.Open))
	e.count(descRelayMade, f.Relays.Made)
	e.count(descRelayBytes, f.Relays.Bytes)
	for _, p := range f.Peers {
		e.flag(descRelayDirect, p.Direct, p.Peer)
		e.flag(descRelayUsed, p.Relayed, p.Peer)
	}

	e.count(descFollowerCommits, f.Follower.EarlyCommits, "majority")
	e.count(descFollowerCommits, f.Follower.LeaderCommits, "leader")
	e.count(descFollowerReads, f.Follower.QuorumReads, "majority")
	e.count(descFollowerReads, f.Follower.LeaderReads, "leader")

	e.count(descConfirmations, f.Confirmations.Immediate, "immediate")
	e.count(descConfirmations, f.Confirmations.Waited, "waited")
	e.count(descConfirmations, f.Confirmations.Failed, "failed")

	e.count(descRetries, f.Retries.TermEnded, "term_ended")
	e.count(descRetries, f.Retries.Dropped, "dropped")
}

func collectDelivery(e emitter, o *status.Order) {
	e.count(descOrderView, o.View)
	e.count(descOrderOrigin, o.Origin)
	e.value(descOrderMembers, float64(len(o.Members)))
	e.flag(descOrderMember, o.Member)
	e.flag(descOrderChanging, o.Changing)

	e.count(descOrderViews, o.Views)
	e.count(descOrderExclusions, o.Exclusions)
	e.count(descOrderSent, o.Sent)
	e.count(descOrderDelivered, o.Delivered)
	e.count(descOrderFaults, o.Faults)

	e.value(descOrderOutside, float64(len(o.Outside)))
	e.flag(descOrderBypassing, o.Bypassing != "")
	e.count(descOrderEpisodes, o.BypassEpisodes)
	e.value(descOrderLongestHold, o.LongestHold/1000)
	e.count(descOrderComparisons, o.Comparisons)
	e.value(descOrderMismatches, float64(len(o.Mismatches)))
	e.count(descOrderWithheld, o.Withheld)

	// A rate query would miss the first event of a series that did not exist before it.
	for _, reason := range engine.BypassReasons {
		e.count(descOrderNotSent, o.NotSent[string(reason)], string(reason))
	}
}
