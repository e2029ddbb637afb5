//go:build e2e

package etcddv

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/raftdv/status"
)

// A metrics listener is often open to a network that cannot reach the client listeners.
func TestMetricsListenerDoesNotServeTheMembersState(t *testing.T) {
	t.Parallel()
	port, err := cluster.FreePort()
	if err != nil {
		t.Fatal(err)
	}
	metrics := fmt.Sprint("http://127.0.0.1:", port)
	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 1, Args: []string{"--listen-metrics-urls=" + metrics}})
	clients := c.Members()[0].ClientURL

	for url, want := range map[string]int{
		clients + status.DebugPath: http.StatusOK,
		clients + "/dv/serving":    http.StatusOK,
		metrics + status.DebugPath: http.StatusNotFound,
		metrics + "/dv/serving":    http.StatusOK,
		metrics + "/health":        http.StatusOK,
	} {
		resp, err := http.Get(url)
		c.check(err)
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("GET %s: got %s, want %d", url, resp.Status, want)
		}
	}
}
