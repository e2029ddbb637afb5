package metrics

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

func TestOrderedDeliveryMetricsAreExported(t *testing.T) {
	reg := prometheus.NewRegistry()
	order := func() Order {
		return Order{
			Delivery: status.Order{
				View: 7, Origin: 3, Members: []fabric.MemberID{1, 2}, Member: true, Views: 9, Exclusions: 2, Sent: 11, Delivered: 30,
				NotSent: map[string]uint64{"no-view": 3}, Faults: 4,
				Outside: []fabric.MemberID{3}, Bypassing: "no-view", BypassEpisodes: 5, LongestHold: 250,
				Comparisons: 6, Mismatches: []status.DigestMismatch{{Peer: 2}}, Withheld: 8,
			},
			Relays:        status.Relays{Open: 1, Made: 6, Bytes: 100},
			Follower:      status.Follower{EarlyCommits: 21, LeaderCommits: 22, QuorumReads: 23, LeaderReads: 24},
			Confirmations: Confirmations{25, 26, 27}, Retries: Retries{28, 29},
			Peers: []OrderPeer{{"2", true, false}, {"3", false, true}},
		}
	}
	m, err := newWithSources(Config{Registry: reg, Local: 1, Links: func(func(string, fabric.StatsReporter)) {}, Order: order})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	text := scrape(t, reg)
	for _, want := range []string{
		`raftdv_order_view{local="1"} 7`,
		`raftdv_order_view_origin{local="1"} 3`,
		`raftdv_order_view_members{local="1"} 2`,
		`raftdv_order_member{local="1"} 1`,
		`raftdv_order_changing{local="1"} 0`, `raftdv_order_views_total{local="1"} 9`, `raftdv_order_exclusions_total{local="1"} 2`,
		`raftdv_order_sent_total{local="1"} 11`, `raftdv_order_delivered_total{local="1"} 30`,
		`raftdv_order_not_sent_total{local="1",reason="no-view"} 3`, `raftdv_order_faults_total{local="1"} 4`,
		`raftdv_order_not_sent_total{local="1",reason="catch-up"} 0`, `raftdv_order_outside_voters{local="1"} 1`,
		`raftdv_order_bypassing{local="1"} 1`, `raftdv_order_bypass_episodes_total{local="1"} 5`,
		`raftdv_order_longest_hold_seconds{local="1"} 0.25`, `raftdv_order_digest_comparisons_total{local="1"} 6`,
		`raftdv_order_digest_mismatches{local="1"} 1`, `raftdv_order_withheld_total{local="1"} 8`,
		`raftdv_relay_connections{local="1"} 1`, `raftdv_relay_connections_total{local="1"} 6`, `raftdv_relay_bytes_total{local="1"} 100`,
		`raftdv_relay_direct_link_up{local="1",peer="2"} 1`,
		`raftdv_relay_direct_link_up{local="1",peer="3"} 0`,
		`raftdv_relay_used{local="1",peer="3"} 1`,
		`raftdv_leader_confirmations_total{local="1",result="waited"} 26`,
		`raftdv_leader_confirmations_total{local="1",result="failed"} 27`,
		`raftdv_proposal_retries_total{local="1",reason="term_ended"} 28`, `raftdv_proposal_retries_total{local="1",reason="dropped"} 29`,
		`raftdv_follower_commits_total{by="majority",local="1"} 21`, `raftdv_follower_commits_total{by="leader",local="1"} 22`,
		`raftdv_follower_reads_total{by="majority",local="1"} 23`, `raftdv_follower_reads_total{by="leader",local="1"} 24`,
	} {
		if !strings.Contains(text, want+"\n") {
			t.Errorf("%s is missing", want)
		}
	}
}

func TestDiskMetricsAreExported(t *testing.T) {
	reg := prometheus.NewRegistry()
	disks := func() []Disk {
		return []Disk{{Member: 1, WaitsFor: []fabric.MemberID{3}}, {Member: 2, Rollbacks: 3, Lost: 101, Unrecovered: true}}
	}
	m, err := newWithSources(Config{
		Registry: reg,
		Local:    1,
		Links:    func(func(string, fabric.StatsReporter)) {},
		Disks:    disks,
		Health:   func() *status.Health { return &status.Health{Members: []status.MemberHealth{{Member: 3, Name: "m3"}}} },
		Space: func() *status.Space {
			return &status.Space{WALFree: new(uint64(0)), DataFreeInodes: new(uint64(7)), WALSegmentFailed: true}
		},
		Twin: func() *status.Twin { return new(status.Twin) },
		Certificates: func() []status.Certificate {
			return []status.Certificate{{Flag: "cert-file", Subject: "CN=m1", Lifetime: 100, Remaining: -1}}
		},
		Downloads: func() []status.Download { return []status.Download{{Wait: 2500}, {Wait: 1}} },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	text := scrape(t, reg)
	for _, want := range []string{
		`raftdv_disk_free_inodes{directory="data",local="1"} 7`, `raftdv_disk_wal_segment_failed{local="1"} 1`,
		`raftdv_certificate_remaining_seconds{flag="cert-file",local="1",subject="CN=m1"} -1`,
		`raftdv_certificate_lifetime_seconds{flag="cert-file",local="1",subject="CN=m1"} 100`,
		`raftdv_download_wait_seconds{local="1"} 2.5`,
		`raftdv_disk_rollbacks_total{local="1",member="1"} 0`, `raftdv_disk_rollbacks_total{local="1",member="2"} 3`,
		`raftdv_disk_lost_entries{local="1",member="2"} 101`,
		`raftdv_disk_unrecovered{local="1",member="1"} 0`,
		`raftdv_disk_unrecovered{local="1",member="2"} 1`,
		`raftdv_disk_waits_for{local="1",name="1",peer="3",peer_name="m3"} 1`,
		`raftdv_disk_free_bytes{directory="wal",local="1"} 0`,
		`raftdv_empty_twin{local="1"} 1`,
	} {
		if !strings.Contains(text, want+"\n") {
			t.Errorf("%s is missing", want)
		}
	}
	if strings.Contains(text, `bytes{directory="data"`) {
		t.Error("unknown space is exported")
	}
}
