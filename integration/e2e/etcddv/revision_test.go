//go:build e2e

package etcddv

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const indexOn = "--dv-revision-index=on"

// An indexedCluster is a cluster on which a test runs raftdv revision.
type indexedCluster struct {
	*cluster.Cluster
	t      *testing.T
	client *clientv3.Client // uses only the first member
}

func startIndexed(t *testing.T, cfg cluster.Config) *indexedCluster {
	t.Parallel()
	c := &indexedCluster{t: t}
	var err error
	binary(t, cluster.Tool) // The build must not count toward the timeout of a later wait.
	cfg.Binary = binary(t, cluster.EtcdDV)
	if place := cfg.Placement; place != nil {
		// Some members may run stock etcd.
		cfg.Placement = func(i int, dir string) (cluster.Placement, error) {
			p, err := place(i, dir)
			p.BinaryArgs = map[string][]string{cfg.Binary: {indexOn}}
			return p, err
		}
	} else {
		cfg.Args = append(cfg.Args, indexOn)
	}
	c.Cluster, err = cluster.New(t.Context(), cfg)
	c.check(err)
	t.Cleanup(c.Close)
	c.client, err = c.Members()[0].Client()
	c.check(err)
	t.Cleanup(func() { c.client.Close() })
	return c
}

func (c *indexedCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *indexedCluster) put(key, value string, opts ...clientv3.OpOption) (revision int64) {
	c.t.Helper()
	r, err := c.client.Put(c.t.Context(), key, value, opts...)
	c.check(err)
	return r.Header.Revision
}

// flags returns the connection flags for the given members, or for all if none are given.
func (c *indexedCluster) flags(members ...*cluster.Member) (args []string) {
	for name, value := range c.Flags() {
		if name != "endpoints" || len(members) == 0 {
			args = append(args, "--"+name+"="+value)
		}
	}
	for _, m := range members {
		args = append(args, "--endpoints="+m.ClientURL)
	}
	return args
}

func (c *indexedCluster) revision(at time.Time, members ...*cluster.Member) output {
	return run(c.t, binary(c.t, cluster.Tool), nil,
		append([]string{"revision", "--at", at.Format(time.RFC3339Nano)}, c.flags(members...)...)...)
}

// awaitRecorded returns a time that each of the members maps to the revision, which must be the
// current one. The members have recorded the revision well before that time, so that a slow
// response does not change their answers.
func (c *indexedCluster) awaitRecorded(revision int64, members ...*cluster.Member) time.Time {
	c.t.Helper()
	var at time.Time
	for range 2 {
		poll.NoError(c.t, fmt.Sprintf("revision %d is recorded", revision), func() error {
			at = time.Now()
			out := c.revision(at, members...) // The command waits for the next read of each member.
			if out.stdout != fmt.Sprintln(revision) || strings.Contains(out.stderr, "warning") {
				return fmt.Errorf("the command returned %+v", out)
			}
			return nil
		})
	}
	return at
}

func (c *indexedCluster) wantError(out output, text string) {
	c.t.Helper()
	if out.code != 1 || out.stdout != "" || !strings.Contains(out.stderr, text) {
		c.t.Errorf("got %+v, want the error %q", out, text)
	}
}

// runRecipe runs the documented commands with the given time, and returns the resulting value and
// lease of every key.
func (c *indexedCluster) runRecipe(at time.Time) map[string]string {
	page, err := os.ReadFile("../../../docs/operators/revisions.md")
	c.check(err)
	var script strings.Builder
	for _, p := range []cluster.Program{cluster.Tool, cluster.Etcdctl} {
		fmt.Fprintf(&script, "%s() { %q \"$1\" '%s' \"${@:2}\"; }\n", p.Name, binary(c.t, p), strings.Join(c.flags(), "' '"))
	}
	for _, block := range regexp.MustCompile("(?s)```bash\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		script.WriteString(strings.Replace(block[1], "when=-150s", "when="+at.Format(time.RFC3339Nano), 1))
	}
	out := run(c.t, "bash", nil, "-ec", script.String())
	c.t.Logf("the recipe printed:\n%s%s", out.stderr, out.stdout)
	if out.code != 0 {
		c.t.Fatalf("the recipe exited with status %d", out.code)
	}
	r, err := c.client.Get(c.t.Context(), "", clientv3.WithPrefix())
	c.check(err)
	keys := map[string]string{}
	for _, kv := range r.Kvs {
		keys[string(kv.Key)] = string(kv.Value)
		if kv.Lease != 0 {
			keys[string(kv.Key)] += fmt.Sprint(" with lease ", kv.Lease)
		}
	}
	return keys
}

