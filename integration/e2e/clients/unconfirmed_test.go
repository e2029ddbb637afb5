//go:build e2e

package clients

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// unconfirmedMessage is part of the error with which a leader without a majority sends clientv3 elsewhere.
const unconfirmedMessage = "no majority confirms"

// renewThroughGateway renews a lease as Patroni does. Patroni before 4.0.8 and 4.1.1 demotes its primary
// whenever this function would return an error.
func (c *testCluster) renewThroughGateway(m *cluster.Member, id clientv3.LeaseID, header http.Header) error {
	client, err := m.HTTPClient()
	if err != nil {
		return err
	}
	defer client.CloseIdleConnections()

	body := strings.NewReader(fmt.Sprintf(`{"ID": "%d"}`, id))
	request, err := http.NewRequestWithContext(c.ctx, http.MethodPost, m.WebURL()+"/v3/lease/keepalive", body)
	if err != nil {
		return err
	}
	request.Header = header

	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	var answer struct {
		Result struct{ TTL string }
		Error  struct{ Message string }
	}
	if err := json.NewDecoder(response.Body).Decode(&answer); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK || answer.Result.TTL == "" {
		return fmt.Errorf("the response has status %d and no TTL: %s", response.StatusCode, answer.Error.Message)
	}
	return nil
}

func TestSingleRenewalsOutlastShortLossOfMajority(t *testing.T) {
	t.Parallel()

	// A leader that has just started might use rafthttp, and leave renewals to etcd's own check.
	c := start(t, cluster.Config{Args: []string{"--dv-mode=require"}})
	leader, followers := c.roles()
	cli := c.client(leader)
	lease, err := cli.Grant(c.ctx, longTTL)
	c.check(err)

	for _, m := range followers {
		c.check(m.Pause())
		c.check(m.WaitPaused(c.ctx))
	}

	var renewals sync.WaitGroup
	var gatewayErr, onceErr error
	renewals.Go(func() { gatewayErr = c.renewThroughGateway(leader, lease.ID, http.Header{}) })
	renewals.Go(func() { _, onceErr = cli.KeepAliveOnce(c.ctx, lease.ID) })

	// The negative control passes for clientv3, and thus gets the early error. The outage lasts until then.
	asClientv3 := http.Header{"Grpc-Metadata-" + rpctypes.MetadataClientAPIVersionKey: {"3.7"}}
	controlErr := c.renewThroughGateway(leader, lease.ID, asClientv3)
	for _, m := range followers {
		c.check(m.Resume())
	}
	renewals.Wait()

	if controlErr == nil {
		t.Fatal("a leader without a majority renewed a lease")
	}
	if strings.Contains(controlErr.Error(), rpctypes.ErrNoLeader.Error()) {
		t.Log("the leader stepped down before the renewals arrived, so the outage exceeded etcd's request timeout")
		return
	}

	if !strings.Contains(controlErr.Error(), unconfirmedMessage) {
		t.Errorf("the negative control failed with %q, want %q", controlErr, unconfirmedMessage)
	}
	if gatewayErr != nil {
		t.Errorf("the renewal through the gateway failed: %v", gatewayErr)
	}
	if onceErr != nil {
		t.Errorf("KeepAliveOnce failed: %v", onceErr)
	}
}
