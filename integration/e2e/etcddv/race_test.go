//go:build e2e

package etcddv

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// snapshotCount is the number of entries after which a member takes a snapshot and compacts
	// its log.
	snapshotCount = 20
	// loadInterval is the pause between two bursts of one kind of request.
	loadInterval = 250 * time.Millisecond
	// shortTTL lets a lease expire during a test, and longTTL does not. Both are in seconds.
	shortTTL = 2
	longTTL  = 3600
)

// The race detector sees only code that runs, and only accesses that nothing happens to order. The
// test therefore sends many kinds of requests, concurrently and to every member,
// while the cluster goes through the events that the hooks handle.
func TestHooksHaveNoDataRace(t *testing.T) {
	t.Run("faults", func(t *testing.T) { wantNoDataRace(t, cluster.Config{TLS: true}) })
	t.Run("lease inheritance", wantNoDataRaceInInheritance)
}

func wantNoDataRace(t *testing.T, cfg cluster.Config) {
	runUnderRaceDetector(t, cluster.EtcdDVRace, cfg, failOnRace(t))
}

func failOnRace(t *testing.T) func(report string) {
	return func(report string) { t.Errorf("the race detector reported:\n%s", report) }
}

// raceEnv returns the environment in which the race detector writes its reports to dir.
func raceEnv(dir string) map[string]string {
	return map[string]string{"GORACE": "atexit_sleep_ms=0 log_path=" + filepath.Join(dir, "race")}
}

// wantNoDataRaceInInheritance needs a cluster of its own. Under the race detector, only a long election timeout
// makes a pause count as short.
func wantNoDataRaceInInheritance(t *testing.T) {
	testenv.Require(t, testenv.RaceDetector())
	reports := t.TempDir()
	defer readReports(t, reports, failOnRace(t))

	c := startCluster(t, cluster.Config{
		Binary:      binary(t, cluster.EtcdDVRace),
		Env:         raceEnv(reports),
		Args:        []string{"--election-timeout=20000", "--dv-suspect-after=1s"},
		StopTimeout: poll.Timeout,
	})
	defer c.Close()
	defer c.requireNoCrash()
	c.awaitUDP()

	c.grantLeasesToSort()
	stopLoad := c.startLoad(c.grant(longTTL))
	defer stopLoad()

	c.pauseLeader()
	poll.Until(t, "a leader has inherited the leases", func() bool {
		return slices.ContainsFunc(c.Members(), func(m *cluster.Member) bool {
			return strings.Contains(c.log(m), "leases keep the time")
		})
	})
}

// grantLeasesToSort grants the 1,000 leases from which on etcd sorts them at a promotion.
func (c *testCluster) grantLeasesToSort() {
	const leases, burstSize = 1000, 100
	cli := c.client()

	for range leases / burstSize {
		c.repeat("a burst of leases is granted", func(ctx context.Context) error {
			errs := make([]error, burstSize)
			var burst sync.WaitGroup
			for i := range errs {
				burst.Go(func() { errs[i] = errorOf(cli.Grant(ctx, longTTL)) })
			}
			burst.Wait()
			return errors.Join(errs...)
		})
	}
}

// runUnderRaceDetector takes a cluster through faults under load. It calls found with each report
// of the race detector, even if the test ends early.
func runUnderRaceDetector(t *testing.T, p cluster.Program, cfg cluster.Config, found func(report string)) {
	testenv.Require(t, testenv.RaceDetector())
	reports := t.TempDir()
	defer readReports(t, reports, found)

	binary(t, cluster.Tool) // The build would otherwise compete with the members for the CPUs.
	cfg.Binary = binary(t, p)
	cfg.Env = raceEnv(reports)
	cfg.Args = append(cfg.Args, fmt.Sprint("--snapshot-count=", snapshotCount), "--snapshot-catchup-entries=5")
	cfg.Args = append(cfg.Args, "--listen-metrics-urls=http://127.0.0.1:0", "--dv-revision-index=on")
	cfg.StopTimeout = poll.Timeout

	c := startCluster(t, cfg)
	defer c.Close()
	defer c.requireNoCrash()
	c.awaitUDP()

	lease := c.grant(longTTL)
	stopLoad := c.startLoad(lease)
	defer stopLoad()

	c.applyAhead()
	c.expireLeases()
	c.addAndRemoveLearner()
	if cfg.TLS {
		// This must follow the promotion, with which etcd does not forward a certificate's identity.
		c.enableAuth()
	}
	c.pauseLeader()
	c.killLeaderAndSendSnapshot()
	c.maintain()
	c.restartLeader()

	stopLoad()
	c.verify()
	if !c.leaseExists(c.client(), lease) {
		t.Error("the cluster lost a live lease")
	}
}

