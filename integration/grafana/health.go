package main

import (
	"fmt"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/units"

	"github.com/raftdv/dv/raftdv/status"
)

// healthAlerts has one alert for each cause. The delays outlast a restart and an ordinary defragmentation.
var healthAlerts = []alert{
	causeAlert("raftdvMemberUnreachable", status.Unreachable, "warning", "5m"),
	causeAlert("raftdvMemberCutOff", status.CutOff, "critical", "2m"),
	causeAlert("raftdvMemberDefragmenting", status.Defragmenting, "warning", "15m"),
	causeAlert("raftdvMemberDiskHung", status.DiskHung, "critical", "1m"),
	causeAlert("raftdvMemberDamagedData", status.DamagedData, "critical", "1m"),
	causeAlert("raftdvMemberStarvedOfCPU", status.StarvedOfCPU, "warning", "5m"),
	causeAlert("raftdvMemberDiskSlow", status.DiskSlow, "warning", "5m"),
	causeAlert("raftdvMemberApplyStalled", status.ApplyStalled, "warning", "5m"),
	lossyLinkAlert(),
}

// lossyLinkAlert names the other end of the link in its description. As a label, that name would restart the
// alert's delay whenever another link of the member becomes the worst.
func lossyLinkAlert() alert {
	const otherEnd = `{{ with printf "topk(1, raftdv_health_loss_ratio{member=%q, peer_name=~%q})" $labels.member ".+"` +
		` | query }}{{ . | first | label "peer_name" }}{{ else }}a peer{{ end }}`

	a := causeAlert("raftdvMemberLossyLink", status.LossyLink, "warning", "10m")
	a.summary = "A link between two members loses packets."
	a.description = "the link between member {{ $labels.name }} ({{ $labels.member }}) and " + otherEnd +
		" loses packets. " + status.LossyLink.Advice()
	return a
}

func causeAlert(name string, cause status.Cause, severity, lasts string) alert {
	_, anchor, _ := strings.Cut(cause.Runbook(), "#")
	return alert{
		name:        name,
		anchor:      anchor,
		severity:    severity,
		lasts:       lasts,
		expr:        membersWith(cause, ""),
		summary:     fmt.Sprintf("A member is not healthy: %s.", cause),
		description: fmt.Sprintf("member {{ $labels.name }} ({{ $labels.member }}): %s. %s", cause, cause.Advice()),
	}
}

// membersWith returns a query with one series of value 1 for each member that has the cause. matchers is
// empty, or ends with a comma and a space.
func membersWith(cause status.Cause, matchers string) string {
	merge := func(operator string, cause status.Cause) string {
		const format = `%s without (instance, pod, local, cause) (raftdv_health_cause{%scause=%q})`
		return fmt.Sprintf(format, operator, matchers, cause)
	}

	// Every other cause is the member's own account, so one report of it is enough.
	if cause != status.Unreachable {
		return merge("max", cause) + " == 1"
	}

	// A member that is cut off reports all others as unreachable, so most reports must agree. Its peers
	// say the same about it, but its own account is more exact.
	return fmt.Sprintf("ceil(%s > 0.5)\nunless %s == 1", merge("avg", cause), merge("max", status.CutOff))
}

// causeStates returns the states of the timeline of causes. State i+1 is status.Causes()[i].
func causeStates() []state {
	states := []state{{"healthy", "green"}}
	for _, cause := range status.Causes() {
		color := "orange"
		if m := (status.MemberHealth{Cause: cause}); !m.Replicates() {
			color = "red"
		}
		states = append(states, state{string(cause), color})
	}
	return states
}

// causeIndex returns a query for each member's index in causeStates. If the reports of a member differ,
// the most serious cause wins, because the operator "or" prefers its left side.
func causeIndex() string {
	var each []string
	for i, cause := range status.Causes() {
		each = append(each, fmt.Sprintf("%d * max by (member, name) (%s)", i+1, membersWith(cause, "CLUSTER, ")))
	}

	each = append(each, "0 * "+ofEachMember("raftdv_health_impaired"))
	return strings.Join(each, " or ")
}

