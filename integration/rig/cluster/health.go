package cluster

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/raftdv/dv/internal/ops/survey"
)

// Assess returns the health of the cluster as this member sees it.
func (m *Member) Assess(ctx context.Context) (*survey.Assessment, error) {
	states, err := m.States(ctx)
	if err != nil {
		return nil, err
	}

	a := survey.Assess(survey.Evidence{Time: time.Now(), Answers: []survey.Answer{{States: states}}})
	if a.Verdict == survey.Unknown {
		return nil, fmt.Errorf("%s reports no health", m.Name)
	}
	return a, nil
}

// Transfers returns how many transfers of leadership the member has begun because of its health, since
// its process started. The result is 0 for stock etcd.
func (m *Member) Transfers(ctx context.Context) (n uint64, err error) {
	states, err := m.States(ctx)
	if err != nil {
		return 0, err
	}

	for _, state := range states {
		if state.Health == nil {
			continue
		}
		for _, count := range state.Health.Transfers {
			n += count
		}
	}
	return n, nil
}

// Draining reports whether the member fails its check for load balancers. Stock etcd never does.
func (m *Member) Draining(ctx context.Context) (bool, error) {
	resp, err := m.get(ctx, "/dv/serving")
	if err != nil {
		return false, fmt.Errorf("check whether %s drains: %w", m.Name, err)
	}
	defer resp.Body.Close()

	switch resp.StatusCode {
	case http.StatusOK, http.StatusNotFound:
		return false, nil
	case http.StatusServiceUnavailable:
		return true, nil
	}
	return false, fmt.Errorf("check whether %s drains: %s: %s", m.Name, resp.Request.URL, resp.Status)
}
