package main

// alerts are for what etcd's own rules cannot see, mostly because the transport keeps the cluster working in spite of it.
//
// What all members say of one is one alert: "without (instance, pod, local)" drops who says it, and keeps the labels that
// alerts are routed by. An event that happens once stays in a window of an hour, so that somebody sees it.
var alerts = []alert{{
	name: "raftdvMemberExposed", severity: "critical", lasts: "1m",
	expr:        `max without (instance, pod, local) (raftdv_claims_exposed) == 1`,
	summary:     "There is evidence that a member has lied.",
	description: "member {{ $labels.member }} has signed two claims that cannot both be true.",
}, {
	name: "raftdvClaimsMismatch", severity: "critical", lasts: "1m",
	expr:        `sum without (instance, pod, local, verdict) (increase(raftdv_claims_suspicions_total{verdict="mismatch"}[1h])) > 0`,
	summary:     "The data of members may differ.",
	description: "member {{ $labels.member }} has signed other entries or frames than another member got.",
}, {
	name: "raftdvDiskWentBack", severity: "warning", lasts: "1m",
	expr:        `max without (instance, pod, local) (increase(raftdv_disk_returns_total[1h])) > 0`,
	summary:     "A member came back with less on its disk than it had.",
	description: "member {{ $labels.member }} came back with less on its disk than it had.",
}, {
	name: "raftdvDiskNotMended", severity: "warning", lasts: "5m",
	expr:        `max without (instance, pod, local) (raftdv_disk_unmended) == 1`,
	summary:     "A member whose disk went back does not catch up.",
	description: "member {{ $labels.member }} has not caught up since its disk went back.",
}, {
	name: "raftdvLinkCut", severity: "warning", lasts: "10m",
	expr:        `raftdv_relay_used == 1`,
	summary:     "Two members reach each other only through a third one.",
	description: "member {{ $labels.local }} ({{ $labels.instance }}) reaches member {{ $labels.peer }} only through a relay.",
}, {
	name: "raftdvPacketLoss", severity: "warning", lasts: "15m",
	// Rows and acks are not sent again: where a tenth of the packets is lost, the share is 0.02 to 0.06.
	expr: `rate(raftdv_retransmissions_total{fabric="udp"}[5m])
  / ignoring (direction) rate(raftdv_wire_datagrams_total{fabric="udp", direction="sent"}[5m]) > 0.02
and raftdv_link_up == 1`,
	summary:     "The network between two members loses packets.",
	description: "member {{ $labels.local }} ({{ $labels.instance }}) sends {{ $value | humanizePercentage }} of its datagrams to member {{ $labels.peer }} again.",
}, {
	name: "raftdvMemberDisruptive", severity: "warning", lasts: "1m",
	expr:        `sum without (instance, pod, local, event, reason) (increase(raftdv_election_events_total{event="disruptive"}[1h])) > 0`,
	summary:     "A member campaigns again and again.",
	description: "a member campaigns again and again, and is ignored as a candidate.",
}, {
	name: "raftdvMessagesRefused", severity: "warning", lasts: "15m",
	// A few are refused when either member restarts, as they were meant for its last process. busy is overload.
	expr:        `rate(raftdv_refused_total{reason!="busy"}[5m]) > 0`,
	summary:     "A member keeps getting messages that no honest member sends.",
	description: "member {{ $labels.local }} ({{ $labels.instance }}) keeps refusing messages in the name of member {{ $labels.peer }} ({{ $labels.reason }}).",
}, {
	name: "raftdvFailoverSlow", severity: "warning", lasts: "5m",
	// Jitter alone raises the threshold to 150 ms at most. A threshold that was configured is no fault.
	expr: `max without (instance, pod, local) (
  raftdv_election_leader_suspect_after_seconds > 0.25 > raftdv_election_leader_suspect_after_min_seconds
)`,
	summary:     "A leader that hangs would be replaced slowly.",
	description: "the leader keeps pausing, so members wait up to {{ $value | humanizeDuration }} before they suspect it.",
}, {
	name: "raftdvUDPBlocked", severity: "info", lasts: "30m",
	expr:        `raftdv_link_up{fabric="udp"} == 0 and ignoring (fabric) raftdv_route{fabric="stream"} == 1`,
	summary:     "UDP does not pass between two members.",
	description: "member {{ $labels.local }} ({{ $labels.instance }}) reaches member {{ $labels.peer }} over TCP only.",
}, {
	name: "raftdvFastElectionsOff", severity: "info", lasts: "1h",
	expr:        `count without (instance, pod, local, mode) (raftdv_election_wanted_mode{mode="on"} == 1 and raftdv_election_mode == 0)`,
	summary:     "Elections are raft's own, although fast ones are wanted.",
	description: "fast elections are wanted and not in force at {{ $value }} of its members.",
}}
