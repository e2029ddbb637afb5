//go:build e2e

package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

// etcd logs these messages when a transfer of leadership and a defragmentation begin.
const (
	logTransfer   = "transferring leadership away"
	logDefragment = "starting defragment"
)

// startWithDisks starts a healthy cluster in which each member has a disk of its own.
func startWithDisks(t *testing.T, args ...string) (*testCluster, map[*cluster.Member]*fault.SyncGate) {
	t.Helper()
	testenv.Require(t, testenv.Kernel(5, 8))

	gates := make([]fault.SyncGate, size)
	place := func(i int, dir string) (cluster.Placement, error) { return placeBehind(&gates[i])(i, dir) }
	c := start(t, cluster.Config{Placement: place, Args: args})

	disks := map[*cluster.Member]*fault.SyncGate{}
	for i, m := range c.Members() {
		disks[m] = &gates[i]
		t.Cleanup(gates[i].Resume)
	}

	c.awaitMeasured()
	return c, disks
}

// awaitMeasured waits until every member has learned that no member is impaired. Being short of CPU does
// not count, because that depends on the machine and moves nothing.
func (c *testCluster) awaitMeasured() {
	c.t.Helper()
	inDoubt := func(h *survey.Member) bool {
		return h.Unmeasured || (h.Cause != "" && h.Cause != status.StarvedOfCPU)
	}

	for _, m := range c.Members() {
		c.await(m.Name+" to know the health of all members", func(ctx context.Context) bool {
			a, err := m.Assess(ctx)
			return err == nil && a.Leader != 0 && len(a.Members) == size && !slices.ContainsFunc(a.Members, inDoubt)
		})
	}
}

// awaitDraining waits until the member's check for load balancers fails, or until it passes.
func (c *testCluster) awaitDraining(m *cluster.Member, want bool) {
	c.t.Helper()
	c.await(fmt.Sprintf("%s to report draining=%v", m.Name, want), func(ctx context.Context) bool {
		draining, err := m.Draining(ctx)
		return err == nil && draining == want
	})
}

// A writer puts one new key after another, and fails the test if a put fails.
type writer struct {
	c       *testCluster
	written atomic.Int64
	stopped atomic.Bool
	running sync.WaitGroup
}

func (c *testCluster) startWriter(cli *clientv3.Client, prefix string) *writer {
	w := &writer{c: c}
	w.running.Go(func() {
		tick := time.Tick(10 * time.Millisecond)
		for !w.stopped.Load() {
			key := fmt.Sprint(prefix, w.written.Load())
			if _, err := cli.Put(c.ctx, key, "v"); err != nil {
				c.t.Errorf("put %s: %v", key, err)
				return
			}
			w.written.Add(1)
			<-tick
		}
	})

	c.t.Cleanup(func() { w.stop() })
	return w
}

// awaitProgress waits until a put that begins after the call has succeeded.
func (w *writer) awaitProgress() {
	w.c.t.Helper()
	want := w.written.Load() + 2
	w.c.await("more writes", func(context.Context) bool { return w.written.Load() >= want || w.c.t.Failed() })
}

// stop waits for the last put, and returns the number of keys.
func (w *writer) stop() int {
	w.stopped.Store(true)
	w.running.Wait()
	return int(w.written.Load())
}

// A revisionWatch checks that a watch of all keys delivers every revision once.
type revisionWatch struct {
	c      *testCluster
	events clientv3.WatchChan
	next   int64
}

