package embed

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"
)

// dvStopClients transfers leadership and stops the client servers concurrently. It consumes the
// servers that Close would otherwise stop sequentially, each with its own request timeout.
func (e *Etcd) dvStopClients() {
	if e.Server == nil {
		return
	}
	defer e.Server.DVDrain().Close()
	// Clients are served during the transfer, which may take long if the successor hangs. Raft drops
	// their writes meanwhile, so without retries the transfer comes last, as in stock etcd.
	if e.Server.DVRetries() {
		if err := e.Server.DVHandOver(); err != nil {
			e.GetLogger().Warn("leadership transfer failed", zap.String("local-member-id", e.Server.MemberID().String()), zap.Error(err))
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
	go e.Server.DVDrain().End(ctx)
	stopping.Wait()
}

// dvPeerGrace is how long the responses to peers may take once the server has stopped.
const dvPeerGrace = 100 * time.Millisecond

// dvClose closes the listener after the server has stopped. rafthttp leaves spare connections open,
// and net/http waits for their first request until ctx is done.
func (p *peerListener) dvClose(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, dvPeerGrace)
	defer cancel()
	return p.close(ctx)
}
