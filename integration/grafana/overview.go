package main

import (
	"fmt"
	"strings"

	"github.com/grafana/grafana-foundation-sdk/go/common"
	"github.com/grafana/grafana-foundation-sdk/go/units"

	"github.com/raftdv/dv/raftdv/status"
)

// The rows in this file are the part of the overview that is always open. They use etcd's own metrics where
// they can, because stock members export no others.

var verdicts = row{title: "Now", panels: []panel{{
	title: "Writes", kind: stat, width: 4,
	states: []state{{"fail", "red"}, {"some fail", "orange"}, {"succeed", "green"}, {"none sent", "blue"}},
	description: "Whether the cluster has recently committed writes, and whether any member has failed one. " +
		"Without a leader, writes count as failing even if nobody sends any. " +
		"If some fail and no member is at fault, check etcdctl alarm list.",
	queries: []query{{expr: firstOf(
		valueIf(0, noLeader),
		valueIf(0, fmt.Sprintf("sum(%s) > 0 and (%s) == 0", failedWrites, committedEntries)),
		valueIf(1, fmt.Sprintf("sum(%s) > 0", failedWrites)),
		valueIf(2, fmt.Sprintf("(%s) > 0", committedEntries)),
		valueIf(3, committedEntries),
	)}},
}, {
	title: "Leader", kind: stat, width: 4, shows: common.BigValueTextModeName,
	states:      []state{{"none", "red"}, {"known", "green"}, {"not scraped", "orange"}},
	description: "The member that says that it leads.",
	queries: []query{{
		firstOf(
			named(byMember(`etcd_server_is_leader{CLUSTER} == 1`), "member"),
			labeled(valueIf(0, noLeader), "none"),
			labeled(valueIf(2, `etcd_server_has_leader{CLUSTER}`), "not scraped"),
		),
		memberName,
	}},
}, {
	title: "Failures tolerated", kind: stat, width: 4,
	first: -1, states: []state{{"quorum lost", "red"}, {"none", "orange"}},
	description: "Further voters that may fail, whichever they are. With stock voters, this " +
		"only counts the working voters and does not check their links. " +
		"Ask raftdv status --ok-to-stop before you stop a member.",
	queries: []query{{expr: firstOf(valueIf(-1, noLeader), reportedTolerance, countedTolerance())}},
}, {
	title: "At fault", kind: stat, width: 8, shows: common.BigValueTextModeValueAndName, states: healthStates(),
	description: "The members that have a problem. The runbook explains " + causeLinks() + ".",
	queries:     []query{{atFault(), memberName}},
}, {
	title: "Members", kind: stat, width: 4, shows: common.BigValueTextModeValueAndName, color: "blue",
	description: "The number of scraped members that run each program. Both appear during a swap.",
	queries: []query{{
		labeled("count("+byMember(`etcd_server_has_leader{CLUSTER} unless `+stockTargets)+")", "etcd-dv") + " or " +
			labeled("count("+byMember(stockTargets)+")", "stock etcd"),
		memberName,
	}},
}}}

var history = row{title: "History", panels: []panel{{
	title: "Health", kind: timeline, width: 12, states: healthStates(),
	description: "What is wrong with each member. Stock members do not report their health, " +
		"so they can only be unreachable.",
	queries: []query{{named(healthIndex(), "member"), memberName}},
}, {
	title: "Leadership", kind: timeline, width: 12,
	states:      []state{{"no leader", "red"}, {"follower", "blue"}, {"leader", "green"}},
	description: "The role that each member reports. A gap means that the member was not scraped.",
	queries: []query{{
		named(byMember(`etcd_server_has_leader{CLUSTER} + etcd_server_is_leader{CLUSTER}`), "member"), memberName,
	}},
}, {
	title: "Writes per second", width: 12, unit: units.OpsPerSecond,
	description: "Entries that the cluster commits, and writes that fail at each member.",
	queries: []query{
		{committedEntries, "committed"},
		{named(byMember(failedWrites), "member"), "failed at " + memberName},
	},
}, {
	title: "Commit latency", width: 12, unit: units.Seconds,
	description: "Time from the proposal of a write until it is applied. Empty while no write succeeds.",
	queries:     []query{{commitLatency(0.5), "median"}, {commitLatency(0.99), "p99"}},
}, {
	title: "Disk syncs", width: 12, unit: units.Seconds,
	description: "Median duration of each member's recent writes to its log, " +
		"or how long the current write has taken if that is longer. For a stock member, it is the mean.",
	queries: []query{{named(diskSyncs(), "member"), memberName}},
}, {
	title: "Lag", width: 12, unit: units.Short,
	description: "Committed entries that each etcd-dv member has not applied.",
	queries:     []query{{ofEachMember("raftdv_health_lag_entries"), memberName}},
}}}

