//go:build e2e

package dashboard

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/dashboard"
	"github.com/raftdv/dv/internal/ops/survey"
	"github.com/raftdv/dv/raftdv/status"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		check(t, err)
		return v
	}
}

func newCluster(t *testing.T, cfg cluster.Config) *cluster.Cluster {
	cfg.Binary = must(cluster.Build(t.Context(), cluster.EtcdDV))(t)
	c := must(cluster.New(t.Context(), cfg))(t)
	t.Cleanup(c.Close)
	return c
}

// newClusterWithGates starts three members, and returns the gates that their syncs pass through.
func newClusterWithGates(t *testing.T, args ...string) (*cluster.Cluster, []fault.SyncGate) {
	testenv.Require(t, testenv.Kernel(5, 8))
	disks := make([]fault.SyncGate, 3)
	c := newCluster(t, cluster.Config{Args: args, Placement: func(i int, _ string) (cluster.Placement, error) {
		return cluster.Placement{Prepare: func() error {
			return errors.Join(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), disks[i].Intercept())
		}}, nil
	}})

	for i := range disks {
		t.Cleanup(disks[i].Resume)
	}
	return c, disks
}

// firstEndpoint returns a configuration with only the first member's URL, so that the dashboard has
// to discover the others.
func firstEndpoint(c *cluster.Cluster) (cfg adminclient.Config) {
	flags := c.Flags()
	cfg.Endpoints = c.Endpoints()[:1]
	cfg.TLS.TrustedCAFile, cfg.TLS.CertFile, cfg.TLS.KeyFile = flags["cacert"], flags["cert"], flags["key"]
	return cfg
}

func start(t *testing.T, cfg dashboard.Config) *dashboard.Dashboard {
	if cfg.Listen == "" {
		cfg.Listen = "127.0.0.1:0"
	}
	d := must(dashboard.Start(cfg))(t)
	t.Cleanup(d.Close)
	return d
}

func get(t *testing.T, url string) *http.Response {
	req := must(http.NewRequestWithContext(t.Context(), "GET", url, nil))(t)
	req.Close = true
	resp := must(http.DefaultClient.Do(req))(t)
	t.Cleanup(func() { resp.Body.Close() })
	return resp
}

// await polls the dashboard's JSON view of the cluster until the function is returns true for it.
func await(t *testing.T, d *dashboard.Dashboard, what string, is func(*dashboard.View) bool) *dashboard.View {
	t.Helper()
	var v *dashboard.View
	poll.NoError(t, "the view shows "+what, func() error {
		resp := get(t, d.URL()+"view?window=1m")
		defer resp.Body.Close()

		v = new(dashboard.View)
		check(t, json.NewDecoder(resp.Body).Decode(v))
		if !is(v) {
			return fmt.Errorf("the view is %+v", v)
		}
		return nil
	})
	return v
}

