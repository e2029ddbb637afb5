package main

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/raftdv/dv/internal/ops/survey"
)

var alerts = slices.Concat(healthAlerts, spaceAlerts, otherAlerts)

// otherAlerts covers problems that etcd's own rules cannot detect, mostly because the transport keeps
// the cluster working despite them.
//
// A rule about one member's own report keeps all labels of its target. A rule that merges the reports of
// several members lists the labels that it keeps, because any other label may differ between the targets.
// Rules for one-time events use a window of an hour, so that an operator notices them.
var otherAlerts = []alert{
	{
		name: "raftdvMemberExposed", severity: "critical", lasts: "1m",
		expr:        `max by (IDENTITY, member) (raftdv_audit_exposed) == 1`,
		summary:     "There is evidence that a member has equivocated.",
		description: "member {{ $labels.member }} has signed two contradictory statements.",
	},
	{
		name: "raftdvAuditMismatch", severity: "critical", lasts: "1m",
		expr:        recentEvents("member", `raftdv_audit_suspicions_total{verdict="mismatch"}`, ""),
		summary:     "Members may have inconsistent data.",
		description: "the entries or frames that member {{ $labels.member }} signed differ from those that another member received.",
	},
	{
		name: "raftdvMembersConflict", severity: "critical", lasts: "1m",
		// A member counts its stored evidence again at each start.
		expr: recentEvents("verdict", `raftdv_audit_conflicts_total`,
			`raftdv_audit_conflicts_total{verdict!~"exposed-certificate|two-certificates"}`),
		summary:     "A member is faulty, and members may have inconsistent data.",
		description: "a member has reported the conflict {{ $labels.verdict }}.",
	},
	{
		name: "raftdvMemberMisbehaves", severity: "warning", lasts: "1m",
		expr: recentEvents("member, verdict",
			`raftdv_audit_suspicions_total{verdict=~"impostor|false-commit|bad-proposal|unsigned"}`, ""),
		summary:     "Messages of a member were refused, because they break the protocol.",
		description: "member {{ $labels.member }} is suspected, with the verdict {{ $labels.verdict }}.",
	},
	{
		name: "raftdvMemberUnfit", severity: "critical", lasts: "1m",
		expr:    `max by (IDENTITY, member) (raftdv_data_check_unfit) == 1`,
		summary: "A member serves no data, because a majority has contradicted it.",
		description: "member {{ $labels.member }} is unfit, and clients that know no other member have no service. " +
			"Compare the members' data, and then replace it, or run 'raftdv overrule' if its data is right.",
	},
	{
		name: "raftdvMemberDiverged", severity: "critical", lasts: "1m",
		expr:        `max by (IDENTITY, member) (raftdv_data_check_wrong{fault="diverged"}) == 1`,
		summary:     "A member has other keys than the majority.",
		description: "the keys of member {{ $labels.member }} differ from those of a majority of the voters.",
	},
	{
		name:        "raftdvDatabasesDiffer",
		severity:    "critical",
		lasts:       "1m",
		expr:        `raftdv_data_check_disputed == 1`,
		summary:     "Members have inconsistent data.",
		description: "the database of member {{ $labels.local }} ({{ $labels.instance }}) differs from a peer's, and no majority decides it.",
	},
	{
		name: "raftdvOrderDigestsDiffer", severity: "critical", lasts: "1m",
		expr:        `raftdv_order_digest_mismatches > 0`,
		summary:     "Members have delivered different messages.",
		description: "the digest of the order at member {{ $labels.local }} ({{ $labels.instance }}) differs from a peer's.",
	},
	{
		name: "raftdvDiskRolledBack", severity: "warning", lasts: "1m",
		expr:        recentEvents("member", `raftdv_disk_rollbacks_total`, ""),
		summary:     "A member's disk was rolled back.",
		description: "member {{ $labels.member }} restarted with less state on disk than it had acknowledged.",
	},
	{
		name: "raftdvDiskNotRecovered", severity: "warning", lasts: "5m",
		expr:        `max by (IDENTITY, member) (raftdv_disk_unrecovered) == 1`,
		summary:     "A member has not recovered from a disk rollback.",
		description: "member {{ $labels.member }} has not caught up since its disk was rolled back.",
	},
	{
		name: "raftdvVoteWithheld", severity: "critical", lasts: "1m",
		expr:    `raftdv_disk_waits_for == 1 unless on (IDENTITY) etcd_server_has_leader == 1`,
		summary: "There is no leader, and a rolled-back member withholds its vote.",
		description: "member {{ $labels.name }} was rolled back, and waits for member {{ $labels.peer_name }}. " +
			"Start or reconnect {{ $labels.peer_name }}. If it is lost for good, restart {{ $labels.name }} with " +
			"--dv-disable=rollback-detection, which gives up the writes that only {{ $labels.peer_name }} had.",
	},
	{
		name: "raftdvEmptyTwin", severity: "critical", lasts: "30s",
		expr:    `raftdv_empty_twin == 1`,
		summary: "A member has founded an empty cluster of its own.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) has started without data and serves alone, " +
			"while its former peers keep dialing it. Stop it, and replace it in their cluster.",
	},
	{
		name: "raftdvLinkCut", severity: "warning", lasts: "30s",
		expr:        `raftdv_relay_used == 1`,
		summary:     "Two members can communicate only through a relay.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) reaches member {{ $labels.peer }} only through a relay.",
	},
	{
		name:        "raftdvNewConnectionsFail",
		severity:    "warning",
		lasts:       "1m",
		expr:        `raftdv_new_connections_failing == 1`,
		summary:     "A member that restarts may not return.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) cannot open new connections to member {{ $labels.peer }}, or could not after a restart.",
	},
	{
		name: "raftdvCertificateExpiring", severity: "warning", lasts: "5m",
		expr: fmt.Sprintf("raftdv_certificate_remaining_seconds <= clamp_max(raftdv_certificate_lifetime_seconds / %d, %d)",
			survey.ExpiryParts, survey.ExpiryNotice),
		summary: "A member's certificate expires soon, or has expired.",
		description: "the certificate {{ $labels.subject }} in the --{{ $labels.flag }} of member {{ $labels.local }} " +
			"({{ $labels.instance }}) {{ if lt $value 0.0 }}has expired{{ else }}expires in {{ $value | humanizeDuration }}{{ end }}.",
	},
	{
		name: "raftdvDownloadStalled", severity: "warning", lasts: "2m",
		expr:    fmt.Sprintf("raftdv_download_wait_seconds >= %v", survey.StalledAfter.Seconds()),
		summary: "A client has stopped reading its snapshot.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) has been waiting for {{ $value | humanizeDuration }} " +
			"for a client to read its snapshot. A defragmentation would block the member until that download ends.",
	},
	{
		name: "raftdvMemberDisruptive", severity: "warning", lasts: "15s",
		expr:        `max by (IDENTITY, peer) (raftdv_election_disruptive) == 1`,
		summary:     "A member is suspected of causing elections.",
		description: "member {{ $labels.peer }} is suspected of causing elections, and may be left out for minutes at a time.",
	},
	{
		name:     "raftdvMessagesRefused",
		severity: "warning",
		lasts:    "15m",
		// A few messages are rejected after a member restarts, because they were addressed to its
		// previous process. The reason "busy" indicates overload, not invalid messages.
		expr:        `rate(raftdv_refused_total{reason!="busy"}[5m]) > 0`,
		summary:     "A member keeps receiving invalid messages.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) keeps rejecting messages that claim to come from member {{ $labels.peer }} ({{ $labels.reason }}).",
	},
	{
		name:     "raftdvFailoverSlow",
		severity: "warning",
		lasts:    "5m",
		// Network jitter alone raises the failure detector's timeout to at most 150 ms. A high timeout
		// that the operator configured does not trigger the alert. One pause raises the timeout for 15
		// minutes, so that cause must last for an hour, including the alert's own five minutes.
		expr: `max by (IDENTITY) (
  raftdv_election_leader_suspect_after_seconds and (
    raftdv_election_leader_suspect_after_base_seconds > 0.25 > raftdv_election_leader_suspect_after_min_seconds
    or raftdv_election_cautious_seconds >= 55 * 60
  )
)`,
		summary:     "Failover would be slow if the leader hung.",
		description: "the leader keeps pausing or handles large writes, so members wait up to {{ $value | humanizeDuration }} before they suspect it.",
	},
	{
		name: "raftdvOrderBypassed", severity: "warning", lasts: "1m",
		// The counter shows episodes between two scrapes. The gauge shows one that began before the first
		// scrape or more than an hour ago. One that has ended before the first scrape is ignored, because
		// it is normal when a cluster starts.
		expr:        `increase(raftdv_order_bypass_episodes_total[1h]) > 0 or raftdv_order_bypassing == 1`,
		summary:     "Messages have bypassed the global order.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) has sent messages outside the order.",
	},
	{
		name: "raftdvUDPBlocked", severity: "info", lasts: "30m",
		expr:        `raftdv_link_up{fabric="udp"} == 0 and ignoring (fabric) raftdv_route{fabric="stream"} == 1`,
		summary:     "UDP is blocked between two members.",
		description: "member {{ $labels.local }} ({{ $labels.instance }}) reaches member {{ $labels.peer }} over TCP only.",
	},
	{
		name: "raftdvFastElectionsOff", severity: "info", lasts: "1h",
		expr:        `count by (IDENTITY) (raftdv_election_configured_mode{mode="on"} == 1 and raftdv_election_mode == 0)`,
		summary:     "Fast elections are configured but not in effect.",
		description: "fast elections are configured but not in effect on {{ $value }} of its members.",
	},
}

// recentEvents returns a query for the events of a counter that Prometheus has learned of within an hour, merged
// by the given labels. If only some of the counter's series begin at zero in each process, fromZero selects those.
//
// Such events often happen at a member's start, before a scrape has seen the zero. The query therefore has
// three terms:
//
//  1. The counter has risen between two scrapes.
//  2. It differs from its last sample before that hour, or has none, as after a change of address or an outage
//     of Prometheus. That sample may be a day old, so that a gap in the scrapes repeats no alert.
//  3. Its process is younger than an hour, and may have counted as many events as the previous one.
func recentEvents(labels, counter, fromZero string) string {
	const format = `max by (IDENTITY, %[1]s) (
  increase(%[2]s[1h]) > 0
  or (
    max_over_time(%[2]s[1h]) > 0
    unless max_over_time(%[2]s[1h])
      == last_over_time(%[2]s[1d] offset 1h)
  )
  or (
    %[3]s > 0
    and on (IDENTITY, instance) time() - process_start_time_seconds < 3600
  )
)`
	return fmt.Sprintf(format, labels, counter, cmp.Or(fromZero, counter))
}
