package transfer

import (
	"context"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// catchUpPollInterval is how often the successor's progress is checked. Raft does not report it.
	catchUpPollInterval = 10 * time.Millisecond
	// maxCatchUpRounds limits how often a transfer waits for the successor to fetch the log, which keeps growing.
	maxCatchUpRounds = 4
	// briefCatchUp is the length of a round after which the successor is close enough for a transfer.
	briefCatchUp = 50 * time.Millisecond
)

// A Transport makes transfers of leadership of its own.
type Transport interface {
	// BeginTransferRequest keeps the transport's own transfers from replacing a requested one.
	BeginTransferRequest(ctx context.Context, successor uint64, byOperator bool) (end func())
}

// A Postponer makes a transfer of leadership wait for its successor.
type Postponer struct {
	node      raft.Node
	transport Transport
	// postponeFor limits the time for which a transfer waits for its successor.
	postponeFor     time.Duration
	electionTimeout time.Duration

	// requests counts the calls of TransferLeadership.
	requests atomic.Uint64
}

// New returns a Postponer for the transfers of n.
func New(n raft.Node, cfg config.ServerConfig, transport Transport) *Postponer {
	return &Postponer{
		node:            n,
		transport:       transport,
		postponeFor:     cfg.ReqTimeout() / 2,
		electionTimeout: cfg.ElectionTimeout(),
	}
}

type shutdownKey struct{}

// ForShutdown returns a context for the transfer of a leader that shuts down, whose successor no operator has chosen.
func ForShutdown(ctx context.Context) context.Context {
	return context.WithValue(ctx, shutdownKey{}, true)
}

// TransferLeadership replaces the node's own. Raft drops writes during a transfer, and abandons it after an
// election timeout, which is too short for a successor that must first fetch a burst of writes. The call
// therefore blocks until the successor has nearly caught up, and writes are appended as usual meanwhile. As in
// raft, a later call replaces an earlier one.
func (p *Postponer) TransferLeadership(ctx context.Context, lead, successor uint64) {
	request := p.requests.Add(1)
	term := p.node.Status().GetTerm()

	end := p.transport.BeginTransferRequest(ctx, successor, ctx.Value(shutdownKey{}) == nil)
	defer end()
	p.awaitSuccessor(ctx, successor)

	// In a later term, raft would forward the request, and depose the new leader.
	replaced := p.requests.Load() != request
	if ctx.Err() == nil && !replaced && p.node.Status().GetTerm() == term {
		p.node.TransferLeadership(ctx, lead, successor)
	}
}

// awaitSuccessor waits for a bounded time until the successor has nearly caught up.
func (p *Postponer) awaitSuccessor(ctx context.Context, successor uint64) {
	// The caller's deadline must leave raft its usual time for the transfer itself.
	limit := p.postponeFor
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)-p.electionTimeout)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	for range maxCatchUpRounds {
		began := time.Now()
		caughtUp := p.awaitCatchUp(ctx, successor)
		if !caughtUp || time.Since(began) <= briefCatchUp {
			return
		}
	}
}

// awaitCatchUp waits until the successor has the entries that this leader has stored or sent by now. It returns
// false if ctx is done first, or if the successor is not a follower of this member.
func (p *Postponer) awaitCatchUp(ctx context.Context, successor uint64) bool {
	status := p.node.Status()
	target := lastIndex(&status)
	for {
		progress, follows := status.Progress[successor]
		if !follows || successor == status.ID {
			return false
		}
		if progress.Match >= target {
			return true
		}

		if !chans.Await(ctx, time.After(catchUpPollInterval)) {
			return false
		}
		status = p.node.Status()
	}
}

// lastIndex returns the index of the last entry that the leader with the given status has stored or sent.
func lastIndex(status *raft.Status) uint64 {
	var last uint64
	for _, progress := range status.Progress {
		last = max(last, progress.Next-1)
	}
	return last
}