// causeLinks returns a Markdown link to the runbook for each cause.
func causeLinks() string {
	var each []string
	for _, cause := range status.Causes() {
		_, anchor, _ := strings.Cut(cause.Runbook(), "#")
		each = append(each, fmt.Sprintf("[%s](RUNBOOK#%s)", cause, anchor))
	}
	return strings.Join(each, ", ")
}

// ofEachMember returns a query for the highest value that any member reports about each member.
func ofEachMember(gauge string) string {
	return fmt.Sprintf(`max by (member, name) (%s{CLUSTER})`, gauge)
}

// commitLatency returns a query for a quantile of the latency of writes.
func commitLatency(quantile float64) string {
	const writes = `etcd_server_request_duration_seconds_bucket{CLUSTER, success="true", type!~"Range|ReadonlyTxn"}`
	return fmt.Sprintf(`histogram_quantile(%v, sum by (le) (rate(%s[$__rate_interval])))`, quantile, writes)
}

const memberName = "{{name}}"

var health = row{"Health", []panel{{
	title: "Failures tolerated", kind: stat, width: 8, states: []state{{"none", "red"}},
	description: "Further voters that may fail, whichever they are. This is the median of the members' reports, " +
		"because one that is cut off reports none. With stock voters or without relays, ask raftdv status.",
	queries: []query{{expr: `floor(quantile(0.5, raftdv_health_tolerated_failures{CLUSTER}))`}},
}, {
	title: "Draining members", kind: stat, width: 8, alarm: "orange",
	description: "Members that clients should not use.",
	queries:     []query{{expr: "sum(" + ofEachMember("raftdv_health_draining") + ")"}},
}, {
	title: "Transfers for health", kind: stat, width: 8, alarm: "orange",
	description: "Transfers of leadership that members have begun in the last hour because of their health.",
	queries:     []query{{expr: `round(sum(increase(raftdv_health_leader_transfers_total{CLUSTER}[1h])))`}},
}, {
	title: "Cause", kind: timeline, width: 24, states: causeStates(),
	description: "What is wrong with each member. The runbook explains " + causeLinks() + ".",
	queries:     []query{{causeIndex(), memberName}},
}, {
	title: "Commit latency", width: 8, unit: units.Seconds,
	description: "Time from the proposal of a write until it is applied. Empty while nobody writes.",
	queries:     []query{{commitLatency(0.5), "median"}, {commitLatency(0.99), "p99"}},
}, {
	title: "Disk syncs", width: 8, unit: units.Seconds,
	description: "Median duration of each member's recent writes to its log, " +
		"or how long the current write has taken if that is longer.",
	queries: []query{{
		`max by (member, name) (raftdv_health_disk_wait_seconds{CLUSTER} > raftdv_health_sync_seconds{CLUSTER} ` +
			`or raftdv_health_sync_seconds{CLUSTER})`,
		memberName,
	}},
}, {
	title: "Lag", width: 8, unit: units.Short,
	description: "Committed entries that each member has not applied.",
	queries:     []query{{ofEachMember("raftdv_health_lag_entries"), memberName}},
}, {
	title: "CPU wait", width: 12, unit: units.PercentUnit,
	description: "Share of the time in which each member could not run when it wanted to.",
	queries:     []query{{ofEachMember("raftdv_health_cpu_wait_ratio"), memberName}},
}, {
	title: "Packet loss", width: 12, unit: units.PercentUnit,
	description: "Share of packets that each member's worst link loses, with both ends of that link. " +
		"It is zero unless a link is lossy.",
	queries: []query{{`max by (member, name, peer_name) (raftdv_health_loss_ratio{CLUSTER})`, "{{name}} {{peer_name}}"}},
}}}
