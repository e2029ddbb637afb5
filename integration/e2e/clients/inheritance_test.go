//go:build e2e

package clients

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// longElectionTimeout makes an interruption count as short even on a slow machine. etcd also adds it to each TTL
// that it restarts, which sets those far apart from the inherited ones.
const longElectionTimeout = 10 * time.Second

// inheritanceArgs returns the flags for fast elections with longElectionTimeout, followed by more.
func inheritanceArgs(more ...string) []string {
	timeout := fmt.Sprint("--election-timeout=", longElectionTimeout.Milliseconds())
	return append([]string{timeout, "--dv-suspect-after=500ms"}, more...)
}

// A succession observes an abandoned lease through a change of leader.
type succession struct {
	*testCluster
	leader    *cluster.Member // the leader before the change
	leaderID  uint64
	followers []*cluster.Member
	cli       *clientv3.Client // uses the followers

	lease   clientv3.LeaseID
	granted time.Time     // when the grant was sent
	aged    time.Duration // the lease's least age at the change
}

// beginSuccession grants the lease. The caller must then cause a change of leader.
func (c *testCluster) beginSuccession() *succession {
	c.t.Helper()
	s := &succession{testCluster: c}
	s.leader, s.followers = c.roles()
	s.leaderID = c.idOf(s.leader)
	s.cli = c.client(s.followers...)

	// The leader passes on only the leases whose grants it has applied.
	s.granted = time.Now()
	s.lease = c.grant(c.client(s.leader))
	return s
}

// awaitChange waits until all followers know of another leader.
func (s *succession) awaitChange() {
	s.t.Helper()
	for _, m := range s.followers {
		s.awaitSuccessor(m, s.leaderID)
	}
}

// pauseLeader stops the leader until it has been replaced.
func (s *succession) pauseLeader() {
	s.t.Helper()
	s.check(s.leader.Pause())
	s.awaitChange()
	s.check(s.leader.Resume())
}

// gain returns an upper bound on the time that the lease has gained since its grant.
func (s *succession) gain() time.Duration {
	s.t.Helper()
	resp, err := s.cli.TimeToLive(s.ctx, s.lease)
	s.check(err)

	// etcd rounds the remaining time down.
	return time.Since(s.granted) + time.Duration(resp.TTL+1-longTTL)*time.Second
}

func (s *succession) expectInherited() {
	s.t.Helper()
	if gain := s.gain(); gain < 0 || gain >= longElectionTimeout {
		s.t.Errorf("the lease has gained %v, want only the interruption:\n%s", gain, s.promotions())
	}
}

func (s *succession) expectRestarted() {
	s.t.Helper()
	if gain := s.gain(); gain < s.aged+longElectionTimeout {
		s.t.Errorf("the lease has gained only %v, want a restarted TTL:\n%s", gain, s.promotions())
	}
}

// promotions returns what the members have logged about leases when they became the leader.
func (c *testCluster) promotions() string {
	var lines strings.Builder
	for _, m := range c.Members() {
		log, err := os.ReadFile(m.LogPath())
		c.check(err)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "leases keep the time") || strings.Contains(line, "leases restart") {
				lines.WriteString(line)
			}
		}
	}
	return lines.String()
}

func TestLeasesKeepTheirTimeThroughAShortPause(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: inheritanceArgs()})
	c.awaitFastElections()

	s := c.beginSuccession()
	s.pauseLeader()
	s.expectInherited()

	// The previous leader still has the list, but its peer listener cannot tell who is asking.
	request, err := http.NewRequestWithContext(c.ctx, http.MethodGet, s.leader.PeerURL+"/dv/lease-expiries", nil)
	c.check(err)
	response, err := http.DefaultClient.Do(request)
	c.check(err)
	defer response.Body.Close()
	if response.StatusCode != http.StatusNotFound {
		t.Errorf("the peer listener answered a request for the leases with %s, want 404", response.Status)
	}
}

func TestLeasesKeepTheirTimeThroughATransferBeforeADefragmentation(t *testing.T) {
	t.Parallel()
	c, disks := startWithDisks(t, inheritanceArgs("--dv-drain=on")...)
	s := c.beginSuccession()

	finish := c.beginDefragment(s.leader, disks[s.leader])
	defer finish()
	s.awaitChange()
	s.expectInherited()
}

func TestTTLsRestartAfterMoveLeaderShutdownAndCrash(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: inheritanceArgs()})
	c.awaitFastElections()

	s := c.beginSuccession()
	c.check(c.MoveLeader(c.ctx, s.followers[0]))
	s.expectRestarted()

	s = c.beginSuccession()
	s.leader.Stop()
	s.awaitChange()
	s.expectRestarted()
	c.check(s.leader.Restart(c.ctx))
	c.awaitFastElections()

	s = c.beginSuccession()
	s.leader.Kill()
	s.awaitChange()

	// A successor that waited for the dead leader would answer only after an election timeout.
	ctx, cancel := context.WithTimeout(c.ctx, longElectionTimeout/2)
	defer cancel()
	c.check(errorOf(s.cli.TimeToLive(ctx, s.lease)))
	s.expectRestarted()
}
