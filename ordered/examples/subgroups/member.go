package main

import (
	"context"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"
)

const (
	// pollInterval is how often a member compares its groups with the plan, and how often a client retries.
	pollInterval = 100 * time.Millisecond
	// actionTimeout bounds one action toward the plan, and retryDelay is the pause after one has failed.
	actionTimeout = 15 * time.Second
	retryDelay    = time.Second
	// headerTimeout is how long a new connection may take to send its request.
	headerTimeout = 10 * time.Second
)

// A member is one process of the store.
type member struct {
	host
	top     *topLevel
	keepers [numShards]*keeper
	server  *http.Server

	cancel  context.CancelFunc
	workers sync.WaitGroup
}

// startMember starts a member that serves both its peers and its clients on l.
func startMember(h host, l net.Listener, dial dialFunc) (*member, error) {
	board := &switchboard{addr: l.Addr(), dial: dial}
	top := &topLevel{listed: membersOf(h.peers)}
	g, err := h.open(board, topName, top, top.listed)
	if err != nil {
		l.Close()
		return nil, err
	}
	top.group = g

	ctx, cancel := context.WithCancel(context.Background())
	m := &member{host: h, top: top, cancel: cancel}
	c := newClient(h.peers, dial)
	for shard := range m.keepers {
		m.keepers[shard] = &keeper{
			host:   h,
			board:  board,
			top:    top,
			client: c,
			shard:  shard,
			turn:   make(chan struct{}, 1),
		}
	}
	m.server = &http.Server{Handler: m.routes(board), ReadHeaderTimeout: headerTimeout}

	m.workers.Go(func() { m.run(ctx) })
	m.workers.Go(func() {
		if err := m.server.Serve(l); err != http.ErrServerClosed {
			m.log.Error("cannot accept connections; restart this member", "error", err)
			top.Close()
		}
	})
	return m, nil
}

// run follows the plan until ctx is done.
func (m *member) run(ctx context.Context) {
	// The log replays old plans, which may name a generation that a recovery has replaced. Wait for the current one.
	if _, err := m.top.currentPlan(ctx); err != nil {
		return // The member is stopping.
	}

	for _, k := range m.keepers {
		m.workers.Go(func() {
			defer k.stopReplica()
			repeat(ctx, m.log.With("shard", k.shard), k.follow)
		})
	}
	repeat(ctx, m.log, m.top.coordinate)
}

func (m *member) stop() {
	m.cancel()
	m.server.Close()
	m.top.stop()
	m.workers.Wait()
}

// repeat calls action at intervals until ctx is done.
func repeat(ctx context.Context, log *slog.Logger, action func(context.Context) error) {
	for sleep(ctx, pollInterval) {
		attempt, cancel := context.WithTimeout(ctx, actionTimeout)
		err := action(attempt)
		cancel()

		if err != nil && ctx.Err() == nil {
			log.Warn("cannot follow the plan yet; retrying", "error", err)
			sleep(ctx, retryDelay)
		}
	}
}

// sleep waits for d or until ctx is done, and reports whether ctx is still active.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
