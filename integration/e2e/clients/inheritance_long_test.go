//go:build long

package clients

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/netns"
)

// settleTime outlasts the first seconds of a cluster, in which rafthttp runs beside the fabrics.
const settleTime = 12 * time.Second

// hosts returns the numbers of the members in the emulated network.
func (c *testCluster) hosts(members ...*cluster.Member) []int {
	var hosts []int
	for _, m := range members {
		hosts = append(hosts, slices.Index(c.Members(), m))
	}
	return hosts
}

// age lets the lease run for d, which a restart of its TTL gives back.
func (s *succession) age(d time.Duration) {
	time.Sleep(d)
	s.aged += d
}

func (s *succession) toLeader() []netns.Link {
	return netns.OneWay(s.hosts(s.followers...), s.hosts(s.leader))
}

func (s *succession) fromLeader() []netns.Link {
	return netns.OneWay(s.hosts(s.leader), s.hosts(s.followers...))
}

func (s *succession) aroundLeader() []netns.Link { return append(s.toLeader(), s.fromLeader()...) }

// cutFor returns a fault that cuts links until the leader has been replaced, and for at least d.
func cutFor(d time.Duration, links func(*succession) []netns.Link) func(*succession) {
	return func(s *succession) {
		s.net.Set(netns.Shape{Loss: 100}, links(s)...)
		time.Sleep(d)
		s.awaitChange()
		s.net.Set(netns.Shape{}, links(s)...)
	}
}

// pauseFor returns a fault that stops the leader until it has been replaced, and for at least d.
func pauseFor(d time.Duration) func(*succession) {
	return func(s *succession) {
		s.check(s.leader.Pause())
		time.Sleep(d)
		s.pauseLeader()
	}
}

// pauseAndCutFromSuccessor leaves only a relay between the leader and its successor.
func pauseAndCutFromSuccessor(s *succession) {
	s.check(s.leader.Pause())
	s.awaitChange()

	for _, m := range s.followers {
		status, err := m.Status(s.ctx)
		s.check(err)
		if status.Leader == status.Header.MemberId {
			s.net.Set(netns.Shape{Loss: 100}, netns.Between(s.hosts(s.leader), s.hosts(m))...)
		}
	}
	s.check(s.leader.Resume())
}

func TestLeasesKeepTheirTimeWithAuth(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{TLS: true, Args: inheritanceArgs("--bcrypt-cost=4")})
	c.awaitFastElections()
	s := c.beginSuccession()

	// The clients become root by the common name of their certificate.
	s.check(errorOf(s.cli.UserAddWithOptions(s.ctx, "localhost", "", &clientv3.UserAddOptions{NoPassword: true})))
	s.check(errorOf(s.cli.UserGrantRole(s.ctx, "localhost", "root")))
	s.enableAuth(s.cli)

	s.pauseLeader()
	s.expectInherited()
}

func TestLeasesAreInheritedOnlyAfterShortInterruptions(t *testing.T) {
	const (
		medium = longElectionTimeout * 3 / 10
		long   = longElectionTimeout * 11 / 10
	)
	for name, tc := range map[string]struct {
		cfg       cluster.Config
		roundTrip time.Duration
		fault     func(*succession)
		restarts  bool
	}{
		"five members":    {cfg: cluster.Config{Size: 5}, fault: pauseFor(0)},
		"100 ms apart":    {roundTrip: 100 * time.Millisecond, fault: pauseFor(0)},
		"200 ms apart":    {roundTrip: 200 * time.Millisecond, fault: pauseFor(0)},
		"peer TLS":        {cfg: cluster.Config{PeerTLS: true}, fault: pauseFor(0)},
		"relay":           {fault: pauseAndCutFromSuccessor},
		"cut":             {fault: cutFor(0, (*succession).aroundLeader)},
		"cut to leader":   {fault: cutFor(0, (*succession).toLeader)},
		"cut from leader": {fault: cutFor(0, (*succession).fromLeader)},
		"medium pause":    {fault: pauseFor(medium)},

		"long pause":         {fault: pauseFor(long), restarts: true},
		"long cut":           {fault: cutFor(long, (*succession).aroundLeader), restarts: true},
		"long cut to leader": {fault: cutFor(long, (*succession).toLeader), restarts: true},
		"disabled": {
			cfg:      cluster.Config{Args: []string{"--dv-disable=lease-inheritance"}},
			fault:    pauseFor(0),
			restarts: true,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tc.cfg.Size = max(tc.cfg.Size, size)
			tc.cfg.Args = inheritanceArgs(tc.cfg.Args...)
			c := startEmulatedWith(t, tc.roundTrip, tc.cfg)
			time.Sleep(settleTime / 2)

			// Without an age, the credit for a long interruption would look like a restart.
			s := c.beginSuccession()
			s.age(settleTime / 2)

			tc.fault(s)
			if tc.restarts {
				s.expectRestarted()
			} else {
				s.expectInherited()
			}
		})
	}
}

func TestLeasesKeepTheirTimeThroughATransferAwayFromASlowDisk(t *testing.T) {
	t.Parallel()
	c, disks := startWithDisks(t, inheritanceArgs()...)
	s := c.beginSuccession()

	disks[s.leader].SlowDown(400 * time.Millisecond)
	writer := c.startWriter(s.cli, "k/")
	s.awaitChange()
	writer.stop()

	s.expectInherited()
	if c.countInLog(s.leader, logTransfer) == 0 {
		t.Errorf("%s was replaced without a transfer", s.leader.Name)
	}
}

