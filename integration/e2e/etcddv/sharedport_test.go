//go:build e2e

package etcddv

import (
	"errors"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// startSharedPort starts a cluster of one member, which serves gRPC and HTTP on one TLS port.
func startSharedPort(t *testing.T) *testCluster {
	return startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 1, TLS: true})
}

// fetch returns the body of the first member's successful response.
func (c *testCluster) fetch(method, path, body string) string {
	c.t.Helper()
	m := c.Members()[0]
	client, err := m.HTTPClient()
	c.check(err)
	defer client.CloseIdleConnections()

	req, err := http.NewRequestWithContext(c.t.Context(), method, m.ClientURL+path, strings.NewReader(body))
	c.check(err)
	resp, err := client.Do(req)
	c.check(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	c.check(err)
	if resp.StatusCode != http.StatusOK {
		c.t.Fatalf("%s %s: got %s: %s", method, path, resp.Status, text)
	}
	return string(text)
}

var movedMetric = regexp.MustCompile(`(?m)^raftdv_client_connections_moved_total (\d+)$`)

// movedDuring returns the number of connections that move to gRPC's server at the first member while f runs.
func (c *testCluster) movedDuring(f func()) int {
	moved := func() int {
		match := movedMetric.FindStringSubmatch(c.fetch(http.MethodGet, "/metrics", ""))
		if match == nil {
			return 0
		}
		n, err := strconv.Atoi(match[1])
		c.check(err)
		return n
	}
	before := moved()
	f()
	return moved() - before
}

// newClient returns a client of the first member that has a connection of its own.
func (c *testCluster) newClient() *clientv3.Client {
	c.t.Helper()
	info := c.certificates()
	cfg, err := info.ClientConfig()
	c.check(err)
	cli, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints()[:1], TLS: cfg})
	c.check(err)
	c.t.Cleanup(func() { cli.Close() })
	return cli
}

func (c *testCluster) certificates() transport.TLSInfo {
	flags := c.Flags()
	return transport.TLSInfo{TrustedCAFile: flags["cacert"], CertFile: flags["cert"], KeyFile: flags["key"]}
}

func TestSharedTLSPortMovesGoClientsUnlessTuningIsOffOrStreamsAreLimited(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		args []string
		env  map[string]string
		want int
	}{
		{want: 2},
		{args: []string{"--dv-disable=grpc-tuning"}},
		{args: []string{"--max-concurrent-streams=100"}},
		{env: map[string]string{"ETCD_MAX_CONCURRENT_STREAMS": "0"}},
	} {
		c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 1, TLS: true, Args: tc.args, Env: tc.env})
		cli := c.newClient()
		moved := c.movedDuring(func() {
			c.check(errorOf(cli.Put(t.Context(), "key", "value")))
			c.fetch(http.MethodPost, "/v3/kv/range", `{"key": "a2V5"}`) // The gateway is a client too.
		})
		if moved != tc.want {
			t.Errorf("with %q and %q, %d connections have moved, want %d", tc.args, tc.env, moved, tc.want)
		}
	}
}

func TestMovedClientIsAuthenticatedByItsCertificate(t *testing.T) {
	t.Parallel()
	const commonName = "localhost"
	c := startSharedPort(t)
	cli, ctx := c.newClient(), t.Context()
	for _, user := range []string{"root", commonName} {
		c.check(errorOf(cli.RoleAdd(ctx, user)))
		c.check(errorOf(cli.UserAddWithOptions(ctx, user, "", &clientv3.UserAddOptions{NoPassword: true})))
		c.check(errorOf(cli.UserGrantRole(ctx, user, user)))
	}
	c.check(errorOf(cli.RoleGrantPermission(ctx, commonName, "own", "", clientv3.PermissionType(clientv3.PermWrite))))
	c.check(errorOf(cli.AuthEnable(ctx)))

	c.check(errorOf(cli.Put(ctx, "own", "value")))
	if _, err := cli.Put(ctx, "other", "value"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("got %v for a key of another user, want %v", err, rpctypes.ErrPermissionDenied)
	}
}

// gRPC's release in stock etcd logs nothing for such clients, but ours would.
func TestWatchersThatDisconnectLeaveNoWarning(t *testing.T) {
	t.Parallel()
	c := startSharedPort(t)
	for range 10 {
		cli := c.newClient()
		if r := <-cli.Watch(t.Context(), "key", clientv3.WithCreatedNotify()); !r.Created {
			t.Fatalf("the watch was not created: %v", r.Err())
		}
		c.check(cli.ActiveConnection().Close())
	}

	// The member ends only after the handlers have.
	m := c.Members()[0]
	m.Stop()
	if log := c.log(m); strings.Contains(log, "failed to write status") {
		t.Errorf("the member has warned of the watchers:\n%s", log)
	}
}