func readReports(t *testing.T, dir string, found func(report string)) {
	files, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		output, err := os.ReadFile(filepath.Join(dir, file.Name()))
		if err != nil {
			t.Fatal(err)
		}
		for _, report := range raceReports(string(output)) {
			found(report)
		}
	}
}

// requireNoCrash fails the test if any process of a member has crashed, which a restart would hide.
func (c *testCluster) requireNoCrash() {
	for _, m := range c.Members() {
		for _, marker := range []string{"\npanic: ", "\nfatal error: "} {
			if _, trace, crashed := strings.Cut(c.log(m), marker); crashed {
				c.t.Errorf("%s crashed: %.4000s", m.Name, trace)
			}
		}
	}
}

func (c *testCluster) log(m *cluster.Member) string {
	text, err := os.ReadFile(m.LogPath())
	c.check(err)
	return string(text)
}

// enableAuth enables authentication. The clients become root by the common name of their certificate.
func (c *testCluster) enableAuth() {
	cli := c.client()
	for _, user := range []string{"root", "localhost"} {
		c.repeat(user+" has the root role", func(ctx context.Context) error {
			_, addErr := cli.UserAddWithOptions(ctx, user, "", &clientv3.UserAddOptions{NoPassword: true})
			if _, err := cli.UserGrantRole(ctx, user, "root"); err != nil {
				return errors.Join(addErr, err)
			}
			return nil
		})
	}
	c.repeat("authentication is enabled", func(ctx context.Context) error { return errorOf(cli.AuthEnable(ctx)) })
}

// startLoad sends requests to every member until stop is called. It returns when each kind of request
// has succeeded at each member. Later requests may fail because of the faults.
func (c *testCluster) startLoad(lease clientv3.LeaseID) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var clients sync.WaitGroup
	for _, m := range c.Members() {
		for kind, request := range c.requests(m, lease) {
			c.repeat(m.Name+" serves "+kind, request)
			clients.Go(func() { sendBursts(ctx, request) })
		}
	}

	return func() {
		cancel()
		clients.Wait()
	}
}

// sendBursts sends the request twice at the same time, at intervals, until ctx is done.
func sendBursts(ctx context.Context, request func(context.Context) error) {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, requestTimeout)
		var burst sync.WaitGroup
		for range 2 {
			burst.Go(func() { _ = request(attempt) })
		}
		burst.Wait()
		cancel()

		time.Sleep(loadInterval)
	}
}

// renewInBatch sends several renewals on one stream before it reads the responses.
func renewInBatch(ctx context.Context, cli *clientv3.Client, lease clientv3.LeaseID) error {
	const renewals = 4
	stream, err := pb.NewLeaseClient(cli.ActiveConnection()).LeaseKeepAlive(ctx)
	if err != nil {
		return err
	}

	for range renewals {
		_ = stream.Send(&pb.LeaseKeepAliveRequest{ID: int64(lease)}) // Recv reports the error.
	}
	for range renewals {
		if _, err := stream.Recv(); err != nil {
			return err
		}
	}
	return nil
}

// watchFromThePast waits for an event that the member must read from its database, with its previous value.
func watchFromThePast(ctx context.Context, cli *clientv3.Client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	put, err := cli.Put(ctx, "history", "")
	if err != nil {
		return err
	}
	response := <-cli.Watch(ctx, "history", clientv3.WithRev(put.Header.Revision), clientv3.WithPrevKV())
	return errors.Join(response.Err(), ctx.Err())
}

// waitForLock makes a call of Lock wait for another holder, and then releases that one.
func waitForLock(ctx context.Context, cli *clientv3.Client) error {
	holder, errHolder := cli.Grant(ctx, longTTL)
	waiter, errWaiter := cli.Grant(ctx, longTTL)
	if err := errors.Join(errHolder, errWaiter); err != nil {
		return err
	}

	name := fmt.Sprintf("queue %x", holder.ID)
	lock := func(lease clientv3.LeaseID) error {
		request := &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(lease)}
		return errorOf(v3lockpb.NewLockClient(cli.ActiveConnection()).Lock(ctx, request))
	}
	if err := lock(holder.ID); err != nil {
		return err
	}

	// The waiter has joined the queue once it has written its key.
	queued := cli.Watch(ctx, fmt.Sprintf("%s/%x", name, waiter.ID), clientv3.WithCreatedNotify())
	<-queued
	locked := make(chan error, 1)
	go func() { locked <- lock(waiter.ID) }()
	<-queued

	return errors.Join(errorOf(cli.Revoke(ctx, holder.ID)), <-locked, errorOf(cli.Revoke(ctx, waiter.ID)))
}

