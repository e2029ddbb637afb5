package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

const (
	// statesTimeout and maxStates bound the duration and the response size of a States request.
	statesTimeout = 5 * time.Second
	maxStates     = 4 << 20
)

// States returns the state of the member's transports. The result is empty for stock etcd and with
// --dv-mode=off.
func (m *Member) States(ctx context.Context) (states []status.Member, err error) {
	ctx, cancel := context.WithTimeout(ctx, statesTimeout)
	defer cancel()

	resp, err := m.get(ctx, status.DebugPath)
	if err != nil {
		return nil, fmt.Errorf("get transport state of %s: %w", m.Name, err)
	}
	defer resp.Body.Close()

	switch resp.StatusCode {
	case http.StatusNotFound:
		return nil, nil
	case http.StatusOK:
		if err := json.NewDecoder(http.MaxBytesReader(nil, resp.Body, maxStates)).Decode(&states); err != nil {
			return nil, fmt.Errorf("get transport state of %s: %s: %w", m.Name, resp.Request.URL, err)
		}
		return states, nil
	}
	return nil, fmt.Errorf("get transport state of %s: %s: %s", m.Name, resp.Request.URL, resp.Status)
}

// get sends a request to one of the member's HTTP endpoints, over a connection that ends with the response.
func (m *Member) get(ctx context.Context, path string) (*http.Response, error) {
	client, err := m.HTTPClient()
	if err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.WebURL()+path, nil)
	if err != nil {
		return nil, err
	}
	req.Close = true

	m.cluster.mu.Lock()
	token := m.cluster.authToken
	m.cluster.mu.Unlock()
	if token != "" {
		req.Header.Set("Authorization", token)
	}
	return client.Do(req)
}
