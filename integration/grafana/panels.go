package main

import (
	"fmt"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/units"
)

// boards defines the dashboards. In a query, CLUSTER expands to a matcher for the selected cluster,
// and MEMBERS to matchers for the selected members. No query substitutes a default for a missing
// series, because a member that is not scraped must not look healthy.
var boards = []board{{
	uid: "raftdv-overview", title: "raftdv / Overview",
	description: "Whether an etcd cluster works, who leads it, and which member is at fault.",
	rows:        []row{verdicts, history, resources, balancers, elections, roundTrips, order},
}, {
	uid: "raftdv-links", title: "raftdv / Links", byMember: true,
	description: "Route, latency, traffic and losses for each pair of members.",
	rows:        []row{routes, traffic, trouble},
}}

// These legends are for the results of named.
const (
	memberName = "{{member_name}}"
	localName  = "{{local_name}}"
	pair       = "{{local_name}} → {{peer_name}}"
)

var resources = row{title: "CPU and network", collapsed: true, panels: []panel{{
	title: "CPU wait", width: 12, unit: units.PercentUnit,
	description: "Share of the time in which each member could not run when it wanted to.",
	queries:     []query{{ofEachMember("raftdv_health_cpu_wait_ratio"), memberName}},
}, {
	title: "Packet loss", width: 12, unit: units.PercentUnit,
	description: "Share of packets that each member's worst link loses, with both ends of that link. " +
		"It is zero unless a link is lossy.",
	queries: []query{{
		`label_join(max by (name, peer_name) (raftdv_health_loss_ratio{CLUSTER}), "link", " ", "name", "peer_name")`,
		"{{link}}",
	}},
}}}

var balancers = row{title: "Load balancers and draining", collapsed: true, panels: []panel{{
	title: "Check for load balancers", kind: timeline, width: 24,
	states: []state{{"passes", "green"}, {"fails", "orange"}},
	description: "The answer of /dv/serving. A member that fails the check refuses clients only with " +
		"--dv-drain=on.",
	queries: []query{{ofEachMember("raftdv_health_draining"), memberName}},
}}}

var elections = row{title: "Elections", collapsed: true, panels: []panel{
	{
		title: "Fast elections", kind: stat, width: 8, states: []state{{"off", "blue"}, {"on", "green"}},
		description: "On if fast elections are in effect on all members that run etcd-dv. " +
			"If they are off, raftdv status --details shows the reason.",
		queries: []query{{expr: `min(raftdv_election_mode{CLUSTER, mode="on"})`}},
	},
	{
		title: "Suspected members", kind: stat, width: 8, alarm: "orange",
		description: "Members that at least one other member currently suspects to have failed.",
		queries:     []query{{expr: `sum(max by (peer) (raftdv_election_suspected{CLUSTER}))`}},
	},
	{
		title: "Transfers for health", kind: stat, width: 8, alarm: "orange",
		description: "Transfers of leadership that members have begun in the last hour because of their health.",
		queries:     []query{{expr: `round(sum(increase(raftdv_health_leader_transfers_total{CLUSTER}[1h])))`}},
	},
	{
		title: "Time to replace a leader", kind: points, width: 12, unit: units.Seconds,
		description: "Time from the last contact with the leader until a successor is elected, as a mean over the " +
			"members that observed it. Detection is the part until a majority suspects the leader. " +
			"Empty if there was no election.",
		queries: []query{
			{mean("raftdv_election_detection_seconds") + " + " + mean("raftdv_election_duration_seconds"), "total"},
			{mean("raftdv_election_detection_seconds"), "of which detection"},
		},
	},
	{
		title: "Rounds per election",
		kind:  points,
		width: 12,
		unit:  units.Short,
		description: "A round is a term in which votes were requested. One is normal, and more mean that a " +
			"candidate failed or that votes were late or split. The term rises further if nominees skip terms, " +
			"as they do on slow networks. Empty if there was no election.",
		queries: []query{
			{mean("raftdv_election_rounds"), "rounds"},
			{mean("raftdv_election_term_rise"), "rise of the term"},
		},
	},
	{
		title:       "Suspicions",
		width:       12,
		unit:        units.EventsPerSecond,
		description: "Why members suspect the leader or a candidate. Usually its connection closed, it was silent, it stopped receiving, or its Raft loop stalled. The series false counts members that were silent but alive, because of load or a bad network.",
		queries: []query{
			{`sum by (reason) (rate(raftdv_election_events_total{CLUSTER, event="suspected"}[$__rate_interval]))`, "{{reason}}"},
			{`sum(rate(raftdv_election_events_total{CLUSTER, event="false-suspicion"}[$__rate_interval]))`, "false"},
		},
	},
	{
		title:       "Suspicion threshold",
		width:       12,
		unit:        units.Seconds,
		description: "The longest silence that any member tolerates from each peer. The threshold grows with recently observed pauses. The series leader shows how long it takes to detect that a busy leader hangs.",
		queries: []query{
			{named(`max by (peer) (raftdv_election_suspect_after_seconds{CLUSTER})`, "peer"), "{{peer_name}}"},
			{`max(raftdv_election_leader_suspect_after_seconds{CLUSTER})`, "leader"},
		},
	},
}}

