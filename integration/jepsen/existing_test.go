//go:build e2e

package jepsen

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// An operator has a running cluster, and tests it with raftdv-lab.
type operator struct {
	*testing.T
	cluster *cluster.Cluster
	client  *clientv3.Client
	store   Store
}

func newOperator(t *testing.T, server cluster.Program, cfg cluster.Config) *operator {
	t.Parallel()
	o := &operator{T: t, store: Store(t.TempDir())}

	var err error
	cfg.Binary, err = cluster.Build(t.Context(), server)
	o.must(err)
	o.cluster, err = cluster.New(t.Context(), cfg)
	o.must(err)
	t.Cleanup(o.cluster.Close)

	o.client, err = o.cluster.Client()
	o.must(err)
	t.Cleanup(func() { o.client.Close() })
	return o
}

func (o *operator) must(err error) {
	o.Helper()
	if err != nil {
		o.Fatal(err)
	}
}

// jepsen runs the tool, and requires the given exit code. If during is not nil, it is called once the clients
// have begun to write. The TLS files are passed in etcdctl's variables.
func (o *operator) jepsen(code int, args string, during func(*os.Process)) string {
	o.Helper()
	lab, err := cluster.Build(o.Context(), cluster.Lab)
	o.must(err)

	cmd := exec.CommandContext(o.Context(), lab, "jepsen", "--store", string(o.store))
	cmd.Args = append(cmd.Args, strings.Fields(args)...)
	cmd.Env = os.Environ()
	for name, value := range o.cluster.Flags() {
		cmd.Env = append(cmd.Env, "ETCDCTL_"+strings.ToUpper(name)+"="+value)
	}
	if !strings.Contains(args, "--endpoints") {
		cmd.Args = append(cmd.Args, "--endpoints", strings.Join(o.cluster.Endpoints(), ","))
	}

	pipe, err := cmd.StdoutPipe()
	o.must(err)
	cmd.Stderr = cmd.Stdout
	o.must(cmd.Start())

	var out strings.Builder
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		out.WriteString(lines.Text() + "\n")
		if during != nil && strings.HasPrefix(lines.Text(), "The clients write") {
			const probes = 10
			o.awaitProbes(o.client, probes)
			during(cmd.Process)
		}
	}

	err = cmd.Wait()
	if got := cmd.ProcessState.ExitCode(); got != code {
		o.Fatalf("raftdv-lab jepsen %s: exit code %d (%v), want %d:\n%s", args, got, err, code, &out)
	}
	return out.String()
}

// awaitProbes waits until the tool has made at least n of its periodic writes.
func (o *operator) awaitProbes(client *clientv3.Client, n int64) {
	poll.Until(o, "the tool has written", func() bool {
		resp, err := client.Get(o.Context(), existing.Root, clientv3.WithPrefix())
		o.must(err)
		for _, kv := range resp.Kvs {
			if strings.HasSuffix(string(kv.Key), "/"+workload.Probe) {
				return kv.Version >= n
			}
		}
		return false
	})
}

// contents describes all keys and leases of the cluster.
func (o *operator) contents() []string {
	o.Helper()
	keys, err := o.client.Get(o.Context(), "", clientv3.WithPrefix())
	o.must(err)
	leases, err := o.client.Leases(o.Context())
	o.must(err)

	var all []string
	for _, kv := range keys.Kvs {
		all = append(all, kv.String())
	}
	for _, lease := range leases.Leases {
		all = append(all, "lease "+strconv.FormatInt(int64(lease.ID), 16))
	}
	slices.Sort(all)
	return all
}

// addOwnData writes keys next to the tool's, and with the names that the workloads use.
func (o *operator) addOwnData() {
	const hour = 3600
	lease, err := o.client.Grant(o.Context(), hour)
	o.must(err)

	for _, key := range []string{"probe", "watch", "register/1", "raftdv-lab", "raftdv-lab0", existing.Root + "other/run"} {
		_, err := o.client.Put(o.Context(), key, "mine", clientv3.WithLease(lease.ID))
		o.must(err)
	}
}

// awaitContents waits, because a lease whose grant was interrupted is left to expire.
func (o *operator) awaitContents(want []string) {
	o.Helper()
	poll.Until(o, "the cluster holds what it held before", func() bool { return slices.Equal(o.contents(), want) })
}

func TestExistingClusterIsCheckedThroughAnElection(t *testing.T) {
	o := newOperator(t, cluster.EtcdDV, cluster.Config{TLS: true})

	replaceLeader := func(*os.Process) {
		leader, err := o.cluster.Leader(t.Context())
		o.must(err)
		leader.Kill()
		o.must(leader.Restart(t.Context()))
	}
	out := o.jepsen(0, "--time-limit 5 --rate 100 --workload register,append,set,txn,watch", replaceLeader)
	wantText(t, out, "m1: dv 3.7", "replicas valid", "writes: median")
	o.awaitContents(nil)

	e := o.store.Entries()[0]
	if len(e.Results.Elections) == 0 {
		t.Errorf("no election was reported:\n%s", out)
	}
	report, err := os.ReadFile(filepath.Join(e.Dir, ReportFile))
	o.must(err)
	wantText(t, string(report), `id="elections"`, o.cluster.Endpoints()[0])

	if _, err := o.client.Get(t.Context(), "any", clientv3.WithRev(1)); err != nil {
		t.Errorf("the first revision is gone, so the tool has compacted: %v", err)
	}
}

