//go:build long

package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/raft/v3/raftpb"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/dev/plant"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/survey"
)

// Each entry starts a cluster and injects a problem that must put exactly the expected alerts into
// Prometheus's pending state. alerts_test.yaml tests the delay before they fire.
var faults = map[string]struct {
	do   func(*testing.T) *watched
	want []string
}{
	"the leader is killed and restarts": {do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.killLeader()
		return w
	}},
	"a member is down": {want: []string{"raftdvMemberUnreachable"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.Members()[0].Kill()
		w.until(`sum_over_time((up == bool 0)[1m:1s]) > 3`)
		return w
	}},
	"two members are down": {
		want: []string{"raftdvMemberCutOff", "raftdvMemberUnreachable"},
		do: func(t *testing.T) *watched {
			w := watch(t, cluster.Config{})
			w.Members()[0].Kill()
			w.Members()[1].Kill()
			return w
		},
	},
	"a follower's disk hangs": {want: []string{"raftdvMemberDiskHung"}, do: func(t *testing.T) *watched {
		w, _, disk := watchFollowerDisk(t)
		disk.Stall()
		w.until(`ALERTS{alertname="raftdvMemberDiskHung", alertstate="firing"}`) // This takes a minute.
		return w
	}},
	"a follower's disk is slow": {want: []string{"raftdvMemberDiskSlow"}, do: func(t *testing.T) *watched {
		w, _, disk := watchFollowerDisk(t)
		disk.SlowDown(300 * time.Millisecond)
		return w
	}},
	"a follower's database hangs": {want: []string{"raftdvMemberApplyStalled"}, do: func(t *testing.T) *watched {
		w, _, disk := watchFollowerDisk(t)
		disk.StallDatabase()
		return w
	}},
	"a defragmentation lasts": {want: []string{"raftdvMemberDefragmenting"}, do: func(t *testing.T) *watched {
		w, follower, disk := watchFollowerDisk(t)
		disk.StallDefragmentation()

		c := must(follower.Client())(t)
		var call sync.WaitGroup
		call.Go(func() {
			defer c.Close()
			c.Defragment(t.Context(), c.Endpoints()[0])
		})
		t.Cleanup(call.Wait)
		return w
	}},
	"a follower hardly runs": {want: []string{"raftdvMemberStarvedOfCPU"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		_, followers := w.roles()
		w.pauseInTurn(followers[:1], 150*time.Millisecond, 30*time.Millisecond)
		return w
	}},
	"udp and fast elections are disabled": {do: func(t *testing.T) *watched {
		return watch(t, cluster.Config{Args: []string{"--dv-fabrics=stream", "--dv-elections=off"}})
	}},
	"a member is rolled back to stock etcd": {want: []string{"raftdvFastElectionsOff"}, do: func(t *testing.T) *watched {
		stock := must(cluster.Build(t.Context(), cluster.Etcd))(t)
		w := watch(t, cluster.Config{})
		m := w.Members()[0]
		m.Stop()
		m.SetBinary(stock)
		w.restart(m)
		return w
	}},
	"a disk is emptied, and the leader changes": {want: []string{"raftdvDiskRolledBack"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		_, followers := w.roles()
		followers[0].Kill()
		w.must(followers[0].Empty())
		w.must(w.MoveLeader(t.Context(), followers[1]))
		w.restart(followers[0])
		return w
	}},
	"a disk is emptied": {want: []string{"raftdvDiskNotRecovered", "raftdvDiskRolledBack"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.ignored = []string{"raftdvMemberUnreachable"} // The member exits.
		_, followers := w.roles()
		followers[0].Kill()
		w.must(followers[0].Empty())
		w.expectRestart()
		w.must(followers[0].Start())
		return w
	}},
	"a member is rolled back while another is down": {want: []string{"raftdvVoteWithheld"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.ignored = []string{"raftdvMemberUnreachable", "raftdvDiskRolledBack", "raftdvDiskNotRecovered", "raftdvFastElectionsOff"}
		leader, followers := w.roles()
		older := must(fault.CopyDataDir(t.Context(), followers[0]))(t)
		followers[1].Kill()
		w.until(`sum_over_time((up == bool 0)[1m:1s]) > 3`) // The clients write meanwhile.

		leader.Stop()
		w.must(older.Restore(followers[0]))
		w.expectRestart()
		w.must(errors.Join(leader.Start(), followers[0].Start()))
		return w
	}},
	"a member without data founds a cluster": {want: []string{"raftdvEmptyTwin"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.ignored = []string{"raftdvMemberUnreachable", "raftdvFastElectionsOff"}
		m := w.Members()[0]
		m.Kill()
		w.must(os.RemoveAll(m.DataDir()))
		w.SetArgs([]string{"--initial-cluster=" + m.Name + "=" + m.PeerURL})
		w.restart(m)
		return w
	}},
	"a disk is low on space": {want: []string{"raftdvDiskSpaceLow"}, do: func(t *testing.T) *watched {
		return withFreeSpace(t, survey.LowSpace/2, 0)
	}},
	"a disk is full": {want: []string{"raftdvDiskFull"}, do: func(t *testing.T) *watched {
		return withFreeSpace(t, survey.WALSegment/4, 0)
	}},
	"a disk has no inodes": {want: []string{"raftdvDiskOutOfInodes"}, do: func(t *testing.T) *watched {
		w, disk, _ := watchMemoryDisk(t)
		w.must(disk.UseUpInodes())
		return w
	}},
	"a member has started on a full disk": {want: []string{"raftdvMemberNeedsRestart"}, do: func(t *testing.T) *watched {
		w, disk, _ := watchMemoryDisk(t)
		m := w.Members()[0]
		m.Stop()
		w.must(disk.Fill())
		w.must(m.Restart(t.Context()))
		w.must(disk.Free())
		return w
	}},
	"a backup stalls": {want: []string{"raftdvDownloadStalled"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		t.Cleanup(must(fault.StallDownload(t.Context(), w.Members()[0]))(t))
		return w
	}},
	"a certificate is old": {want: []string{"raftdvCertificateExpiring"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{PeerTLS: true})
		w.must(w.Members()[0].ReissueCertificate(time.Now().AddDate(-1, 0, 0), time.Now().AddDate(0, 0, 20)))
		return w
	}},
	"a database is larger than the free space": {
		want: []string{"raftdvDefragmentationWouldNotFit", "raftdvDiskSpaceLow"},
		do: func(t *testing.T) *watched {
			return withFreeSpace(t, 110e6, 140e6) // A further WAL segment does not fill the disk.
		},
	},
	"a database grows": {want: []string{"raftdvDatabaseNearQuota"}, do: func(t *testing.T) *watched {
		const quota = 50e6
		w := watch(t, cluster.Config{Args: []string{fmt.Sprint("--quota-backend-bytes=", int(quota))}})
		w.store(survey.NearQuota * quota)
		return w
	}},
	"a bit flips in a database": {want: []string{"raftdvMemberDamagedData", "raftdvMemberUnfit"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		_, followers := w.roles()
		w.must(fault.DamageRecord(t.Context(), followers[0], "account", "balance=1000"))

		// The member notices the damage when a client reads the record, and fails that read.
		c, err := followers[0].Client()
		w.must(err)
		defer c.Close()
		_, _ = c.Get(t.Context(), "account")
		return w
	}},
	"a member is restored from an older snapshot": {
		want: []string{"raftdvMemberDiverged"},
		do: func(t *testing.T) *watched {
			w := restoreSnapshots(t, 2)
			// The member exits, and may first tell its peers that it is unfit.
			w.ignored = append(w.ignored, "raftdvMemberUnreachable", "raftdvMemberUnfit", "raftdvMemberDamagedData")
			return w
		},
	},
	"members are restored from different snapshots": {want: []string{"raftdvDatabasesDiffer"}, do: func(t *testing.T) *watched {
		return restoreSnapshots(t, 3)
	}},
	"members pause repeatedly": {want: []string{"raftdvFailoverSlow"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.ignored = []string{"raftdvMemberStarvedOfCPU"}
		w.pauseInTurn(w.Members(), 300*time.Millisecond, 300*time.Millisecond)
		return w
	}},
	"a follower restarts with ordered delivery": {do: func(t *testing.T) *watched {
		w, follower := stopOrderedFollower(t)
		w.restart(follower)
		return w
	}},
	"a voter turns ordered delivery off": {want: []string{"raftdvOrderBypassed"}, do: func(t *testing.T) *watched {
		w, follower := stopOrderedFollower(t)
		w.SetArgs(nil)
		w.restart(follower)
		return w
	}},
	"a digest omits the messages": {want: []string{"raftdvOrderDigestsDiffer"}, do: func(t *testing.T) *watched {
		faulty := cluster.EtcdDV
		faulty.Name = "etcd-dv-wrong-digest"
		faulty.Overlay = plant.Overlay(t, plant.Edit{
			File: "../../internal/core/orderlog/log.go",
			Old:  "l.scratch = append(l.scratch, content...)",
			New:  "",
		})
		binary := must(cluster.Build(t.Context(), faulty))(t)

		w, follower := stopOrderedFollower(t)
		follower.SetBinary(binary)
		w.restart(follower)
		return w
	}},
	"a link is cut": {want: []string{"raftdvLinkCut"}, do: func(t *testing.T) *watched {
		return onLink(t, netns.Shape{Loss: 100})
	}},
	"a peer certificate is lost": {want: []string{"raftdvNewConnectionsFail"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{PeerTLS: true})
		w.must(os.Remove(filepath.Join(w.Dir(), "tls", w.Members()[0].Name, "cert.pem")))
		return w
	}},
	"a link loses packets": {want: []string{"raftdvMemberLossyLink"}, do: func(t *testing.T) *watched {
		return onLink(t, netns.Shape{Loss: 15})
	}},
	"UDP is blocked": {want: []string{"raftdvUDPBlocked"}, do: func(t *testing.T) *watched {
		return onLink(t, netns.Shape{UDPCut: true})
	}},
	"a leader signs two endorsements": {want: []string{"raftdvMemberExposed"}, do: func(t *testing.T) *watched {
		return startAttack(t, "two-endorsements")
	}},
	"a leader sends two logs and signs one": {want: []string{"raftdvAuditMismatch"}, do: func(t *testing.T) *watched {
		w := startAttack(t, "two-logs-one-claim")
		// The fork is noticed too.
		w.ignored = append(w.ignored,
			"raftdvMembersConflict", "raftdvMemberDiverged", "raftdvMemberUnfit", "raftdvMemberDamagedData")
		return w
	}},
	"a leader sends a false commit index": {want: []string{"raftdvMemberMisbehaves"}, do: func(t *testing.T) *watched {
		return startAttack(t, "commit")
	}},
	"a leader acknowledges writes alone": {want: []string{"raftdvMembersConflict"}, do: func(t *testing.T) *watched {
		return startAttack(t, "alone")
	}},
	"a running member is impersonated": {want: []string{"raftdvMessagesRefused"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.campaigner(w.Members()[0], w.Members()[1])()
		return w
	}},
	"a member campaigns repeatedly": {want: []string{"raftdvMemberDisruptive"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.ignored = []string{"raftdvMemberUnreachable"}
		leader, followers := w.roles()
		campaign := w.campaigner(followers[0], leader)
		followers[0].Kill()
		w.until(`up == 0`)
		const campaigns = 20
		for i, tick := 0, time.Tick(pollEvery); i < campaigns; i++ {
			campaign()
			<-tick
		}
		return w
	}},
}

