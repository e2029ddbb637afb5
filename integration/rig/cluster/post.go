package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"
)

// ErrPostRefused means that etcd-dv has checked a posted message and refused it.
var ErrPostRefused = errors.New("the message was refused")

// PostRaft sends msg to the member's peer URL as rafthttp's pipeline does, in the name of msg.From.
func (m *Member) PostRaft(ctx context.Context, clusterID uint64, msg *raftpb.Message) error {
	req, err := NewRaftRequest(ctx, m.PeerURL, clusterID, msg)
	if err != nil {
		return err
	}

	client, err := m.HTTPClient()
	if err != nil {
		return err
	}
	defer client.CloseIdleConnections()
	return SendRaftRequest(client, req)
}

// NewRaftRequest returns the request with which rafthttp's pipeline would send msg to peerURL.
func NewRaftRequest(ctx context.Context, peerURL string, clusterID uint64, msg *raftpb.Message) (*http.Request, error) {
	body, err := proto.Marshal(msg)
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, peerURL+"/raft", bytes.NewReader(body))
	if err != nil {
		return nil, err
	}

	req.Header.Set("Content-Type", "application/protobuf")
	req.Header.Set("X-Server-From", types.ID(msg.GetFrom()).String())
	req.Header.Set("X-Server-Version", version.Version)
	req.Header.Set("X-Min-Cluster-Version", version.MinClusterVersion)
	req.Header.Set("X-Etcd-Cluster-ID", types.ID(clusterID).String())
	return req, nil
}

// SendRaftRequest sends the result of NewRaftRequest, and returns an error unless the member accepts it.
func SendRaftRequest(client *http.Client, req *http.Request) error {
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	_, _ = io.Copy(io.Discard, resp.Body) // Reading the body lets the client reuse the connection.
	if resp.StatusCode == http.StatusConflict {
		return fmt.Errorf("%s: %s: %w", req.URL, resp.Status, ErrPostRefused)
	}
	if resp.StatusCode != http.StatusNoContent {
		return fmt.Errorf("%s: %s", req.URL, resp.Status)
	}
	return nil
}