// watchAt opens a watch at m, and then lets its client use all members.
func (c *testCluster) watchAt(m *cluster.Member) *revisionWatch {
	c.t.Helper()
	cli := c.client(m)
	events := cli.Watch(c.ctx, "", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	created := <-events
	if !created.Created {
		c.t.Fatalf("the watch was not created: %v", created.Err())
	}

	cli.SetEndpoints(c.Endpoints()...)
	return &revisionWatch{c: c, events: events, next: created.Header.Revision + 1}
}

// catchUp writes through cli, and receives the events up to that write.
func (w *revisionWatch) catchUp(cli *clientv3.Client) {
	w.c.t.Helper()
	put, err := cli.Put(w.c.ctx, "mark", "v")
	w.c.check(err)

	for w.next <= put.Header.Revision {
		resp, ok := <-w.events
		if !ok || resp.Err() != nil {
			w.c.t.Fatalf("the watch ended before revision %d: %v", w.next, resp.Err())
		}

		for _, event := range resp.Events {
			if event.Kv.ModRevision != w.next {
				w.c.t.Fatalf("the watch delivered revision %d, want %d", event.Kv.ModRevision, w.next)
			}
			w.next++
		}
	}
}

// expectSelectiveRefusal checks that a draining member refuses a linearizable read, but neither a
// serializable read nor a call of Status. Those two may wait for a database whose disk hangs.
func (c *testCluster) expectSelectiveRefusal(m *cluster.Member) {
	c.t.Helper()

	// A client that repeated its calls would hide the refusals until its deadline.
	cli, err := clientv3.New(clientv3.Config{Endpoints: []string{m.ClientURL}, MaxUnaryRetries: 1, Logger: zap.NewNop()})
	c.check(err)
	defer cli.Close()

	if _, err := cli.Get(c.ctx, "any"); grpcstatus.Code(err) != codes.Unavailable {
		c.t.Errorf("linearizable read: got error %v, want a refusal", err)
	}

	ctx, cancel := context.WithTimeout(c.ctx, time.Second)
	defer cancel()
	var calls sync.WaitGroup
	defer calls.Wait()

	expectAdmitted := func(name string, err error) {
		if err != nil && !errors.Is(err, context.DeadlineExceeded) && grpcstatus.Code(err) != codes.DeadlineExceeded {
			c.t.Errorf("%s: %v", name, err)
		}
	}
	calls.Go(func() { expectAdmitted("serializable read", errorOf(cli.Get(ctx, "any", clientv3.WithSerializable()))) })
	calls.Go(func() { expectAdmitted("status", errorOf(cli.Status(ctx, m.ClientURL))) })
}

// The test checks invariant N4. If the member refused a write that it had accepted before it began to
// drain, the client would repeat that write elsewhere, and its key would reach version 2.
func TestClientsLeaveMemberWhoseDiskHangs(t *testing.T) {
	t.Parallel()
	c, disks := startWithDisks(t, "--dv-drain=on")
	_, followers := c.roles()
	hung := followers[0]
	watch := c.watchAt(hung)

	// The client uses its connections in turn, once they are established.
	cli := c.client()
	answered := map[uint64]bool{}
	c.await("an answer from every member", func(ctx context.Context) bool {
		if resp, err := cli.Get(ctx, "any"); err == nil {
			answered[resp.Header.MemberId] = true
		}
		return len(answered) == size
	})
	watch.catchUp(cli)

	// The writes that reach the hung member in time wait there, and may time out.
	const inFlight = 3 * size
	disks[hung].Stall()
	var early sync.WaitGroup
	for i := range inFlight {
		early.Go(func() {
			_, err := cli.Put(c.ctx, fmt.Sprint("k/early", i), "v")
			if err != nil && !strings.Contains(err.Error(), "request timed out") {
				t.Errorf("put at the time of the hang: %v", err)
			}
		})
	}
	t.Cleanup(early.Wait)
	t.Cleanup(disks[hung].Resume)
	c.awaitDraining(hung, true)

	const later = 3 * size
	for i := range later {
		key := fmt.Sprint("k/later", i)
		c.check(errorOf(cli.Put(c.ctx, key, "v")))
		c.check(errorOf(cli.Get(c.ctx, key)))
	}
	watch.catchUp(cli)
	c.expectSelectiveRefusal(hung)

	disks[hung].Resume()
	early.Wait()
	c.awaitDraining(hung, false)

	// The member's pending proposals reach the log before its next one.
	recovered := c.client(hung)
	watch.catchUp(recovered)
	applied, err := recovered.Get(c.ctx, "k/early", clientv3.WithPrefix(), clientv3.WithCountOnly())
	c.check(err)
	c.expectWrittenOnce(recovered, "k/", int(applied.Count)+later)
}

// beginDefragment starts a defragmentation of m, which lasts until finish is called.
func (c *testCluster) beginDefragment(m *cluster.Member, disk *fault.SyncGate) (finish func()) {
	c.t.Helper()
	cli := c.client(m)
	disk.StallDefragmentation()
	c.t.Cleanup(disk.Resume)

	done := make(chan error, 1)
	go func() { done <- errorOf(cli.Defragment(c.ctx, m.ClientURL)) }()
	c.await("the defragmentation to wait for the disk", func(context.Context) bool { return disk.Delayed() == nil })

	return func() {
		c.t.Helper()
		disk.Resume()
		c.check(<-done)
	}
}

func TestDrainingLeaderTransfersLeadershipBeforeItDefragments(t *testing.T) {
	t.Parallel()
	c, disks := startWithDisks(t, "--dv-drain=on")
	leader, followers := c.roles()
	old := c.idOf(leader)

	var writers []*writer
	for i, m := range followers {
		w := c.startWriter(c.client(m, leader), fmt.Sprintf("k/%d/", i))
		w.awaitProgress()
		writers = append(writers, w)
	}

	finish := c.beginDefragment(leader, disks[leader])
	log, err := os.ReadFile(leader.LogPath())
	c.check(err)
	before, _, found := strings.Cut(string(log), logDefragment)
	if !found || !strings.Contains(before, logTransfer) {
		t.Fatalf("%s did not log %q before %q:\n%s", leader.Name, logTransfer, logDefragment, leader.LogTail())
	}

	c.awaitSuccessor(followers[0], old)
	for _, w := range writers {
		w.awaitProgress()
	}
	finish()

	written := 0
	for _, w := range writers {
		written += w.stop()
	}
	c.awaitDraining(leader, false)
	c.expectWrittenOnce(c.client(leader), "k/", written)
}

// With a transfer, a periodic defragmentation would raise etcd's alert on changes of leader.
func TestDefragmentingLeaderStaysByDefault(t *testing.T) {
	t.Parallel()
	c, disks := startWithDisks(t)
	leader, _ := c.roles()

	finish := c.beginDefragment(leader, disks[leader])
	c.awaitDraining(leader, true)
	finish()

	if c.countInLog(leader, logTransfer) > 0 {
		t.Errorf("%s has transferred leadership although draining is off", leader.Name)
	}
}

func TestOnlyRootMovesLeadershipByDefragmenting(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Args: []string{"--bcrypt-cost=4", "--dv-drain=on"}})
	c.awaitMeasured()
	leader, _ := c.roles()
	anonymous := c.client(leader)
	c.check(errorOf(anonymous.UserAdd(c.ctx, "guest", "guest")))
	c.enableAuth(anonymous)

	defragmentAs := func(user string) error {
		cli, err := clientv3.New(clientv3.Config{
			Endpoints: []string{leader.ClientURL},
			Username:  user,
			Password:  user,
			Context:   c.ctx,
			Logger:    zap.NewNop(),
		})
		c.check(err)
		defer cli.Close()
		return errorOf(cli.Defragment(c.ctx, leader.ClientURL))
	}

	if _, err := anonymous.Defragment(c.ctx, leader.ClientURL); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("defragmentation without a login: got error %v, want %v", err, rpctypes.ErrUserEmpty)
	}
	if err := defragmentAs("guest"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("defragmentation as guest: got error %v, want %v", err, rpctypes.ErrPermissionDenied)
	}
	if c.countInLog(leader, logTransfer) > 0 {
		t.Fatalf("%s has transferred leadership for a request that it denied", leader.Name)
	}

	c.check(defragmentAs("root"))
	if c.countInLog(leader, logTransfer) == 0 {
		t.Errorf("%s has not transferred leadership for a defragmentation by root", leader.Name)
	}
}

