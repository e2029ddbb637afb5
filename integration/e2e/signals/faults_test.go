//go:build long

package signals

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
)

// A scenario is a fault, and what an operator does during it.
type scenario struct {
	name    string
	setup   setup
	prepare func(*site) // if not nil, runs before the warm-up
	inject  func(*site)
	// caused and lasting list signals that stock etcd gives in every run, at least once and for good. The test waits
	// for them, which shows that the fault has taken effect. It compares signals that are not listed too.
	caused, lasting []pattern
	// refused lists changes that stock etcd refuses.
	refused []change
	// repair lists changes that both clusters must accept at the end.
	repair []change
}

const (
	noFault        = "no fault"
	deadFollower   = "dead follower"
	deadLeader     = "dead leader"
	pausedFollower = "paused follower"
	lostQuorum     = "lost quorum"
	isolatedLeader = "isolated leader"
	cutToLeader    = "cut between leader and follower"
	cutFollowers   = "cut between followers"
	oneWayCut      = "one-way cut"
	cutToStock     = "cut between leader and stock follower"
	cutLearner     = "cut between leader and learner"
	deadLearner    = "dead learner"
	slowLinks      = "slow links"
	slowFollower   = "slow disk at a follower"
	slowLeader     = "slow disk at the leader"
	stalledApply   = "stalled apply"
	fullQuota      = "full quota"
	expiredCerts   = "expired certificates"
	deadDNS        = "dead DNS"
	firewall       = "firewall"
	foreignMember  = "member of another cluster"
	removedMember  = "removed member returns"
)

const (
	// slowSync exceeds the second after which etcd warns of a sync. slowLeaderSync delays heartbeats, but causes
	// no election.
	slowSync       = 1200 * time.Millisecond
	slowLeaderSync = 600 * time.Millisecond
	// linkDelay applies to each direction.
	linkDelay = 150 * time.Millisecond
	quota     = 1 << 20
)

// These patterns abbreviate the scenarios.
const (
	unhealthyPeers    = proberWarning + " *"
	inactivePeers     = inactiveWarning + " *"
	disconnectedPeers = "metric etcd_network_disconnected_peers_total* rises"
	leaderChanges     = "metric etcd_server_leader_changes_seen_total rises"
	failedProposals   = "metric etcd_server_proposals_failed_total rises"
	failedWrites      = "metric etcd_server_request_duration_seconds_count{success=false,type=Put} rises"
	failedReads       = "metric etcd_server_request_duration_seconds_count{success=false,type=Range} rises"
	slowReads         = "metric etcd_server_slow_read_indexes_total rises"
	lateHeartbeats    = "metric etcd_server_heartbeat_send_failures_total rises"
	slowSyncs         = "metric etcd_disk_wal_fsync_duration_seconds above * rises"
	slowRoundTrips    = "metric etcd_network_peer_round_trip_time_seconds* rises"
	removedWarning    = "warning data-dir used by this member must be removed"
)