// The previous leader steps down at once, but learns of its successor only after it has synced its vote. Its
// client's renewal waits meanwhile, past the lease's original expiry.
func TestRenewalThatWaitsForThePreviousLeadersDiskSucceeds(t *testing.T) {
	t.Parallel()
	const (
		ttl      = 2 * longElectionTimeout
		syncTime = longElectionTimeout * 13 / 10
	)
	c, disks := startWithDisks(t, inheritanceArgs("--dv-drain=on")...)
	s := c.beginSuccession()
	cli := c.client(s.leader)
	lease, err := cli.Grant(c.ctx, int64(ttl.Seconds()))
	c.check(err)
	time.Sleep(ttl - syncTime/2)

	var defragmenting sync.WaitGroup
	defer defragmenting.Wait()
	disks[s.leader].SlowDown(syncTime)
	defer disks[s.leader].Resume()
	defragmenting.Go(func() { _, _ = cli.Defragment(c.ctx, s.leader.ClientURL) })
	s.awaitChange()

	// A draining member would send clientv3 away.
	c.check(c.renewThroughGateway(s.leader, lease.ID, http.Header{}))
}

func TestTTLsRestartWithAStockVoter(t *testing.T) {
	t.Parallel()
	stock, err := cluster.Build(t.Context(), cluster.Etcd)
	if err != nil {
		t.Fatal(err)
	}

	// Stock etcd would refuse the variable as a flag.
	c := start(t, cluster.Config{
		Size: 5,
		Args: []string{fmt.Sprint("--election-timeout=", longElectionTimeout.Milliseconds())},
		Env:  map[string]string{"ETCD_DV_SUSPECT_AFTER": "500ms"},
	})
	_, followers := c.roles()
	followers[0].Stop()
	followers[0].SetBinary(stock)
	c.check(followers[0].Restart(c.ctx))
	time.Sleep(settleTime)

	s := c.beginSuccession()
	s.pauseLeader()
	s.expectRestarted()
}

// The test checks invariant L2. Only the second of three leaders knows of the renewal, and only the first responds.
func TestRenewalBetweenTwoElectionsIsKept(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 5, Args: inheritanceArgs()})
	c.awaitFastElections()
	s := c.beginSuccession()
	time.Sleep(longElectionTimeout) // The renewal must add more than the interruptions do.

	c.check(s.leader.Pause())
	s.awaitChange()
	s.granted = time.Now()
	c.check(errorOf(s.cli.KeepAliveOnce(c.ctx, s.lease)))

	status, err := s.followers[0].Status(c.ctx)
	c.check(err)
	i := slices.IndexFunc(s.followers, func(m *cluster.Member) bool { return c.idOf(m) == status.Leader })
	c.check(s.followers[i].Pause())
	defer s.followers[i].Kill()

	witness := s.followers[(i+1)%len(s.followers)]
	c.awaitSuccessor(witness, status.Leader)
	c.check(s.leader.Resume())

	s.cli = c.client(witness)
	s.expectRestarted()
}

func TestManyLeasesKeepTheirTime(t *testing.T) {
	const granters, leasesEach = 200, 500
	c := start(t, cluster.Config{Args: inheritanceArgs("--unsafe-no-fsync")})
	c.awaitFastElections()
	leader, _ := c.roles()
	cli := c.client(leader)

	var granting sync.WaitGroup
	for range granters {
		granting.Go(func() {
			for range leasesEach {
				if _, err := cli.Grant(c.ctx, longTTL); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	granting.Wait()

	s := c.beginSuccession()
	s.pauseLeader()
	s.expectInherited()

	all := fmt.Sprint(`"leases":`, granters*leasesEach+1)
	c.await("a leader to log "+all, func(context.Context) bool { return strings.Contains(c.promotions(), all) })
}

// Kubernetes attaches its events to leases that it never renews. They must expire although the leader pauses more
// often than a lease lasts. Members may come to tolerate the later pauses.
func TestEventsExpireAlthoughTheLeaderKeepsPausing(t *testing.T) {
	t.Parallel()
	const (
		ttl      = 30 * time.Second
		interval = ttl * 2 / 3
		pause    = 1500 * time.Millisecond
	)
	c := start(t, cluster.Config{Args: inheritanceArgs()})
	cli := c.client()
	lease, err := cli.Grant(c.ctx, int64(ttl.Seconds()))
	c.check(err)
	c.check(errorOf(cli.Put(c.ctx, "event", "", clientv3.WithLease(lease.ID))))

	time.Sleep(interval)
	c.beginSuccession().pauseLeader()

	time.Sleep(interval / 4)
	leader, _ := c.roles()
	c.check(leader.Pause())
	time.Sleep(pause)
	c.check(leader.Resume())

	// A TTL that either pause had restarted would outlast this wait.
	time.Sleep(interval)
	left, err := cli.Get(c.ctx, "event")
	c.check(err)
	if left.Count != 0 {
		t.Errorf("the event has outlived its lease:\n%s", c.promotions())
	}
}