func TestRecipeRestoresDeletedPrefixAfterLeaderChangeAndRestart(t *testing.T) {
	testenv.Require(t, testenv.Programs("bash", "grep")...)
	c, ctx := startIndexed(t, cluster.Config{TLS: true}), t.Context()
	var allBytes []byte
	for b := range 256 {
		allBytes = append(allBytes, byte(b))
	}
	want := map[string]string{
		"/app/binary": strings.Repeat(string(allBytes), 1024), "/app/empty": "", "/app/flag": "--help",
		"/app/\x00\xff\n \"(it's)\" \\": " $(two)  spaces\n\\", "/app/rewritten": "old", "/other": "kept",
	}
	for key, value := range want {
		c.put(key, value)
	}
	live, err := c.client.Grant(ctx, 3600)
	c.check(err)
	ended, err := c.client.Grant(ctx, 3600)
	c.check(err)
	c.put("/app/leased", "v", clientv3.WithLease(live.ID))
	before := c.awaitRecorded(c.put("/app/expired", "v", clientv3.WithLease(ended.ID)))

	_, err = c.client.Delete(ctx, "/app/", clientv3.WithPrefix())
	c.check(err)
	_, err = c.client.Revoke(ctx, ended.ID)
	c.check(err)
	latest := c.put("/app/rewritten", "new")
	want["/app/rewritten"], want["/app/leased"] = "new", fmt.Sprint("v with lease ", live.ID)
	after := c.awaitRecorded(latest)

	leader, err := c.Leader(ctx)
	c.check(err)
	leader.Kill()
	_, err = c.Leader(ctx)
	c.check(err)
	c.check(leader.Restart(ctx))
	for _, m := range c.Members() {
		if m != leader {
			m.Stop()
			c.check(m.Restart(ctx))
		}
	}

	if got := c.runRecipe(after); len(got) != 2 {
		t.Errorf("a time after the deletion restored keys: %.40q", got)
	}
	if got := c.runRecipe(before); !maps.Equal(got, want) {
		t.Errorf("got %.40q, want %.40q", got, want)
	}
	_, err = c.client.Compact(ctx, latest)
	c.check(err)
	c.wantError(c.revision(before), "has been compacted")
}

func TestIndexMakesNoQuorumReads(t *testing.T) {
	c := startIndexed(t, cluster.Config{})
	count := func() (reads uint64) {
		for _, m := range c.Members() {
			states, err := m.States(t.Context())
			c.check(err)
			reads += states[0].Follower.QuorumReads
		}
		return reads
	}
	before := count()
	c.awaitRecorded(c.put("key", "value"))
	if after := count(); after != before {
		t.Errorf("the number of quorum reads grew from %d to %d", before, after)
	}
}

func TestUnansweredReadOfIndexDoesNotOccupyReadLoop(t *testing.T) {
	// The long election timeout keeps the leader in office while its reads fail.
	c := startIndexed(t, cluster.Config{Size: 2, Args: []string{"--election-timeout=10000"}})
	ctx, leader, follower := t.Context(), c.Members()[0], c.Members()[1]
	c.check(c.MoveLeader(ctx, leader))
	c.awaitRecorded(c.put("key", "value"))
	before, err := os.ReadFile(leader.LogPath())
	c.check(err)

	c.check(follower.Pause())
	c.check(follower.WaitPaused(ctx))
	c.wantError(c.revision(time.Now(), leader), "confirmed no revision")
	after, err := os.ReadFile(leader.LogPath())
	c.check(err)
	c.check(follower.Resume())
	if log := string(after[len(before):]); strings.Contains(log, "waiting for ReadIndex response") {
		t.Errorf("etcd's read loop was busy without a client:\n%s", log)
	}
	c.awaitRecorded(c.put("key", "later"))
}

func TestMemberAmongStockPeersReportsNoStaleRevisionAfterPause(t *testing.T) {
	stock := binary(t, cluster.Etcd)
	c := startIndexed(t, cluster.Config{Placement: func(i int, _ string) (p cluster.Placement, _ error) {
		if i < 2 {
			p.Binary = stock
		}
		return p, nil
	}})
	ctx, leader, m := t.Context(), c.Members()[0], c.Members()[2]
	c.check(c.MoveLeader(ctx, leader))
	old := c.put("key", "old")
	c.wantError(c.revision(c.awaitRecorded(old, m), leader), "stock etcd")

	c.check(m.Pause())
	c.check(m.WaitPaused(ctx))
	missed := c.put("key", "new")
	at := time.Now()
	c.check(m.Resume())
	if out := c.revision(at); !strings.Contains(out.stderr, fmt.Sprintf("between %d and %d", old, missed)) {
		c.wantError(out, "in a gap") // The pause can be long on a busy machine.
	}

	m.Stop()
	m.SetBinary(stock)
	c.check(m.Restart(ctx))
}

func TestIndexIsDiscardedIfHistoryWasRewrittenWhileItWasOff(t *testing.T) {
	c := startIndexed(t, cluster.Config{Size: 1})
	ctx, m := t.Context(), c.Members()[0]
	backup, err := fault.SaveSnapshot(ctx, c.Cluster, m)
	c.check(err)
	at := c.awaitRecorded(c.put("key", "lost"))
	m.Stop()
	file := filepath.Join(m.DataDir(), "member", "dv-revisions")
	index, err := os.ReadFile(file)
	c.check(err)

	c.check(backup.Restore(m))
	c.check(os.WriteFile(file, index, 0o600))
	c.SetArgs(nil)
	c.check(m.Restart(ctx))
	c.wantError(c.revision(at), indexOn)
	c.put("key", "another value at the same revision")
	m.Stop()
	c.SetArgs([]string{indexOn})
	c.check(m.Restart(ctx))
	c.wantError(c.revision(at), "precedes the index")
}