func TestFaultsTriggerAlerts(t *testing.T) {
	caused := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(faults)) {
		f := faults[name]
		for _, alert := range f.want {
			caused[alert] = true
		}
		t.Run(name, func(t *testing.T) { f.do(t).pending(f.want...) })
	}
	for _, a := range alerts {
		if !caused[a.name] {
			t.Errorf("no test case triggers the alert %s", a.name)
		}
	}
}

// steadyFor is how long the set of pending alerts must remain as wanted. It spans several scrapes
// and evaluations.
const steadyFor = 4 * scrapeEvery

// hole matches the artifacts, such as double spaces or empty parentheses, that a missing label or a
// failed template leaves in an alert's description.
var hole = regexp.MustCompile(`  | \.|\(\)|""|<`)

// pending waits until the set of pending Prometheus alerts has been exactly want for the duration
// steadyFor.
func (w *watched) pending(want ...string) {
	w.t.Helper()
	var descriptions []string
	since := time.Now()
	poll.NoError(w.t, "the alerts are as expected", func() error {
		var got []string
		descriptions = nil
		for _, r := range w.rules() {
			if r.Health != "ok" {
				return fmt.Errorf("Prometheus reports the health of rule %s as %s: %s", r.Name, r.Health, r.LastError)
			}
			if slices.Contains(w.ignored, r.Name) {
				continue
			}
			for _, a := range r.Alerts {
				got, descriptions = append(got, r.Name), append(descriptions, a.Annotations["description"])
			}
		}
		if slices.Sort(got); !slices.Equal(slices.Compact(got), want) {
			since = time.Now()
		}
		if time.Since(since) < steadyFor {
			return fmt.Errorf("want alerts %v for %v, got %q", want, steadyFor, descriptions)
		}
		return nil
	})
	for _, text := range descriptions {
		if w.t.Log(text); hole.MatchString(text) {
			w.t.Error("description has a missing label or a template error")
		}
	}
}

