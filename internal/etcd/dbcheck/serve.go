package dbcheck

import (
	"context"
	"encoding/json"
	"net/http"
)

// maxRequests limits the ordinary requests in progress, and separately the scans that are running or
// waiting. A correct peer sends one request at a time, and retries if it is refused.
const maxRequests = 8

// ServeHTTP answers the requests of other members' checkers.
func (c *Checker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var req request
	if err := decode(r.Body, &req); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	addressedHere := req.Cluster == c.server.Cluster().ID() && req.To == c.server.MemberID()
	if !addressedHere || c.server.IsIDRemoved(uint64(req.From)) {
		const text = "the request is for another member or cluster, or its sender was removed"
		http.Error(w, text, http.StatusPreconditionFailed)
		return
	}

	slots := c.requests
	if req.Query.scans() {
		slots = c.scanRequests
	}
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	default:
		http.Error(w, "too many database comparisons are in progress: retry later", http.StatusTooManyRequests)
		return
	}

	ctx, cancel := context.WithTimeout(r.Context(), req.Query.timeout())
	defer cancel()

	var response any
	var err error
	done := make(chan struct{})
	// GoAttach keeps the server from closing its database until this function has returned.
	c.server.GoAttach(func() {
		defer close(done)
		response, err = c.answer(ctx, req.Query)
	})
	select {
	case <-done:
	case <-c.server.StoppingNotify():
		http.Error(w, "the server is stopping", http.StatusServiceUnavailable)
		return
	}

	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	_ = json.NewEncoder(w).Encode(response) // on failure, the peer retries
}

func (c *Checker) answer(ctx context.Context, q *query) (any, error) {
	if q == nil {
		return c.sample(), nil
	}
	if q.AllKeys {
		if !acquire(ctx, c.answering) {
			return nil, ctx.Err()
		}
		defer func() { <-c.answering }()
	}
	return c.digest(ctx, *q)
}

func acquire(ctx context.Context, semaphore chan struct{}) bool {
	select {
	case semaphore <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}
