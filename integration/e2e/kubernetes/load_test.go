//go:build long

package kubernetes

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/internal/dev/poll"
)

// Operations start at random times and do not wait for each other, so a stalled
// request does not hide the ones after it.
var rate = flag.Float64("rate", 20, "operations per second at each API server")

const (
	// requestTimeout bounds a request.
	requestTimeout = 30 * time.Second
	// maxInFlight bounds the operations in flight at one API server. Each operation uses its own
	// Lease and ConfigMap, because an API server retries conflicting updates, and after a stall
	// those retries would keep a small machine overloaded.
	maxInFlight = 48

	configMaps = "/api/v1/namespaces/default/configmaps"
	leases     = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
)

// A request records one request that the load generator sent. Its end time is zero while it is in
// flight.
type request struct {
	start, end time.Time
	err        error
}

// An apiLoad sends requests to an API server and records their outcome.
type apiLoad struct {
	*server

	mu       sync.Mutex
	requests []request
}

// startLoad creates the Kubernetes objects to operate on, and sends requests to s until the test
// ends.
func startLoad(s *server) *apiLoad {
	l := &apiLoad{server: s}
	free := make(chan string, maxInFlight)
	for i := range maxInFlight {
		name := fmt.Sprint(s.name, "-", i)
		s.create(configMaps, object(name))
		s.create(leases, object(name))
		free <- name
	}
	ctx := s.t.Context()
	var wg sync.WaitGroup
	s.t.Cleanup(wg.Wait)
	wg.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Duration(rand.ExpFloat64() / *rate * float64(time.Second))):
			}
			name := <-free
			wg.Go(func() {
				l.operate(ctx, i, name)
				free <- name
			})
		}
	})
	return l
}

// object returns an object that differs from all earlier ones, because an API
// server does not write an update that changes nothing.
func object(name string) string {
	return fmt.Sprintf(`{"metadata": {"name": %q, "annotations": {"written": "%d"}}}`, name, time.Now().UnixNano())
}

// operate performs the i'th operation on the objects of the given name. No
// operation depends on another one, so one failure does not cause more.
func (l *apiLoad) operate(ctx context.Context, i int, name string) {
	switch i % 10 {
	case 0, 2, 4, 6:
		l.send(ctx, http.MethodPatch, leases+"/"+name, object(name))
	case 1, 5:
		l.send(ctx, http.MethodPut, configMaps+"/"+name, object(name))
	case 3, 7:
		l.send(ctx, http.MethodGet, configMaps+"/"+name, "")
	case 8:
		l.send(ctx, http.MethodGet, configMaps+"?fieldSelector=metadata.name%3D"+name, "")
	case 9:
		name = fmt.Sprint(l.name, "-temporary-", i)
		if l.send(ctx, http.MethodPost, configMaps, object(name)) == nil {
			l.send(ctx, http.MethodDelete, configMaps+"/"+name, "")
		}
	}
}

func (l *apiLoad) send(ctx context.Context, method, path, body string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	l.mu.Lock()
	i := len(l.requests)
	l.requests = append(l.requests, request{start: time.Now()})
	l.mu.Unlock()
	_, err := l.do(ctx, method, path, body)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.requests[i].end, l.requests[i].err = time.Now(), err
	return err
}

// during returns the requests that were in flight at some time between from and to.
func (l *apiLoad) during(from, to time.Time) (found []request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, r := range l.requests {
		if r.start.Before(to) && (r.end.IsZero() || r.end.After(from)) {
			found = append(found, r)
		}
	}
	return found
}

// healthy returns nil if, during the given period up to now, at least one request has succeeded and
// none has failed or been slow.
func (l *apiLoad) healthy(period time.Duration) error {
	now := time.Now()
	var t tally
	for _, r := range l.during(now.Add(-period), now) {
		if !r.end.IsZero() {
			t.record(r.end.Sub(r.start), r.err)
		} else if waited := now.Sub(r.start); waited > slowRequest {
			return fmt.Errorf("a request to %s has been in flight for %v", l.name, waited)
		}
	}
	return t.check(survivor)
}

// count waits for the requests that were in flight between from and to, and adds them to t.
func (l *apiLoad) count(t *tally, from, to time.Time) {
	l.t.Helper()
	var found []request
	poll.NoError(l.t, "all requests have ended", func() error {
		found = l.during(from, to)
		if slices.ContainsFunc(found, func(r request) bool { return r.end.IsZero() }) {
			return fmt.Errorf("a request to the API server on %s has not finished yet", l.name)
		}
		return nil
	})
	for _, r := range found {
		t.record(r.end.Sub(r.start), r.err)
	}
}
