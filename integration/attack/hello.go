package attack

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/network"
)

// dialAsVictim sends the witness a handshake in the victim's name, and records whether it is believed. The
// victim is down meanwhile, because its own connection would keep the attacker out.
func (t *trial) dialAsVictim(ctx context.Context) error {
	members := t.cluster.Members()
	members[t.victim].Kill()
	if err := until(ctx, t.sendFalseHello); err != nil {
		return err
	}

	// The witness processes a handshake after it has responded.
	time.Sleep(minWatch)
	states, err := members[t.witness].States(ctx)
	if err != nil {
		return err
	}
	for _, p := range states[0].Peers {
		if len(p.Features) == 0 {
			t.Changed = true
			t.Harm = "the leader has forgotten the features of a member"
		}
	}

	return members[t.victim].Start()
}

// sendFalseHello returns nil if the witness has accepted a dial that announces no features.
func (t *trial) sendFalseHello(ctx context.Context) error {
	s, err := t.status(ctx, t.witness)
	if err != nil {
		return err
	}
	hello, err := json.Marshal(map[string]any{
		"cluster":     s.Header.ClusterId,
		"from":        t.ids[t.victim],
		"to":          t.ids[t.witness],
		"incarnation": 1,
		"instance":    make([]byte, 16),
		"wire_min":    network.WireMin,
		"wire_max":    network.WireMax,
		"key":         make([]byte, 65),
	})
	if err != nil {
		return err
	}

	witness := t.cluster.Members()[t.witness]
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, witness.PeerURL+network.Path, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", "raftdv")
	req.Header.Set("X-Etcd-Cluster-ID", types.ID(s.Header.ClusterId).String())
	req.Header.Set("X-Server-From", types.ID(t.ids[t.victim]).String())
	req.Header.Set("X-Raft-To", types.ID(t.ids[t.witness]).String())
	req.Header.Set("X-Server-Version", version.Version)
	req.Header.Set("X-Min-Cluster-Version", version.MinClusterVersion)
	req.Header.Set("X-Dv-Hello", base64.StdEncoding.EncodeToString(hello))

	client, err := witness.HTTPClient()
	if err != nil {
		return err
	}
	defer client.CloseIdleConnections()

	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusSwitchingProtocols {
		return fmt.Errorf("%s: %s", req.URL, resp.Status)
	}
	return nil
}