var roundTrips = row{title: "Early commits and quorum reads", collapsed: true, panels: []panel{
	{
		title:       "Early commits",
		width:       12,
		unit:        units.PercentUnit,
		description: "Fraction of commits that a follower learned from a majority before the leader announced them. It is zero while a voter lacks early commit or lags.",
		queries:     []query{{named(early("raftdv_follower_commits_total"), "local"), localName}},
	},
	{
		title:       "Quorum reads",
		width:       12,
		unit:        units.PercentUnit,
		description: "Fraction of a member's linearizable reads that a majority confirmed in one round trip. Empty if no client reads.",
		queries:     []query{{named(early("raftdv_follower_reads_total"), "local"), localName}},
	},
}}

var order = row{title: "Ordered delivery", collapsed: true, panels: []panel{{
	title: "Members bypassing", kind: stat, width: 8, alarm: "orange",
	description: "Members that currently send messages outside the order that belong in it. " +
		"All panels in this row show zero without --dv-delivery=ordered.",
	queries: []query{{expr: `sum(raftdv_order_bypassing{CLUSTER})`}},
}, {
	title: "Voters outside the view", kind: stat, width: 8, alarm: "orange",
	description: "Voters that are down, slow or unreachable. Messages to them travel outside the order.",
	queries:     []query{{expr: `max(raftdv_order_outside_voters{CLUSTER})`}},
}, {
	title: "Digest mismatches", kind: stat, width: 8, alarm: "red",
	description: "Member pairs that have delivered different messages at one position, counted per direction.",
	queries:     []query{{expr: `sum(raftdv_order_digest_mismatches{CLUSTER})`}},
}, {
	title: "Messages in and outside the order", width: 12, unit: units.MessagesPerSecond,
	description: "Appends, vote requests and leadership transfers. The reasons addressee and catch-up are exempt " +
		"from the order. All others belong to an episode of bypassing.",
	queries: []query{
		{`sum(rate(raftdv_order_sent_total{CLUSTER}[$__rate_interval]))`, "in the order"},
		{`sum by (reason) (rate(raftdv_order_not_sent_total{CLUSTER}[$__rate_interval]))`, "{{reason}}"},
	},
}, {
	title: "Episodes of bypassing", width: 12, unit: units.Short,
	description: "Episodes in which a member gave up the order to stay available. Its log gives the reason.",
	queries: []query{
		{named(`sum by (local) (increase(raftdv_order_bypass_episodes_total{CLUSTER}[$__rate_interval]))`, "local"), localName},
	},
}, {
	title: "Longest wait for the order", width: 12, unit: units.Seconds,
	description: "The longest time for which a message has waited for a view or a turn since the member started.",
	queries:     []query{{named(`max by (local) (raftdv_order_longest_hold_seconds{CLUSTER})`, "local"), localName}},
}, {
	title: "Digest comparisons", width: 12, unit: units.EventsPerSecond,
	description: "Positions at which a member compared its digest with a peer's. It is zero while nobody writes.",
	queries: []query{
		{named(`sum by (local) (rate(raftdv_order_digest_comparisons_total{CLUSTER}[$__rate_interval]))`, "local"), localName},
	},
}}}