func roles(v *dashboard.View) string {
	var all []string
	for _, m := range v.Members {
		all = append(all, m.Role)
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

// enableAuth makes the cluster require the user root with the password "secret".
func enableAuth(t *testing.T, c *cluster.Cluster) {
	cli := must(c.Client())(t)
	defer cli.Close()
	must(cli.UserAdd(t.Context(), "root", "secret"))(t)
	must(cli.UserGrantRole(t.Context(), "root", "root"))(t)
	must(cli.AuthEnable(t.Context()))(t)
}

func TestDashboardKeepsMonitoringAuthenticatedClusterAfterQuorumLoss(t *testing.T) {
	c := newCluster(t, cluster.Config{})
	enableAuth(t, c)

	cfg := firstEndpoint(c)
	for user, want := range map[string]string{"": "pass --user", "root:wrong": "log in as root: "} {
		cfg.User = user
		d := start(t, dashboard.Config{Client: cfg})
		await(t, d, want, func(v *dashboard.View) bool { return strings.Contains(fmt.Sprint(v.Failures, v.Members), want) })
		d.Close()
	}
	cfg.User = "root:secret"
	d := start(t, dashboard.Config{Client: cfg})
	applied := func(v *dashboard.View) (most uint64) {
		for _, m := range v.Members {
			most = max(most, m.Applied)
		}
		return most
	}
	first := await(t, d, "all members to be discovered", func(v *dashboard.View) bool { return roles(v) == "follower follower leader" })
	quiet := await(t, d, "three polling rounds without new log entries", func(v *dashboard.View) bool {
		if applied(v) != applied(first) { // A new cluster writes a few entries of its own.
			first = v
		}
		return v.Now-first.Now > 3*dashboard.PollInterval.Milliseconds() && roles(v) == "follower follower leader"
	})

	// On a busy machine the leader may have changed since the start.
	var old *cluster.Member
	for _, m := range quiet.Members {
		if m.Role == "leader" {
			old = c.Members()[slices.IndexFunc(c.Members(), func(o *cluster.Member) bool { return o.Name == m.Name })]
		}
	}
	old.Kill()
	await(t, d, "the election and its steps", func(v *dashboard.View) bool {
		return roles(v) == "down follower leader" && slices.ContainsFunc(v.Elections, func(a dashboard.Election) bool {
			return a.Previous == old.Name && a.Duration > 0 && a.Rounds > 0 && len(a.Steps) > a.Rounds
		})
	})
	c.Members()[(slices.Index(c.Members(), old)+1)%3].Kill()
	await(t, d, "the state of the last member, which cannot accept logins", func(v *dashboard.View) bool {
		return roles(v) == "down down leaderless" && v.Leader == ""
	})
}

// A defragmentation blocks etcd's Status call and its metrics at the only endpoint that the dashboard is given.
func TestDashboardStartsFromMemberThatDefragments(t *testing.T) {
	c, disks := newClusterWithGates(t)
	cli := must(c.Client(c.Members()[0]))(t)
	defer cli.Close()

	disks[0].StallDefragmentation()
	defragmented := make(chan error, 1)
	go func() {
		_, err := cli.Defragment(t.Context(), cli.Endpoints()[0])
		defragmented <- err
	}()
	poll.NoError(t, "the defragmentation waits for the disk", disks[0].Delayed)

	d := start(t, dashboard.Config{Client: firstEndpoint(c)})
	await(t, d, "the cause", func(v *dashboard.View) bool {
		if v.Verdict != survey.Degraded || roles(v) != "follower follower leader" {
			return false
		}
		return v.Members[0].Health.Cause == status.Defragmenting
	})

	disks[0].Resume()
	check(t, <-defragmented)
	await(t, d, "a healthy cluster", func(v *dashboard.View) bool { return v.Verdict == survey.Healthy })
}

func TestWritesAreCountedOnceWithDuplicateEndpoints(t *testing.T) {
	c := newCluster(t, cluster.Config{Size: 1, TLS: true})
	cfg := firstEndpoint(c)
	cfg.Endpoints = append(cfg.Endpoints, cfg.Endpoints[0]+"/") // a second URL for the same member
	d := start(t, dashboard.Config{Client: cfg})
	cli := must(c.Client())(t)
	defer cli.Close()

	nextSample := func() *dashboard.View {
		now := time.Now().UnixMilli()
		return await(t, d, "a new sample", func(v *dashboard.View) bool {
			return len(v.Points) > 0 && v.Points[len(v.Points)-1].From > now
		})
	}

	// The dashboard leaves a gap if the member answers too late, and the writes in a gap are not counted.
	poll.NoError(t, "samples without a gap", func() error {
		const puts = 20
		before := nextSample().Points
		for range puts {
			must(cli.Put(t.Context(), "key", "value"))(t)
			must(cli.Get(t.Context(), "key"))(t)
		}
		v := nextSample()

		var writes float64
		next := before[len(before)-1].From
		for _, p := range v.Points {
			if p.From < next {
				continue
			}
			if p.From > next {
				return fmt.Errorf("the samples are %+v", v.Points)
			}
			next = p.To
			writes += p.Rate * float64(p.To-p.From) / 1000
		}
		if writes < puts-0.5 || writes > puts+0.5 || v.Recent.Mean <= 0 {
			t.Errorf("counted %.1f writes, want %d: %+v", writes, puts, v.Points)
		}
		return nil
	})
}