var scenarios = []scenario{
	{
		name:   noFault,
		inject: func(*site) {},
		repair: []change{remove(m3, m1)},
	},
	{
		name:    deadFollower,
		inject:  func(s *site) { s.members[m3].Kill() },
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers, "metric etcd_network_peer_sent_failures_total{To=m3} rises"},
		refused: []change{remove(m2, m1), remove(m1, m2), add(m1)},
		repair:  []change{remove(m3, m1)},
	},
	{
		name:    deadLeader,
		inject:  func(s *site) { s.members[m1].Kill() },
		caused:  []pattern{inactivePeers, disconnectedPeers, leaderChanges},
		lasting: []pattern{unhealthyPeers, "metric etcd_network_peer_sent_failures_total{To=m1} rises"},
		refused: []change{remove(m3, m2), add(m2)},
		repair:  []change{remove(m1, m2)},
	},
	{
		name:    pausedFollower,
		inject:  func(s *site) { check(s.t, s.members[m3].Pause()) },
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers, "warning failed to reach the peer URL"},
		refused: []change{remove(m2, m1), add(m1)},
		repair:  []change{remove(m3, m1)},
	},
	{
		name: lostQuorum,
		inject: func(s *site) {
			// Whether m3 reports the death of m2 just before its own would otherwise be left to chance.
			check(s.t, s.members[m3].Pause())
			check(s.t, s.members[m3].WaitPaused(s.t.Context()))

			s.members[m2].Kill()
			s.members[m3].Kill()
		},
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers, failedProposals, failedWrites, failedReads, slowReads},
		refused: []change{remove(m1, m1), add(m1)},
	},
	{
		name:    isolatedLeader,
		inject:  cut(netns.Around(m1, voters)),
		caused:  []pattern{inactivePeers, disconnectedPeers, leaderChanges},
		lasting: []pattern{unhealthyPeers, failedProposals, failedWrites, failedReads, slowReads},
		refused: []change{remove(m3, m2), add(m1), add(m2)},
		repair:  []change{remove(m1, m2)},
	},
	{
		name:    cutToLeader,
		inject:  cut(netns.Both(m1, m2)),
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers},
		refused: []change{remove(m3, m1), add(m1)},
		repair:  []change{remove(m2, m1)},
	},
	{
		name:    cutFollowers,
		inject:  cut(netns.Both(m2, m3)),
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers},
		refused: []change{remove(m1, m2), add(m2)},
		repair:  []change{remove(m3, m1)},
	},
	{
		name:    oneWayCut,
		inject:  cut([]netns.Link{{From: m2, To: m1}}),
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers},
		refused: []change{remove(m3, m1), add(m1)},
		repair:  []change{remove(m2, m1)},
	},
	{
		name:    cutToStock,
		setup:   setup{stockM3: true},
		inject:  cut(netns.Both(m1, m3)),
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers},
		refused: []change{remove(m2, m1), add(m1)},
		repair:  []change{remove(m3, m1)},
	},
	{
		name:    cutLearner,
		setup:   setup{learner: true},
		inject:  cut(netns.Both(m1, m4)),
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers},
		refused: []change{promote(m1), promote(m2)},
		repair:  []change{remove(m4, m1)},
	},
	{
		name:    deadLearner,
		setup:   setup{learner: true},
		inject:  func(s *site) { s.members[m4].Kill() },
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{unhealthyPeers},
		refused: []change{promote(m1), promote(m2)},
		repair:  []change{remove(m4, m1)},
	},
	{
		name:  slowLinks,
		setup: setup{shapedLinks: true},
		inject: func(s *site) {
			s.Emulated.Set(netns.Shape{Delay: linkDelay}, netns.Around(m3, voters)...)
		},
		lasting: []pattern{slowRoundTrips},
	},
	{
		name:    slowFollower,
		setup:   setup{gatedDisks: true},
		inject:  func(s *site) { s.Hosts[m3].Syncs.SlowDown(slowSync) },
		lasting: []pattern{slowSyncs, "warning slow fdatasync"},
	},
	{
		name:    slowLeader,
		setup:   setup{gatedDisks: true},
		inject:  func(s *site) { s.Hosts[m1].Syncs.SlowDown(slowLeaderSync) },
		caused:  []pattern{lateHeartbeats},
		lasting: []pattern{slowSyncs},
	},
	{
		name:    stalledApply,
		setup:   setup{gatedDisks: true},
		inject:  func(s *site) { s.Hosts[m3].Syncs.StallDatabase() },
		lasting: []pattern{"health /health fails at m3", "health /readyz fails at m3"},
	},
	{
		name:    fullQuota,
		setup:   setup{args: []string{fmt.Sprint("--quota-backend-bytes=", quota)}},
		inject:  exceedQuota,
		lasting: []pattern{"metric etcd_debugging_server_alarms{alarm_type=NOSPACE} is set at *"},
	},
	{
		name:    expiredCerts,
		setup:   setup{peerTLS: true},
		inject:  expireCertificates,
		lasting: []pattern{unhealthyPeers, "warning rejected connection on peer endpoint"},
	},
	{
		name:    deadDNS,
		setup:   setup{hostNames: true},
		inject:  func(s *site) { s.publishNames(0) },
		lasting: []pattern{unhealthyPeers},
	},
	{
		name:    firewall,
		inject:  refuseNewConnections,
		lasting: []pattern{unhealthyPeers},
	},
	{
		name:    foreignMember,
		inject:  replaceByForeigner,
		caused:  []pattern{inactivePeers, disconnectedPeers},
		lasting: []pattern{"warning request sent was ignored due to cluster ID mismatch"},
		refused: []change{remove(m2, m1), add(m1)},
		repair:  []change{remove(m3, m1)},
	},
	{
		name: removedMember,
		prepare: func(s *site) {
			s.members[m3].Kill()
			check(s.t, s.Leave(s.t.Context(), s.members[m3]))
		},
		inject: func(s *site) { check(s.t, s.members[m3].Start()) },
		caused: []pattern{removedWarning},
	},
}

func cut(links []netns.Link) func(*site) {
	return func(s *site) { check(s.t, s.Cut(s.t.Context(), links)) }
}

func exceedQuota(s *site) {
	s.retry("a write exceeds the quota", func(ctx context.Context) error {
		_, err := s.clients[m1].Put(ctx, "large", strings.Repeat("x", quota))
		if !errors.Is(err, rpctypes.ErrNoSpace) {
			return fmt.Errorf("the write has returned %v", err)
		}
		return nil
	})
}

// expireCertificates replaces the certificate files, which etcd reads again for every handshake.
func expireCertificates(s *site) {
	for _, cert := range s.certs {
		check(s.t, s.authority.Expire(cert))
	}
}

func refuseNewConnections(s *site) {
	const filter = `nft 'add table ip firewall
		add chain ip firewall input { type filter hook input priority 0; }
		add rule ip firewall input tcp flags == syn drop'`

	for i := range voters {
		check(s.t, s.Namespaces.Run(s.t.Context(), i, filter))
	}
}

// replaceByForeigner kills m3, and starts the only member of another cluster at its peer URL.
func replaceByForeigner(s *site) {
	s.members[m3].Kill()

	foreign, err := cluster.New(s.t.Context(), cluster.Config{
		Binary: s.binary,
		Size:   1,
		Args:   []string{"--listen-peer-urls=" + s.members[m3].PeerURL},
		Placement: func(_ int, dir string) (cluster.Placement, error) {
			return s.Namespaces.Placement(m3, dir)
		},
	})
	check(s.t, err)
	s.t.Cleanup(foreign.Close)
}