type ruleState struct {
	Name, Health, LastError string
	Alerts                  []struct{ Annotations map[string]string }
}

func (w *watched) rules() []ruleState {
	var data struct{ Groups []struct{ Rules []ruleState } }
	w.must(w.get("rules", nil, &data))
	if len(data.Groups) != 1 || len(data.Groups[0].Rules) != len(alerts) {
		w.t.Fatalf("Prometheus loaded unexpected rules: %v", data)
	}
	return data.Groups[0].Rules
}

// watchFollowerDisk starts a cluster, and returns a follower and the gate that its syncs pass through.
func watchFollowerDisk(t *testing.T) (*watched, *cluster.Member, *fault.SyncGate) {
	testenv.Require(t, testenv.Kernel(5, 8))
	var disks [3]fault.SyncGate
	w := watch(t, cluster.Config{Placement: func(i int, _ string) (cluster.Placement, error) {
		return cluster.Placement{Prepare: func() error {
			return errors.Join(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), disks[i].Intercept())
		}}, nil
	}})

	_, followers := w.roles()
	disk := &disks[slices.Index(w.Members(), followers[0])]
	t.Cleanup(disk.Resume)
	return w, followers[0], disk
}

// store writes values of the given total size.
func (w *watched) store(size int) {
	const valueSize = 1e6
	c := must(w.Client())(w.t)
	defer c.Close()
	for i := range size / valueSize {
		must(c.Put(w.t.Context(), fmt.Sprint("large", i), string(make([]byte, valueSize))))(w.t)
	}
}

