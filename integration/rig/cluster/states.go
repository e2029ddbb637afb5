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
	client, err := m.HTTPClient()
	if err != nil {
		return nil, err
	}
	defer client.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, m.WebURL()+status.DebugPath, nil)
	if err != nil {
		return nil, err
	}

	m.cluster.mu.Lock()
	token := m.cluster.authToken
	m.cluster.mu.Unlock()
	if token != "" {
		req.Header.Set("Authorization", token)
	}

	resp, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("get transport state of %s: %w", m.Name, err)
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusNotFound:
		return nil, nil
	case http.StatusOK:
		if err := json.NewDecoder(http.MaxBytesReader(nil, resp.Body, maxStates)).Decode(&states); err != nil {
			return nil, fmt.Errorf("get transport state of %s: %s: %w", m.Name, req.URL, err)
		}
		return states, nil
	}
	return nil, fmt.Errorf("get transport state of %s: %s: %s", m.Name, req.URL, resp.Status)
}