// requests returns the kinds of requests of the load on m, by name.
func (c *testCluster) requests(m *cluster.Member, lease clientv3.LeaseID) map[string]func(context.Context) error {
	cli := c.client(m)
	return map[string]func(context.Context) error{
		"a write": func(ctx context.Context) error {
			return c.putNewKey(ctx, cli)
		},
		"a read": func(ctx context.Context) error {
			return errorOf(cli.Get(clientv3.WithRequireLeader(ctx), "any"))
		},
		"a read-only transaction": func(ctx context.Context) error {
			return errorOf(cli.Txn(ctx).Then(clientv3.OpGet("any")).Commit())
		},
		"a watch": func(ctx context.Context) error {
			response := <-cli.Watch(ctx, c.ledger.Prefix(), clientv3.WithPrefix(), clientv3.WithCreatedNotify())
			return errors.Join(response.Err(), ctx.Err())
		},
		"its state": func(ctx context.Context) error {
			return errorOf(fetch(ctx, m, status.DebugPath))
		},
		"a lagging watch": func(ctx context.Context) error {
			return watchFromThePast(ctx, cli)
		},
		"a renewal": func(ctx context.Context) error {
			return errorOf(cli.KeepAliveOnce(ctx, lease))
		},
		"a batch of renewals": func(ctx context.Context) error {
			return renewInBatch(ctx, cli, lease)
		},
		"a lock": func(ctx context.Context) error {
			request := &v3lockpb.LockRequest{Name: []byte("lock"), Lease: int64(lease)}
			return errorOf(v3lockpb.NewLockClient(cli.ActiveConnection()).Lock(ctx, request))
		},
		"a campaign": func(ctx context.Context) error {
			request := &v3electionpb.CampaignRequest{Name: []byte("election"), Lease: int64(lease)}
			return errorOf(v3electionpb.NewElectionClient(cli.ActiveConnection()).Campaign(ctx, request))
		},
		"a lock that waits": func(ctx context.Context) error {
			return waitForLock(ctx, cli)
		},
		"a lease's time to live": func(ctx context.Context) error {
			return errorOf(cli.TimeToLive(ctx, lease))
		},
		"the list of leases": func(ctx context.Context) error {
			return errorOf(cli.Leases(ctx))
		},
		"a grant and a revocation": func(ctx context.Context) error {
			granted, err := cli.Grant(ctx, longTTL)
			if err != nil {
				return err
			}
			return errorOf(cli.Revoke(ctx, granted.ID))
		},
	}
}

func errorOf[T any](_ T, err error) error { return err }

func (c *testCluster) grant(ttl int64) clientv3.LeaseID {
	cli := c.client()
	var lease *clientv3.LeaseGrantResponse
	c.repeat("a lease is granted", func(ctx context.Context) (err error) {
		lease, err = cli.Grant(ctx, ttl)
		return err
	})
	return lease.ID
}

func (c *testCluster) leaseExists(cli *clientv3.Client, lease clientv3.LeaseID) bool {
	var response *clientv3.LeaseTimeToLiveResponse
	c.repeat("the cluster reports on a lease", func(ctx context.Context) (err error) {
		response, err = cli.TimeToLive(ctx, lease)
		return err
	})
	return response.GrantedTTL != 0
}

// applyAhead writes concurrently until every member has applied an entry while it was syncing another.
func (c *testCluster) applyAhead() {
	const writers = 8
	const series = "\nraftdv_entries_applied_ahead_total "
	cli := c.client()

	for _, m := range c.Members() {
		c.repeat(m.Name+" has applied ahead", func(ctx context.Context) error {
			var burst sync.WaitGroup
			for range writers {
				burst.Go(func() { _ = errors.Join(c.putNewKey(ctx, cli), c.putNewKey(ctx, cli)) })
			}
			burst.Wait()

			metrics, err := fetch(ctx, m, "/metrics")
			if err != nil {
				return err
			}
			if !strings.Contains(metrics, series) || strings.Contains(metrics, series+"0\n") {
				return errors.New("its counter is zero")
			}
			return nil
		})
	}
}

// expireLeases waits for several leases to expire, which the leader revokes concurrently.
func (c *testCluster) expireLeases() {
	cli := c.client()
	for _, lease := range []clientv3.LeaseID{c.grant(shortTTL), c.grant(shortTTL), c.grant(shortTTL)} {
		poll.Until(c.t, "a lease expires", func() bool { return !c.leaseExists(cli, lease) })
	}
}

func (c *testCluster) pauseLeader() {
	leader, followers := c.roles()
	c.check(leader.Pause())
	c.write(1, followers...)

	c.check(leader.Resume())
	c.write(1, leader)
}

