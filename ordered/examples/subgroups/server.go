package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/raftdv/dv/ordered"
)

// routes returns the member's HTTP interface.
func (m *member) routes(board *switchboard) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /groups/{group}", board)
	mux.Handle("POST /plan", handler(m.servePlan))
	for shard, k := range m.keepers {
		mux.Handle("POST "+shardPath(shard, "write"), handler(k.serveWrite))
		mux.Handle("POST "+shardPath(shard, "query"), handler(k.serveQuery))
		mux.Handle("POST "+shardPath(shard, "recover"), handler(k.serveRecover))
		mux.Handle("POST "+shardPath(shard, "index"), handler(k.serveIndex))
	}
	return mux
}

func shardPath(shard int, operation string) string {
	return fmt.Sprintf("/shards/%d/%s", shard, operation)
}

// handler serves a function with JSON for its argument and result. Its context ends when the client gives up.
func handler[Request any](serve func(context.Context, Request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var request Request
		body := http.MaxBytesReader(w, r.Body, ordered.MaxMessage)
		if err := json.NewDecoder(body).Decode(&request); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		response, err := serve(r.Context(), request)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = w.Write(encode(response)) // An error means that the client has disconnected.
	}
}

func (m *member) servePlan(ctx context.Context, _ struct{}) (any, error) {
	return m.top.currentPlan(ctx)
}

func (k *keeper) serveWrite(ctx context.Context, w write) (any, error) {
	if shard := shardOf(w.Key); shard != k.shard {
		return nil, fmt.Errorf("the key %q is not in shard %d; send it to shard %d", w.Key, k.shard, shard)
	}

	replica, err := k.servingReplica()
	if err != nil {
		return nil, err
	}
	return nil, replica.commit(ctx, w)
}

func (k *keeper) serveQuery(ctx context.Context, q question) (any, error) {
	replica, err := k.servingReplica()
	if err != nil {
		return nil, err
	}
	return ask(ctx, replica, q)
}

func (k *keeper) serveRecover(ctx context.Context, _ struct{}) (any, error) {
	return nil, k.recoverShard(ctx)
}

func (k *keeper) serveIndex(_ context.Context, a assignment) (any, error) {
	return k.appliedIndex(a), nil
}