// jepsenWithCompactions runs the watch workload on the shared cluster while another client compacts it.
func (o *operator) jepsenWithCompactions() string {
	// Compactions follow each other faster than etcd lets a watch catch up, so they cancel nearly all
	// watches. They end early in the run, or no watch might deliver an event.
	const compactedRevisions = 100
	first, err := o.client.Get(o.Context(), "any")
	o.must(err)
	lastCompacted := first.Header.Revision + compactedRevisions

	ctx, stop := context.WithCancel(o.Context())
	var compactor sync.WaitGroup
	compactor.Go(func() {
		for task.Sleep(ctx, retryInterval) {
			resp, err := o.client.Get(ctx, "any")
			if err != nil {
				continue
			}

			o.client.Compact(ctx, resp.Header.Revision)
			if resp.Header.Revision >= lastCompacted {
				return
			}
		}
	})
	defer compactor.Wait()
	defer stop()

	return o.jepsen(0, "--shared --time-limit 3 --workload register,watch", nil)
}

func TestSharedClusterKeepsItsDataAndMayBeCompacted(t *testing.T) {
	o := newOperator(t, cluster.Etcd, cluster.Config{})
	o.addOwnData()
	before := o.contents()

	wantText(t, o.jepsen(255, "", nil), "other keys (5)", "--shared")

	wantText(t, o.jepsenWithCompactions(), "m1: stock 3.7")
	o.awaitContents(before)
	if _, err := o.client.Get(t.Context(), "any", clientv3.WithRev(1)); !errors.Is(err, rpctypes.ErrCompacted) {
		t.Errorf("reading the first revision returned %v, want %v", err, rpctypes.ErrCompacted)
	}

	// The order of the watches and the compactions is left to chance here. The tests of package workload
	// control it, and show what this setting does.
	if !o.store.Entries()[0].Test.OthersCompact {
		t.Error("the checker of watches was not told that other clients may compact")
	}

	interrupt := func(p *os.Process) { o.must(p.Signal(os.Interrupt)) }
	o.jepsen(130, "--shared --time-limit 600", interrupt)
	o.awaitContents(before)
}

func TestSerializableReadsOfExistingClusterAreReportedAsStale(t *testing.T) {
	testenv.Require(t, testenv.Kernel(5, 8))
	disks := make([]fault.SyncGate, 3)
	place := func(i int, _ string) (cluster.Placement, error) {
		return cluster.Placement{Prepare: disks[i].Intercept}, nil
	}
	o := newOperator(t, cluster.Etcd, cluster.Config{Placement: place})

	// A follower whose disk hangs applies nothing, and keeps serving serializable reads.
	stallFollower := func(*os.Process) {
		leader, err := o.cluster.Leader(t.Context())
		o.must(err)
		follower := (slices.Index(o.cluster.Members(), leader) + 1) % len(disks)
		client, err := leader.Client()
		o.must(err)
		defer client.Close()

		disks[follower].Stall()
		defer disks[follower].Resume()
		const probes = 50
		o.awaitProbes(client, probes)
	}
	out := o.jepsen(1, "--serializable --time-limit 3 --concurrency 30n --workload register", stallFollower)
	wantText(t, out, "stale")
}

func TestClientsStopAtHalfOfTheQuota(t *testing.T) {
	const quota = 8 << 20
	o := newOperator(t, cluster.Etcd, cluster.Config{Size: 1, Args: []string{"--quota-backend-bytes=" + strconv.Itoa(quota)}})

	fill := func(*os.Process) {
		const parts = 8
		for range parts {
			_, err := o.client.Put(t.Context(), "large", strings.Repeat("x", quota/2/parts))
			o.must(err)
		}
	}
	wantText(t, o.jepsen(2, "--shared --time-limit 600 --workload register", fill), "stopped early", "50 % of its quota")
	wantText(t, o.jepsen(255, "--shared", nil), "50 % of its quota")
}

func TestUserNeedsAccessOnlyToTheToolsPrefix(t *testing.T) {
	o := newOperator(t, cluster.EtcdDV, cluster.Config{Size: 1, Args: []string{"--bcrypt-cost=4"}})
	ctx := t.Context()
	must := func(_ any, err error) { o.must(err) }

	for _, name := range []string{"root", "tester", "guest"} {
		must(o.client.UserAdd(ctx, name, "secret"))
		must(o.client.RoleAdd(ctx, name))
		must(o.client.UserGrantRole(ctx, name, name))
	}
	end := clientv3.GetPrefixRangeEnd(existing.Root)
	must(o.client.RoleGrantPermission(ctx, "tester", existing.Root, end, clientv3.PermissionType(clientv3.PermReadWrite)))
	must(o.client.AuthEnable(ctx))

	wantText(t, o.jepsen(255, "", nil), "--user")
	wantText(t, o.jepsen(255, "--user tester:wrong", nil), "failed to log in")
	wantText(t, o.jepsen(255, "--user tester:secret", nil), "permission denied", "--shared")
	wantText(t, o.jepsen(255, "--user guest:secret --shared", nil), "must be allowed")

	root, err := clientv3.New(clientv3.Config{Endpoints: o.cluster.Endpoints(), Username: "root", Password: "secret"})
	o.must(err)
	defer root.Close()
	o.client.KV = root.KV

	// A new password invalidates the user's tokens.
	invalidateTokens := func(*os.Process) { must(root.UserChangePassword(ctx, "tester", "secret")) }
	out := o.jepsen(0, "--user tester:secret --shared --time-limit 3 --workload register,watch", invalidateTokens)
	stored, err := os.ReadFile(filepath.Join(o.store.Entries()[0].Dir, testFile))
	o.must(err)
	if strings.Contains(out+string(stored), "secret") {
		t.Errorf("the password was printed or stored:\n%s%s", out, stored)
	}

	twice := o.cluster.Endpoints()[0] + "," + o.cluster.Endpoints()[0]
	wantText(t, o.jepsen(255, "--user root:secret --endpoints "+twice, nil), "the same member")
}