const (
	// noLeader has a result if no scraped member has a leader.
	noLeader = `max(etcd_server_has_leader{CLUSTER}) == 0`

	// stockTargets has one series for each target that runs stock etcd.
	stockTargets = `(etcd_server_has_leader{CLUSTER} ` +
		`unless ignoring (version, revision, wire_min, wire_max) raftdv_build_info{CLUSTER})`

	// memberCount is the size of the cluster. If no etcd-dv member answers, it is the number of targets.
	memberCount = `(count(group by (member) (raftdv_health_impaired{CLUSTER})) or count(up{CLUSTER}))`

	// committedEntries is the rate of commits. The median ignores a member that catches up or has restarted.
	committedEntries = `quantile(0.5, rate(etcd_server_proposals_committed_total{CLUSTER}[$__rate_interval]) ` +
		`and etcd_server_has_leader{CLUSTER} == 1) or (` + noLeader + `)`

	// failedWrites is the rate of failed writes at each target. A write that exceeds the quota or meets an
	// alarm is not a failed proposal.
	failedWrites = `sum without (grpc_code, grpc_method, grpc_service, grpc_type) (` +
		`rate(etcd_server_proposals_failed_total{CLUSTER}[$__rate_interval]) or ` +
		`rate(grpc_server_handled_total{CLUSTER, grpc_method=~"Put|Txn|DeleteRange", ` +
		`grpc_code=~"ResourceExhausted|DataLoss"}[$__rate_interval]))`

	// reportedTolerance is the median of what the members report that have a leader.
	reportedTolerance = `floor(quantile(0.5, raftdv_health_tolerated_failures{CLUSTER} ` +
		`and ignoring (local) etcd_server_has_leader{CLUSTER} == 1))`
)

// firstOf returns a query for the result of the first of the queries that has one.
func firstOf(queries ...string) string {
	return "(" + strings.Join(queries, ") or on () (") + ")"
}

// valueIf returns a query that has the given value if the query condition has any result.
func valueIf(value int, condition string) string {
	return fmt.Sprintf("%d * group(%s)", value, condition)
}

// labeled returns a query whose result appears as text in the legend memberName.
func labeled(expr, text string) string {
	return fmt.Sprintf(`label_replace(%s, "member_name", %q, "", "")`, expr, text)
}

// byMember returns a query that replaces the labels of each target in expr by the ID of its member. The
// series of expr must have no other labels.
func byMember(expr string) string {
	identified := fmt.Sprintf(`(%s) * ignoring (server_id) group_right () etcd_server_id{CLUSTER}`, expr)
	return fmt.Sprintf("max by (member) (%s)", copyLabel(identified, "server_id", "member"))
}

// countedTolerance returns a query for the number of working voters beyond a majority.
func countedTolerance() string {
	var disabling []string
	for _, cause := range status.Causes() {
		// A member that has a leader is reachable, whatever a peer that is cut off says.
		if m := (status.MemberHealth{Cause: cause}); !m.KeepsUp() && cause != status.Unreachable {
			disabling = append(disabling, string(cause))
		}
	}

	const learners = `etcd_server_is_learner{CLUSTER}`
	working := fmt.Sprintf(`count(%s unless on (member) raftdv_health_cause{CLUSTER, cause=~%q} == 1)`,
		byMember(`etcd_server_has_leader{CLUSTER} == 1 and `+learners+` == 0`), strings.Join(disabling, "|"))
	majority := fmt.Sprintf(`(floor((%s - sum(%s)) / 2) + 1)`, memberCount, byMember(learners))
	return fmt.Sprintf(`clamp_min(%s - %s, 0)`, working, majority)
}

