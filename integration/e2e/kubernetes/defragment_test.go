//go:build long

package kubernetes

import (
	"context"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	// The package has a type named fault.
	rigfault "github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// defragmentTime exceeds etcd's request timeout of 7 s, so a write that waits for a defragmentation fails.
const defragmentTime = 10 * time.Second

// A gatedSite runs etcd-dv on disks that can prolong a defragmentation. Its last node runs no member.
type gatedSite struct {
	*site
	disks []rigfault.SyncGate
}

func newGatedSite(t *testing.T) *gatedSite {
	testenv.Require(t, testenv.Kernel(5, 19))
	s := &gatedSite{
		site:  newSite(t, members+1, build(t, cluster.EtcdDV)),
		disks: make([]rigfault.SyncGate, members),
	}

	for i, n := range s.members {
		n.prepareEtcd = s.disks[i].InterceptSyncs
	}
	s.replaceMembers(s.binaries[s.dvImage])
	return s
}

// defragment defragments a member, and keeps it from finishing until meanwhile has returned.
func (s *gatedSite) defragment(n *node, meanwhile func()) {
	s.t.Helper()
	disk := &s.disks[n.index]
	disk.StallDefragmentation()
	defer disk.Resume()

	must(s.t, n.withClient(func(_ context.Context, c *clientv3.Client) error {
		done := make(chan error, 1)
		go func() {
			_, err := c.Defragment(s.t.Context(), n.clientURL())
			done <- err
		}()

		poll.NoError(s.t, "the defragmentation waits for the disk", disk.Delayed)
		meanwhile()
		disk.Resume()
		return <-done
	}))
}

// defragmentInTurn defragments the members without a pause, as etcdctl does, and returns what the clients
// of an API server saw.
func (s *gatedSite) defragmentInTurn(l *apiLoad, nodes ...*node) (seen tally) {
	s.t.Helper()
	awaitNormalService := func() {
		since := time.Now()
		poll.NoError(s.t, "the API server serves normally", func() error {
			if err := elapsed(since, settle); err != nil {
				return err
			}
			return l.healthy(settle)
		})
	}

	awaitNormalService()
	begin := time.Now()
	for _, n := range nodes {
		s.defragment(n, func() { time.Sleep(defragmentTime) })
	}
	awaitNormalService()

	l.count(&seen, begin, time.Now())
	return seen
}

// The API server has the endpoints of all members. A defragmentation without draining is the negative control.
func TestRollingDefragmentationFailsNoRequest(t *testing.T) {
	requirePrograms(t)
	s := newGatedSite(t)
	l := startLoad(s.startExternal(s.nodes[members], nil))

	control := s.defragmentInTurn(l, s.leaderLast()[0])
	t.Logf("one member, default flags: %d of %d requests failed, and the slowest took %.2f s",
		control.failed, control.requests, control.slowest.Seconds())
	if control.failed == 0 {
		t.Error("no request failed without draining, so the defragmentation has no effect")
	}

	// The leader comes first, so that its successor has to transfer leadership too.
	s.replaceMembers(s.binaries[s.dvImage], "--dv-drain=on")
	order := s.leaderLast()
	seen := s.defragmentInTurn(l, order[2], order[0], order[1])
	t.Logf("all members, --dv-drain=on: %d of %d requests failed, and the slowest took %.2f s",
		seen.failed, seen.requests, seen.slowest.Seconds())
	if seen.failed > 0 {
		t.Errorf("%d requests failed, the first with: %v", seen.failed, seen.firstError)
	}
}

func TestHAProxyLeavesMemberWhileItDefragments(t *testing.T) {
	requirePrograms(t, haproxy)
	s := newGatedSite(t)
	proxy := s.nodes[members]
	first := s.members[0]
	s.shareCertificates(proxy)
	s.startHAProxy(proxy, first)

	awaitLog := func(text string) {
		t.Helper()
		poll.Until(t, "HAProxy logs "+text, func() bool {
			if !proxy.processes[haproxy].Running() {
				t.Fatalf("HAProxy exited:\n%s", proxy.logTail(haproxy))
			}
			return strings.Contains(proxy.log(haproxy), text)
		})
	}

	s.defragment(first, func() { awaitLog("etcd/first is DOWN, reason: Layer7 wrong status, code: 503") })
	awaitLog("etcd/first is UP, reason: Layer7 check passed, code: 200")
	t.Logf("log of HAProxy:\n%s", proxy.logTail(haproxy))
}
