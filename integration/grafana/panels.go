package main

import (
	"fmt"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/units"
)

// In a query CLUSTER selects the cluster that was chosen, and MEMBERS the members that were chosen in it.
// No query makes up a value where there is no series: a member that is not scraped must not look healthy.
var boards = []board{{
	uid: "raftdv-overview", title: "raftdv / Overview",
	description: "Is the transport of an etcd cluster well, who leads, and how did elections go?",
	rows:        []row{now, history, elections, roundTrips},
}, {
	uid: "raftdv-links", title: "raftdv / Links", byMember: true,
	description: "How well does each member reach each other one?",
	rows:        []row{routes, traffic, trouble},
}}

const pair = "{{local}} → {{peer}}"

var now = row{"Now", []panel{{
	title: "Fast elections", kind: stat, width: 4, states: []state{{"off", "orange"}, {"on", "green"}},
	description: "On if all members that run etcd-dv choose a successor together. If it is off, raftdv status names the reason.",
	queries:     []query{{expr: `min(raftdv_election_mode{CLUSTER, mode="on"})`}},
}, {
	title: "Peers not reached", kind: stat, width: 4, alarm: "red",
	description: "Pairs of a member and a peer that no fabric connects, counted in each direction. The peer is down, cut off, or stock etcd.",
	queries:     []query{{expr: `sum(raftdv_route{CLUSTER, fabric=~"rafthttp|none"})`}},
}, {
	title: "Links by relay", kind: stat, width: 4, alarm: "orange",
	description: "Links that are cut and go through a third member, counted in each direction.",
	queries:     []query{{expr: `sum(raftdv_relay_used{CLUSTER})`}},
}, {
	title: "Suspected members", kind: stat, width: 4, alarm: "orange",
	description: "Members that at least one other member suspects now.",
	queries:     []query{{expr: `sum(max by (peer) (raftdv_election_suspected{CLUSTER}))`}},
}, {
	title: "Disks not mended", kind: stat, width: 4, alarm: "red",
	description: "Members that came back with less on their disk than they had, and have not caught up. They do not vote.",
	queries:     []query{{expr: `sum(max by (member) (raftdv_disk_unmended{CLUSTER}))`}},
}, {
	title: "Exposed members", kind: stat, width: 4, alarm: "red",
	description: "Members against which there is evidence that they have lied.",
	queries:     []query{{expr: `sum(max by (member) (raftdv_claims_exposed{CLUSTER}))`}},
}}}

var history = row{"Members", []panel{{
	title: "Who leads", kind: timeline, width: 24, states: []state{{"no leader", "red"}, {"follower", "blue"}, {"leader", "green"}},
	description: "What each member says of itself, with its address and its id. A gap means that it was not scraped.",
	queries: []query{{
		`(etcd_server_has_leader{CLUSTER} + etcd_server_is_leader{CLUSTER}) * ignoring (server_id) group_left (server_id) etcd_server_id{CLUSTER}`,
		"{{instance}} {{server_id}}",
	}},
}, {
	title: "Direct links", kind: timeline, width: 24, states: []state{{"peer missing", "orange"}, {"all linked", "green"}},
	description: "Whether each member and all of its peers hear each other without a relay. raftdv status names the missing peer.",
	queries:     []query{{`min without (peer) (raftdv_relay_linked{CLUSTER})`, "{{instance}} {{local}}"}},
}}}

var elections = row{"Elections", []panel{{
	title: "Time to replace a leader", kind: points, width: 12, unit: units.Seconds,
	description: "The mean of the members that saw the election. Detection: from the last sign of the leader until a majority suspects it. " +
		"Election: from then until another one leads. Empty while there was no election.",
	queries: []query{{mean("raftdv_election_detection_seconds"), "detection"}, {mean("raftdv_election_duration_seconds"), "election"}},
}, {
	title: "Rounds of an election", kind: points, width: 12, unit: units.Short,
	description: "Campaigns until somebody led. One is normal; each further one means that a nominee failed. Empty while there was no election.",
	queries:     []query{{mean("raftdv_election_rounds"), "rounds"}},
}, {
	title: "Suspicions", width: 12, unit: units.EventsPerSecond,
	description: "Why members suspect the leader or a candidate. Mostly its connection closed, it was silent, it received nothing (deaf), or its raft loop stalled. false: a member was silent and alive, from load or a bad network.",
	queries: []query{
		{`sum by (reason) (rate(raftdv_election_events_total{CLUSTER, event="suspected"}[$__rate_interval]))`, "{{reason}}"},
		{`sum(rate(raftdv_election_events_total{CLUSTER, event="false-suspicion"}[$__rate_interval]))`, "false"},
	},
}, {
	title: "Silence before a member is suspected", width: 12, unit: units.Seconds,
	description: "The longest that any member waits for this one. It grows with the pauses that were observed in the last seconds. A busy leader that hangs is noticed after the time shown as leader.",
	queries: []query{
		{`max by (peer) (raftdv_election_suspect_after_seconds{CLUSTER})`, "{{peer}}"},
		{`max(raftdv_election_leader_suspect_after_seconds{CLUSTER})`, "leader"},
	},
}}}