// killLeaderAndSendSnapshot keeps the leader down until the others have compacted their logs.
func (c *testCluster) killLeaderAndSendSnapshot() {
	const applied = `"applied snapshot"`
	leader, followers := c.roles()
	leader.Kill()
	before := strings.Count(c.log(leader), applied)

	// etcd does not compact its log for 30 seconds after it has sent a snapshot.
	skipped := func() int {
		return strings.Count(c.log(followers[0])+c.log(followers[1]), "skip compaction")
	}
	poll.Until(c.t, "the survivors have compacted their logs", func() bool {
		earlier := skipped()
		c.write(2*snapshotCount, followers...)
		return skipped() == earlier
	})

	c.check(leader.Restart(c.t.Context()))
	poll.Until(c.t, leader.Name+" has applied a snapshot", func() bool {
		return strings.Count(c.log(leader), applied) > before
	})
}

// maintain sends the requests of an operator.
func (c *testCluster) maintain() {
	for _, m := range c.Members() {
		cli := c.client(m)
		c.repeat(m.Name+" compacts the history", func(ctx context.Context) error {
			put, err := cli.Put(ctx, "compacted", "")
			if err != nil {
				return err
			}
			return errorOf(cli.Compact(ctx, put.Header.Revision, clientv3.WithCompactPhysical()))
		})
		c.repeat(m.Name+" is defragmented", func(ctx context.Context) error {
			return errorOf(cli.Defragment(ctx, m.ClientURL))
		})
		c.repeat(m.Name+" sends a backup", func(ctx context.Context) error {
			backup, err := cli.SnapshotWithVersion(ctx)
			if err != nil {
				return err
			}
			defer backup.Snapshot.Close()

			// The state lists the running download.
			var stateErr error
			var inspection sync.WaitGroup
			inspection.Go(func() { stateErr = errorOf(fetch(ctx, m, status.DebugPath)) })
			copyErr := errorOf(io.Copy(io.Discard, backup.Snapshot))
			inspection.Wait()
			return errors.Join(copyErr, stateErr)
		})
		for _, path := range []string{"/metrics", "/readyz", status.DebugPath} {
			c.repeat(m.Name+" serves "+path, func(ctx context.Context) error { return errorOf(fetch(ctx, m, path)) })
		}
	}

	// The race detector can slow a member down so much that the cluster is degraded.
	c.repeat("raftdv status finds the cluster available", func(ctx context.Context) error {
		const exitDegraded = 3

		err := c.runTool(ctx, "status", "--details")
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() == exitDegraded {
			return nil
		}
		return err
	})

	// Each attempt asks for a later time, because the first ones may be too close to the compaction.
	c.repeat("raftdv revision succeeds", func(ctx context.Context) error {
		return c.runTool(ctx, "revision", "--at="+time.Now().Format(time.RFC3339Nano))
	})
}

// runTool runs a raftdv command against the cluster.
func (c *testCluster) runTool(ctx context.Context, args ...string) error {
	for name, value := range c.Flags() {
		args = append(args, "--"+name+"="+value)
	}

	out, err := exec.CommandContext(ctx, binary(c.t, cluster.Tool), args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func fetch(ctx context.Context, m *cluster.Member, path string) (body string, err error) {
	client, err := m.HTTPClient()
	if err != nil {
		return "", err
	}
	defer client.CloseIdleConnections()

	request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.WebURL()+path, nil)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the status is %s", response.Status)
	}
	text, err := io.ReadAll(response.Body)
	return string(text), err
}

// addAndRemoveLearner changes the membership through a follower. The learner never starts.
func (c *testCluster) addAndRemoveLearner() {
	_, followers := c.roles()
	cli := c.client(followers[0])

	// A change that fails may still take effect, so the list of members decides.
	var learner uint64
	c.repeat("the learner is added", func(ctx context.Context) error {
		_, addErr := cli.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
		list, err := cli.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, m := range list.Members {
			if m.IsLearner {
				learner = m.ID
				return nil
			}
		}
		return fmt.Errorf("no learner is listed: %v", addErr)
	})

	c.repeat("the leader refuses to promote the learner", func(ctx context.Context) error {
		_, err := cli.MemberPromote(ctx, learner)
		if !errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
			return fmt.Errorf("the promotion returned %v", err)
		}
		return nil
	})

	c.repeat("the learner is removed", func(ctx context.Context) error {
		_, err := cli.MemberRemove(ctx, learner)
		if errors.Is(err, rpctypes.ErrMemberNotFound) {
			return nil
		}
		return err
	})
}

// restartLeader shuts the leader down gracefully while it has open streams.
func (c *testCluster) restartLeader() {
	leader, _ := c.roles()
	cli := c.client(leader)
	cli.Watch(c.t.Context(), "any")
	c.check(errorOf(cli.KeepAlive(c.t.Context(), c.grant(longTTL))))
	c.write(1, leader)

	leader.Stop()
	if !strings.Contains(c.log(leader), `"closed etcd server"`) {
		c.t.Errorf("%s did not complete its shutdown:\n%s", leader.Name, leader.LogTail())
	}

	c.check(leader.Restart(c.t.Context()))
	c.write(1, c.Members()...)
}