// A finding is a state of a member, together with a query for the members that are in it.
type finding struct {
	state
	members string
}

// findings returns the problems that a member can have, the most serious first.
func findings() []finding {
	// A member with other keys exits, so these come before the cause "unreachable".
	all := []finding{
		{state{"exposed", "red"}, `raftdv_audit_exposed{CLUSTER} == 1`},
		{state{"unfit", "red"}, `raftdv_data_check_unfit{CLUSTER} == 1`},
		{state{"diverged", "red"}, `raftdv_data_check_wrong{CLUSTER, fault="diverged"} == 1`},
		{state{"disk rolled back", "red"}, `raftdv_disk_unrecovered{CLUSTER} == 1`},
	}

	for _, cause := range status.Causes() {
		color := "orange"
		if m := (status.MemberHealth{Cause: cause}); !m.Replicates() || cause == status.DamagedData {
			color = "red"
		}
		all = append(all, finding{state{string(cause), color}, membersWith(cause, "CLUSTER, ")})
	}

	relayed := copyLabel(`raftdv_relay_used{CLUSTER} == 1`, "local", "member")
	return append(all, finding{state{"needs a relay", "orange"}, relayed})
}

// The first values of healthIndex. The findings follow them.
const (
	healthy = iota
	stockEtcd
	firstFinding
)

func healthStates() []state {
	states := []state{healthy: {"healthy", "green"}, stockEtcd: {"stock etcd", "blue"}}
	for _, f := range findings() {
		states = append(states, f.state)
	}
	return states
}

// membersAt returns a query that has the given value for each member in the result of the query members.
func membersAt(value int, members string) string {
	return fmt.Sprintf("%d * group by (member) (%s)", value, members)
}

// findingIndex returns a query for the index in healthStates of each member that has a finding. The most
// serious finding wins, because the operator "or" prefers its left side.
func findingIndex() string {
	var each []string
	for i, f := range findings() {
		each = append(each, membersAt(firstFinding+i, f.members))
	}
	return strings.Join(each, " or ")
}

// healthIndex returns a query for each member's index in healthStates.
func healthIndex() string {
	return findingIndex() +
		" or " + membersAt(stockEtcd, byMember(stockTargets)) +
		" or " + membersAt(healthy, `raftdv_health_sync_seconds{CLUSTER}`)
}

// atFault returns a query for the findings of the members that are to blame. If so many members are
// unreachable that the others are no majority, it is not the fault of the others that they are cut off.
func atFault() string {
	survivors := fmt.Sprintf(`%s and on () 2 * count(%s) >= %s`,
		membersWith(status.CutOff, "CLUSTER, "), membersWith(status.Unreachable, "CLUSTER, "), memberCount)
	blamed := fmt.Sprintf(`(%s) unless on (member) (%s)`, findingIndex(), survivors)

	return firstOf(
		named(blamed, "member"),
		labeled(valueIf(healthy, `raftdv_health_impaired{CLUSTER} unless on () `+noLeader), "nobody; all members are"),
	)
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

// commitLatency returns a query for a quantile of the latency of writes.
func commitLatency(quantile float64) string {
	const writes = `etcd_server_request_duration_seconds_bucket{CLUSTER, success="true", type!~"Range|ReadonlyTxn"}`
	return fmt.Sprintf(`histogram_quantile(%v, sum by (le) (rate(%s[$__rate_interval])))`, quantile, writes)
}

// diskSyncs returns a query for the duration of each member's writes to its log.
func diskSyncs() string {
	const (
		reported = `max by (member) (raftdv_health_disk_wait_seconds{CLUSTER} > raftdv_health_sync_seconds{CLUSTER} ` +
			`or raftdv_health_sync_seconds{CLUSTER})`
		mean = `rate(etcd_disk_wal_fsync_duration_seconds_sum{CLUSTER}[$__rate_interval]) / ` +
			`(rate(etcd_disk_wal_fsync_duration_seconds_count{CLUSTER}[$__rate_interval]) > 0)`
	)
	return reported + " or " + byMember(mean)
}
