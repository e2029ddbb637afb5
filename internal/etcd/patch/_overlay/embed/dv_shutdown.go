package embed

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"
)

// dvStopClients transfers leadership and then stops all client servers concurrently. Otherwise
// Close would stop them one after another, each with its own request timeout.
func (e *Etcd) dvStopClients() {
	// StartEtcd also calls Close if it fails before there is a server.
	if e.Server == nil {
		return
	}
	member := e.Server.DVMember()
	member.AnnounceStop()
	defer member.FinishDrain()

	// Transfer leadership first only if lost proposals are retried. Raft drops writes during a
	// transfer, which may take long if the successor hangs. Without retries the transfer comes
	// last, as in stock etcd.
	if member.Retries() {
		if err := e.Server.DVHandOver(); err != nil {
			e.GetLogger().Warn("leadership transfer failed",
				zap.String("local-member-id", e.Server.MemberID().String()), zap.Error(err))
		}
	}

	ctx, cancel := context.WithTimeout(context.Background(), e.Server.Cfg.ReqTimeout())
	defer cancel()

	var stopping sync.WaitGroup
	for _, sctx := range e.sctxs {
		stopping.Go(func() {
			for ss := range sctx.serversC {
				stopping.Go(func() { stopServers(ctx, ss) })
			}
		})
	}

	// The servers stop only when their streams have ended.
	go member.Drain(ctx)
	stopping.Wait()
}

// dvPeerGrace is how long responses to peers that are still in progress may continue after the
// server has stopped.
const dvPeerGrace = 100 * time.Millisecond

// dvClose closes the listener after the server has stopped. rafthttp leaves spare connections open,
// and net/http waits for their first request until ctx is done.
func (p *peerListener) dvClose(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, dvPeerGrace)
	defer cancel()
	return p.close(ctx)
}