var roundTrips = row{"One round trip", []panel{{
	title: "Commits learned without the leader", width: 12, unit: units.PercentUnit,
	description: "Share of the commits that a follower with waiting clients learned from a majority, before the leader said so. It is zero without --dv-early-commit=on.",
	queries:     []query{{early("raftdv_round_trip_commits_total"), "{{local}}"}},
}, {
	title: "Reads answered without the leader", width: 12, unit: units.PercentUnit,
	description: "Share of a follower's linearizable reads that a majority answered, in one round trip. Empty while no client reads through a follower.",
	queries:     []query{{early("raftdv_round_trip_reads_total"), "{{local}}"}},
}}}

// fabrics are the values of raftdv_route's label.
var fabrics = []state{{"none", "red"}, {"rafthttp", "purple"}, {"relay", "orange"}, {"stream", "yellow"}, {"udp", "green"}, {"shm", "blue"}, {"verbs", "dark-blue"}}

var routes = row{"Routes", []panel{{
	title: "Which way each pair takes", kind: timeline, width: 24, states: fabrics,
	description: "The fabric that messages from a member to a peer take. rafthttp: the peer is stock etcd, or no fabric reaches it.",
	queries:     []query{{route(), pair}},
}, {
	title: "Round-trip time", width: 12, unit: units.Seconds,
	description: "Smoothed round-trip time of the fabric that is in use.",
	queries:     []query{{`raftdv_link_rtt_seconds{MEMBERS} and raftdv_route{MEMBERS} == 1`, pair + " {{fabric}}"}},
}, {
	title: "Changes to a worse fabric", width: 12, unit: units.EventsPerSecond,
	description: "Some are normal when a peer restarts. If they go on, a fabric comes and goes.",
	queries:     []query{{rate("raftdv_fallbacks_total", "", "reason"), "{{reason}}"}},
}}}

var traffic = row{"Traffic", []panel{{
	title: "Bytes sent", width: 12, unit: units.BytesPerSecondSI,
	description: "On the wire, over all fabrics.",
	queries:     []query{{rate("raftdv_wire_bytes_total", `, direction="sent"`, "local, peer"), pair}},
}, {
	title: "Raft messages sent", width: 12, unit: units.MessagesPerSecond,
	description: "By the form in which they travel: as a frame, in the row (acks), in the agreed order, or over rafthttp.",
	queries:     []query{{rate("raftdv_messages_total", `, direction="sent"`, "form"), "{{form}}"}},
}, {
	title: "Bytes that wait for an ack", width: 12, unit: units.BytesSI,
	description: "If it grows, the link or the peer is slower than the member sends.",
	queries:     []query{{`sum by (local, peer) (raftdv_queue_bytes{MEMBERS})`, pair}},
}, {
	title: "Datagrams sent again", width: 12, unit: units.PercentUnit,
	description: "Share of udp's datagrams that had to be sent again. raftdvPacketLoss fires above 2 %. Empty where udp is not used.",
	queries: []query{{
		rate("raftdv_retransmissions_total", `, fabric="udp"`, "local, peer") + " / " + rate("raftdv_wire_datagrams_total", `, fabric="udp", direction="sent"`, "local, peer"), pair,
	}},
}}}

var trouble = row{"Lost and refused", []panel{{
	title: "Frames dropped", width: 12, unit: units.EventsPerSecond,
	description: "Frames that a fabric did not take, or lost; raft sends them again. If there are some while nothing restarts, a member or the network is too slow.",
	queries:     []query{{rate("raftdv_dropped_total", "", "reason"), "{{reason}}"}},
}, {
	title: "Proposals sent again", width: 12, unit: units.EventsPerSecond,
	description: "Writes that a follower forwarded once more, as its link to the leader failed. Nothing is lost, but they take longer.",
	queries:     []query{{rate("raftdv_proposals_resent_total", "", "local"), "{{local}}"}},
}, {
	title: "Messages refused", width: 12, unit: units.EventsPerSecond,
	description: "What came in a peer's name and was not used. busy: raft takes no more proposals. A few others are normal when a member restarts.",
	queries:     []query{{rate("raftdv_refused_total", "", "reason"), "{{reason}}"}},
}, {
	title: "Packets discarded", width: 12, unit: units.PacketsPerSecond,
	description: "Packets with a bad seal, and copies of old ones. A few are normal when a member starts or stood still. If they go on, strangers send them.",
	queries:     []query{{rate("raftdv_wire_refused_total", "", "local"), "{{local}}"}},
}}}

// rate is that of a counter at the chosen members.
func rate(counter, matchers, by string) string {
	return fmt.Sprintf(`sum by (%s) (rate(%s{MEMBERS%s}[$__rate_interval]))`, by, counter, matchers)
}

// mean is that of a histogram's new observations. Elections are too rare for quantiles.
func mean(histogram string) string {
	return fmt.Sprintf(`sum(rate(%[1]s_sum{CLUSTER}[$__rate_interval])) / (sum(rate(%[1]s_count{CLUSTER}[$__rate_interval])) > 0)`, histogram)
}

// early is the share of a counter that did without the leader.
func early(counter string) string {
	return fmt.Sprintf(`sum by (local) (rate(%[1]s{CLUSTER, by="majority"}[$__rate_interval])) / (sum by (local) (rate(%[1]s{CLUSTER}[$__rate_interval])) > 0)`, counter)
}

// route is the index in fabrics of the one that is in use: a timeline shows values, not labels.
func route() string {
	var each []string
	for i, f := range fabrics {
		each = append(each, fmt.Sprintf(`%d * (raftdv_route{MEMBERS, fabric=%q} == 1)`, i, f.text))
	}
	return "max by (local, peer) (" + strings.Join(each, " or ") + ")"
}