// watchMemoryDisk starts a cluster, and returns the disk of its first member's data and where that is mounted.
func watchMemoryDisk(t *testing.T) (w *watched, disk *fault.MemoryDisk, volume string) {
	testenv.Require(t, testenv.Disks()...)
	w = watch(t, cluster.Config{Dir: t.TempDir(), Placement: func(i int, dir string) (_ cluster.Placement, err error) {
		if i > 0 {
			return cluster.Placement{}, nil
		}
		volume = filepath.Join(dir, "data")
		disk, err = fault.NewMemoryDisk(volume)
		t.Cleanup(func() { disk.Close() })
		return cluster.Placement{}, err
	}})
	return w, disk, volume
}

// withFreeSpace starts a cluster, stores some bytes in it, and leaves the given space on its first member's disk.
func withFreeSpace(t *testing.T, free uint64, stored int) *watched {
	w, _, volume := watchMemoryDisk(t)
	w.store(stored)

	var fs unix.Statfs_t
	w.must(unix.Statfs(volume, &fs))
	used := (fs.Blocks - fs.Bfree) * uint64(fs.Bsize)
	w.must(unix.Mount("tmpfs", volume, "tmpfs", unix.MS_REMOUNT, fmt.Sprint("size=", used+free)))
	return w
}

// pauseInTurn pauses one of the members after another until the test ends.
func (w *watched) pauseInTurn(members []*cluster.Member, pause, gap time.Duration) {
	var pauses sync.WaitGroup
	w.t.Cleanup(pauses.Wait)
	pauses.Go(func() {
		for i := 0; w.t.Context().Err() == nil; i++ {
			m := members[i%len(members)]
			paused := m.Pause()
			<-time.After(pause)

			if err := errors.Join(paused, m.Resume()); err != nil {
				w.t.Error(err)
			}
			<-time.After(gap)
		}
	})
}

