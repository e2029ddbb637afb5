//go:build long

package signals

import "slices"

// served matches the record of a write and a read that have succeeded.
const served pattern = "client is served by *"

// ofFailedRequests lists what etcd reports when requests or health checks are slow or fail.
var ofFailedRequests = []pattern{
	"health *",
	"metric etcd_server_health*",
	"warning /health error",
	"warning Health check error",
	"warning serving /health false; *",

	failedProposals,
	failedWrites,
	failedReads,
	"metric etcd_server_range_duration_seconds_count{success=false} rises",
	"metric grpc_server_handled_total{grpc_method=Put} rises",
	"metric grpc_server_handled_total{grpc_method=Range} rises",
	"metric etcd_server_slow_apply_total rises",
	"warning apply request took too long",
	"warning request stats",

	slowReads,
	"metric etcd_server_read_indexes_failed_total rises",
	"warning ignored out-of-date read index response; *",
	"warning timed out sending read state",
	"warning timed out waiting for read index response *",
	"warning waiting for ReadIndex response took too long, retrying",
}

// incidental lists the signals that a busy machine causes, or that depend on what is in flight when a fault begins.
var incidental = append([]pattern{
	served,
	leaderChanges,
	"metric etcd_server_has_leader is 0 at *",
	"warning * stepped down to follower since quorum is not active",

	lateHeartbeats,
	"warning leader failed to send out heartbeat on time; *",
	slowSyncs,
	"metric etcd_disk_backend_commit_duration_seconds above * rises",
	"warning slow fdatasync",

	slowRoundTrips,
	unhealthyPeers,
	"warning prober found high clock drift", // The prober mistakes a late response for drift.
	"warning failed to get version",
	"warning failed to reach the peer URL",

	// These depend on how far a member has started when it has to stop.
	"warning failed to publish local member to cluster through raft",
	"warning stopped publish because server is stopping",
	"warning setting up serving from embedded etcd failed.",
	"warning listener failed",
}, ofFailedRequests...)

// ofUndeliveredMessages lists what etcd reports when its messages do not reach a peer.
var ofUndeliveredMessages = []pattern{
	"metric etcd_network_peer_sent_failures_total* rises",
	"warning dropped internal Raft message since sending buffer is full",
	"warning failed to get version",
	"warning failed to reach the peer URL",
}

// differences lists every signal of stock etcd that etcd-dv does not give.
var differences = []difference{
	{
		faults: []string{
			deadFollower, deadLeader, pausedFollower, lostQuorum, isolatedLeader, foreignMember,
			cutToLeader, cutFollowers, oneWayCut, cutLearner, deadLearner,
		},
		signals:     []pattern{"warning lost TCP streaming connection with remote peer"},
		reason:      "rafthttp has no streams between members that a fabric connects",
		replacement: inactivePeers,
		once:        true,
	},
	{
		faults:      []string{cutToLeader, oneWayCut},
		signals:     ofUndeliveredMessages,
		reason:      "a relay delivers the messages",
		replacement: "metric raftdv_relay_used{peer=m2} is set at m1",
	},
	{
		faults:      []string{cutFollowers},
		signals:     ofUndeliveredMessages,
		reason:      "a relay delivers the messages",
		replacement: "metric raftdv_relay_used{peer=m3} is set at m2",
	},
	{
		faults:      []string{cutToLeader, oneWayCut},
		signals:     append([]pattern{"metric etcd_server_has_leader is 0 at m2"}, ofFailedRequests...),
		reason:      "the follower hears its leader through a relay, so the fault does no harm",
		replacement: "client is served by m2",
	},
	{
		faults:      []string{cutLearner},
		signals:     slices.Concat(ofUndeliveredMessages, ofFailedRequests),
		reason:      "the learner hears its leader through a relay, so the fault does no harm",
		replacement: "metric raftdv_relay_used{peer=m4} is set at m1",
	},
	{
		faults:      []string{slowFollower},
		signals:     []pattern{failedProposals, failedWrites},
		reason:      "the follower answers a write without waiting for its own disk",
		replacement: "metric raftdv_health_cause{cause=disk *,name=m3} is set at m3",
	},
	{
		faults:      []string{slowLeader},
		signals:     []pattern{lateHeartbeats, "warning leader failed to send out heartbeat on time; *"},
		reason:      "the member hands over its leadership, and then sends no heartbeats",
		replacement: "metric raftdv_health_cause{cause=disk *,name=m1} is set at m1",
	},
	{
		faults:      []string{removedMember},
		signals:     []pattern{"metric etcd_network_active_peers{*Remote=m3} is 0 at *"},
		reason:      "the series of a removed member are deleted, because they would report it as down forever",
		replacement: removedWarning,
		once:        true,
	},
}