func TestLeaderWithSlowDiskTransfersLeadership(t *testing.T) {
	t.Parallel()
	c, disks := startWithDisks(t)
	leader, followers := c.roles()
	old := c.idOf(leader)
	cli := c.client(followers[0])
	w := c.startWriter(cli, "k/")

	// These syncs are too short to count as a hang, which would cause an election instead.
	disks[leader].SlowDown(200 * time.Millisecond)
	c.awaitSuccessor(followers[0], old)
	w.awaitProgress()

	states, err := leader.States(c.ctx)
	c.check(err)
	if transfers := states[0].Health.Transfers; transfers[status.DiskSlow] == 0 {
		t.Errorf("%s has begun the transfers %v, want one because of its slow disk", leader.Name, transfers)
	}
	c.expectWrittenOnce(cli, "k/", w.stop())
}

// A sole voter sends no message from which its transport could tell that it leads.
func TestSoleVoterIsHealthy(t *testing.T) {
	t.Parallel()
	c := start(t, cluster.Config{Size: 1})
	m := c.Members()[0]
	id := c.idOf(m)

	c.await("a healthy verdict that names the leader", func(ctx context.Context) bool {
		a, err := m.Assess(ctx)
		return err == nil && a.Verdict == survey.Healthy && uint64(a.Leader) == id
	})
	c.awaitDraining(m, false)
}