// restoreSnapshots starts a cluster, and restores its members from the given number of different snapshots.
func restoreSnapshots(t *testing.T, snapshots int) *watched {
	w := watch(t, cluster.Config{})
	leader, _ := w.roles()
	client := must(leader.Client())(t)
	defer client.Close()

	var backups []*fault.Backup
	for i := range snapshots {
		must(client.Put(t.Context(), "snapshot", fmt.Sprint(i)))(t)
		backups = append(backups, must(fault.SaveSnapshot(t.Context(), w.Cluster, leader))(t))
	}
	for i, m := range w.Members() {
		w.must(backups[min(i, snapshots-1)].Restore(m))
	}

	w.expectRestart()
	for _, m := range w.Members() {
		w.must(m.Start())
	}
	return w
}

// stopOrderedFollower starts a cluster with ordered delivery, and stops one of its followers.
func stopOrderedFollower(t *testing.T) (*watched, *cluster.Member) {
	w := watch(t, cluster.Config{Args: []string{"--dv-delivery=ordered"}})
	_, followers := w.roles()
	followers[0].Stop()
	return w, followers[0]
}

// onLink starts a cluster and applies the network impairments s to the link between the leader and
// a follower.
func onLink(t *testing.T, s netns.Shape) *watched {
	testenv.Require(t, testenv.TUN()...)
	network := must(netns.NewEmulated(t.Context(), 3))(t)
	t.Cleanup(func() { network.Close() })
	w := watch(t, cluster.Config{Placement: network.Placement})
	leader, followers := w.roles()
	network.Set(s, netns.Both(slices.Index(w.Members(), leader), slices.Index(w.Members(), followers[0]))...)
	return w
}

// startAttack starts a cluster whose first member is Byzantine, makes that member the leader, and
// triggers the attack.
func startAttack(t *testing.T, attack string) *watched {
	binaries := [3]string{must(cluster.Build(t.Context(), cluster.Byzantine))(t)}
	w := watch(t, cluster.Config{
		Env:       map[string]string{byzantine.Env: attack},
		Placement: func(i int, _ string) (cluster.Placement, error) { return cluster.Placement{Binary: binaries[i]}, nil },
	})
	first := w.Members()[0]
	leader, _ := w.roles()
	c := must(leader.Client())(t)
	defer c.Close()
	must(c.MoveLeader(t.Context(), must(first.Status(t.Context()))(t).Header.MemberId))(t)
	w.pending()
	w.must(syscall.Kill(first.Pid(), syscall.SIGUSR1))
	return w
}

// campaigner returns a function that sends a forged vote request from one member to another, with a
// higher term on each call.
func (w *watched) campaigner(from, to *cluster.Member) func() {
	t := w.t
	sender, voter := must(from.Status(t.Context()))(t), must(to.Status(t.Context()))(t)
	term := voter.RaftTerm
	return func() {
		term++
		vote := must(proto.Marshal(&raftpb.Message{
			Type: raftpb.MsgVote.Enum(),
			From: &sender.Header.MemberId,
			To:   &voter.Header.MemberId,
			Term: &term,
		}))(t)
		r := must(http.NewRequestWithContext(t.Context(), http.MethodPost, to.PeerURL+"/raft", bytes.NewReader(vote)))(t)
		r.Header.Set("X-Etcd-Cluster-ID", fmt.Sprintf("%x", voter.Header.ClusterId))
		r.Header.Set("X-Server-From", fmt.Sprintf("%x", sender.Header.MemberId))
		r.Header.Set("X-Server-Version", version.Version)
		must(http.DefaultClient.Do(r))(t).Body.Close()
	}
}