// fabrics lists the values of the "fabric" label of raftdv_route.
var fabrics = []state{
	{"none", "red"}, {"rafthttp", "purple"}, {"relay", "orange"}, {"stream", "yellow"}, {"udp", "green"},
	{"shm", "blue"}, {"verbs", "dark-blue"},
}

var routes = row{title: "Routes", panels: []panel{
	{
		title:       "Route per member pair",
		kind:        timeline,
		width:       24,
		states:      fabrics,
		description: "The fabric that carries messages from a member to a peer. rafthttp means that the peer runs stock etcd or that no fabric reaches it.",
		queries:     []query{{namedPair(route()), pair}},
	},
	{
		title: "Round-trip time", width: 12, unit: units.Seconds,
		description: "Smoothed round-trip time of the fabric in use.",
		queries: []query{{
			namedPair(`max by (local, peer) (raftdv_link_rtt_seconds{MEMBERS} and raftdv_route{MEMBERS} == 1)`), pair,
		}},
	},
	{
		title: "Fabric fallbacks", width: 12, unit: units.EventsPerSecond,
		description: "A few fallbacks are normal when a peer restarts. Continuous fallbacks mean that a fabric is flapping.",
		queries:     []query{{rate("raftdv_fallbacks_total", "", "reason"), "{{reason}}"}},
	},
}}

var traffic = row{title: "Traffic", panels: []panel{{
	title: "Bytes sent", width: 12, unit: units.BytesPerSecondSI,
	description: "Bytes on the wire, summed over all fabrics.",
	queries:     []query{{namedPair(rate("raftdv_wire_bytes_total", `, direction="sent"`, "local, peer")), pair}},
}, {
	title: "Raft messages sent", width: 12, unit: units.MessagesPerSecond,
	description: "By form of transmission: as a frame, in the row (acknowledgments), with ordered delivery, or over rafthttp.",
	queries:     []query{{rate("raftdv_messages_total", `, direction="sent"`, "form"), "{{form}}"}},
}, {
	title: "Unacknowledged bytes", width: 12, unit: units.BytesSI,
	description: "A growing value means that the member sends faster than the link or the peer can handle.",
	queries:     []query{{namedPair(`sum by (local, peer) (raftdv_queue_bytes{MEMBERS})`), pair}},
}, {
	title: "Retransmitted datagrams", width: 12, unit: units.PercentUnit,
	description: "Fraction of udp datagrams that were retransmitted. Empty if udp is not used.",
	queries: []query{{
		namedPair(rate("raftdv_retransmissions_total", `, fabric="udp"`, "local, peer") + " / " +
			rate("raftdv_wire_datagrams_total", `, fabric="udp", direction="sent"`, "local, peer")),
		pair,
	}},
}}}

