package metrics

import (
	"slices"
	"strings"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/raftdv/status"
)

// Every member exports the health of all members, because etcd's own collectors block while its disk
// hangs or it defragments. The member that has the problem may therefore be the one that is not scraped.
var (
	healthFamilies catalog

	descCause = healthFamilies.gauge("health_cause",
		"1 for the cause that says what is wrong with the member, 0 for the others.",
		"member", "name", "cause")
	descImpaired = healthFamilies.gauge("health_impaired",
		"1 while the member is cut off from the majority, or has a symptom and a majority of the voters is healthier.",
		"member", "name")
	descDraining = healthFamilies.gauge("health_draining",
		"1 while clients should use another member.",
		"member", "name")
	descSync = healthFamilies.gauge("health_sync_seconds",
		"Median duration of the member's recent writes to its log.",
		"member", "name")
	descDiskWait = healthFamilies.gauge("health_disk_wait_seconds",
		"How long the member's current write to its log has taken so far.",
		"member", "name")
	descLag = healthFamilies.gauge("health_lag_entries",
		"Number of committed entries that the member has not applied.",
		"member", "name")
	descCPUWait = healthFamilies.gauge("health_cpu_wait_ratio",
		"Share of the last second by which the member's timers were late.",
		"member", "name")
	descLoss = healthFamilies.gauge("health_loss_ratio",
		"Share of packets that the member's worst link loses, with the link's other end. 0 unless a link is lossy.",
		"member", "name", "peer_name")
	descTolerated = healthFamilies.gauge("health_tolerated_failures",
		"Number of further voters that may fail, whichever they are. Absent with stock voters.")
	descTransfers = healthFamilies.counter("health_leader_transfers_total",
		"Number of transfers of leadership that this member has begun because of its health, by cause.",
		"cause")
)

const millisPerSecond = 1000

func collectHealth(e emitter, h *status.Health) {
	if h == nil || len(h.Members) == 0 {
		return
	}

	if n, known := toleratedFailures(h); known {
		e.value(descTolerated, float64(n))
	}
	for _, cause := range status.Causes() {
		e.count(descTransfers, h.Transfers[cause], string(cause))
	}

	for _, member := range h.Members {
		collectMemberHealth(e.with(member.Member.String(), nameOf(h, member.Member)), &member)
	}
}

// nameOf returns the name of a member as the value of a label, or its ID if it has none. h may be nil.
func nameOf(h *status.Health, id fabric.MemberID) string {
	if h != nil {
		for _, m := range h.Members {
			if m.Member == id {
				// A member chooses its own name, and a label that is not UTF-8 would cause a panic.
				return strings.ToValidUTF8(m.Label(), "?")
			}
		}
	}
	return id.String()
}

// toleratedFailures returns false if this member cannot know whether some voter or link works.
func toleratedFailures(h *status.Health) (n int, known bool) {
	t := health.Topology{
		Leader: h.Leader,
		Linked: func(a, b fabric.MemberID) bool { return h.Linked(a, b) && !losesHeavily(h, a, b) },
	}
	for _, m := range h.Members {
		if m.Learner {
			continue
		}

		t.Voters++
		if !m.KeepsUp() || m.Stopping {
			continue
		}
		if m.Unmeasured {
			return 0, false
		}
		t.Working = append(t.Working, m.Member)
	}

	n, _ = t.Tolerates()
	return n, h.Links != nil && !h.Joint
}

// losesHeavily reports whether the link between a and b is the worst of either, and loses too much to count.
func losesHeavily(h *status.Health, a, b fabric.MemberID) bool {
	return slices.ContainsFunc(h.Members, func(m status.MemberHealth) bool {
		isLink := (m.Member == a && m.LossyPeer == b) || (m.Member == b && m.LossyPeer == a)
		return isLink && m.Loss >= health.HeavyLoss
	})
}

func collectMemberHealth(e emitter, m *status.MemberHealth) {
	for _, cause := range status.Causes() {
		e.flag(descCause, cause == m.Cause, string(cause))
	}
	e.flag(descImpaired, m.Impaired)

	// A measurement that is missing or out of date must not look like a good one.
	if m.Unmeasured || m.Cause == status.Unreachable {
		return
	}

	e.flag(descDraining, m.Draining)
	e.value(descSync, m.Sync/millisPerSecond)
	e.value(descDiskWait, m.DiskWait/millisPerSecond)
	e.count(descLag, m.Lag)
	e.value(descCPUWait, m.CPUWait)
	e.value(descLoss, m.Loss, strings.ToValidUTF8(m.LossyPeerLabel(), "?"))
}