var trouble = row{title: "Losses and rejections", panels: []panel{
	{
		title:       "Frames dropped",
		width:       12,
		unit:        units.EventsPerSecond,
		description: "Frames that a fabric rejected or lost. Raft retransmits their messages. Drops while no member is restarting mean that a member or the network is too slow.",
		queries:     []query{{rate("raftdv_dropped_total", "", "reason"), "{{reason}}"}},
	},
	{
		title:       "Proposals resent",
		width:       12,
		unit:        units.EventsPerSecond,
		description: "Writes that a follower forwarded again because its link to the leader failed. The writes are not lost, but they take longer.",
		queries:     []query{{named(rate("raftdv_proposals_resent_total", "", "local"), "local"), localName}},
	},
	{
		title:       "Messages rejected",
		width:       12,
		unit:        units.EventsPerSecond,
		description: "Rejected messages that claimed to come from a peer. The reason busy means that Raft accepts no more proposals. A few rejections for other reasons are normal when a member restarts.",
		queries:     []query{{rate("raftdv_refused_total", "", "reason"), "{{reason}}"}},
	},
	{
		title:       "Packets discarded",
		width:       12,
		unit:        units.PacketsPerSecond,
		description: "Packets that failed authentication or were replayed. A few are normal after a member starts or stalls. A continuous rate means that a host outside the cluster sends them.",
		queries:     []query{{named(rate("raftdv_wire_refused_total", "", "local"), "local"), localName}},
	},
}}

// rate returns a query for the rate of a counter on the selected members.
func rate(counter, matchers, by string) string {
	return fmt.Sprintf(`sum by (%s) (rate(%s{MEMBERS%s}[$__rate_interval]))`, by, counter, matchers)
}

// mean returns a query for the mean of a histogram's recent observations. Elections are too rare
// for quantiles.
func mean(histogram string) string {
	return fmt.Sprintf(`sum(rate(%[1]s_sum{CLUSTER}[$__rate_interval])) / (sum(rate(%[1]s_count{CLUSTER}[$__rate_interval])) > 0)`,
		histogram)
}

// early returns a query for the fraction of commits or reads that a follower completed without
// waiting for the leader, because a majority of the members confirmed them directly.
func early(counter string) string {
	return fmt.Sprintf(
		`sum by (local) (rate(%[1]s{CLUSTER, by="majority"}[$__rate_interval])) / (sum by (local) (rate(%[1]s{CLUSTER}[$__rate_interval])) > 0)`,
		counter,
	)
}

// route returns a query that encodes the transport in use as its index in the list fabrics, because
// a Grafana timeline displays values and not labels.
func route() string {
	var each []string
	for i, f := range fabrics {
		each = append(each, fmt.Sprintf(`%d * (raftdv_route{MEMBERS, fabric=%q} == 1)`, i, f.text))
	}
	return "max by (local, peer) (" + strings.Join(each, " or ") + ")"
}

// copyLabel returns a query that copies the label from of each series of expr to the label to.
func copyLabel(expr, from, to string) string {
	return fmt.Sprintf(`label_replace(%s, %q, "$1", %q, "(.*)")`, expr, to, from)
}

// named returns a query that adds a member's name to each series of expr. The given label holds the member's
// ID. The new label has the suffix _name, and repeats the ID if no member reports a name.
func named(expr, label string) string {
	// Names must outlast a failed scrape. Members may have reported several, and a join needs exactly one.
	const mostReported = `topk by (member) (1, ` +
		`sum by (member, name) (count_over_time(raftdv_health_impaired{CLUSTER}[1h])))`

	name := label + "_name"
	names := copyLabel(mostReported, "name", name)
	if label != "member" {
		names = copyLabel(names, "member", label)
	}

	const format = `(%[1]s) * on (%[2]s) group_left (%[3]s) group by (%[2]s, %[3]s) (%[4]s) or on (%[2]s) %[5]s`
	return fmt.Sprintf(format, expr, label, name, names, copyLabel(expr, label, name))
}

// namedPair is like named, for both ends of a link.
func namedPair(expr string) string {
	return named(named(expr, "local"), "peer")
}

// ofEachMember returns a query for the highest value that any member reports about each member.
func ofEachMember(gauge string) string {
	return named(fmt.Sprintf(`max by (member) (%s{CLUSTER})`, gauge), "member")
}
