package transport

import (
	"fmt"
	"net/http"
	"time"

	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/datadir"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// Transport carries raft messages between members over fabrics, and over its Fallback, if it has one,
// to peers that no fabric reaches. Open returns a running Transport. Alternatively, set the fields
// and call Start, and do not modify them afterwards. The fields up to ErrorC have the same meaning as
// in etcd's rafthttp.Transport.
//
// After Start, all methods are safe for concurrent use.
type Transport struct {
	// DialTimeout limits the time to dial a peer. The default is no limit.
	DialTimeout time.Duration
	// DialRetryFrequency limits how often each peer is dialed. The default is 10 times per second.
	DialRetryFrequency rate.Limit

	TLSInfo transport.TLSInfo

	ID        types.ID
	URLs      types.URLs
	ClusterID types.ID
	Raft      Raft
	// Snapshotter saves the databases that peers send with SendDatabase. If it is nil, they are
	// rejected.
	Snapshotter snapshot.Store
	// ErrorC receives an error when this member must stop: ErrRemoved, or a *RollbackError
	// unless Config.OnFatal is set.
	ErrorC chan error

	// Fallback may be nil, which implies Config.RequireFabric.
	Fallback Fallback
	// Config holds the settings that rafthttp does not have.
	Config Config

	// standalone is set by Open. The mesh then runs the server.
	standalone bool

	// The remaining fields are the transport's components; see components.go.
	components

	plainTraffic plainTraffic // see program.go
}

// ErrRemoved is sent to ErrorC when a peer reports that this member has been removed from the
// cluster.
var ErrRemoved = network.ErrRemoved

// Start opens the fabrics and starts the transport's goroutines. A fabric that cannot be opened is
// skipped, and the reason appears in the log and in State. Start fails if the configuration is
// invalid, or if Config.RequireFabric is set and no fabric can be opened.
func (t *Transport) Start() error {
	if err := t.Config.Validate(); err != nil {
		return fmt.Errorf("raftdv: %w", err)
	}

	t.assemble()
	t.incarnation = datadir.NextIncarnation(t.cfg.IncarnationFile, t.started, t.lg.With(t.idField()))
	if err := t.inner.Start(&t.fallback); err != nil {
		return err
	}
	t.snapshots.start(t.Snapshotter)

	if err := t.open(); err != nil {
		t.cancel()
		t.inner.Stop()
		return fmt.Errorf("raftdv: %w", err)
	}

	// The peers are added before the listener is served, or their first dials would be refused.
	t.startWorkers()
	for id, u := range t.cfg.Network.Peers {
		if id != t.self() {
			t.AddPeer(types.ID(id), []string{u})
		}
	}
	t.links.Start()

	if t.cfg.OnDuplicate != nil {
		t.wg.Go(t.findDuplicate)
	}
	return nil
}

// open creates the links, the engine and the metrics.
func (t *Transport) open() error {
	if err := t.openLinks(); err != nil {
		return err
	}

	err := t.initEngine()
	if err == nil {
		err = t.startMetrics()
	}
	if err != nil {
		t.links.Close()
	}
	return err
}

// findDuplicate calls Config.OnDuplicate if another process with this member's ID responds at one
// of its URLs.
func (t *Transport) findDuplicate() {
	if url := t.links.FindDuplicate(t.cfg.KnownURLs()); url != "" {
		t.cfg.OnDuplicate(url)
	}
}

// Handler returns the handler to serve at the member's peer URLs. It serves the fallback's
// endpoints and the endpoint for control streams.
func (t *Transport) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", t.inner.Handler())
	mux.Handle(network.Path, t.links)
	return mux
}

// Stop closes all fabrics and connections, and waits for the transport's goroutines to exit.
// Further calls do nothing.
func (t *Transport) Stop() {
	t.peers.mu.Lock()
	if t.peers.stopped {
		t.peers.mu.Unlock()
		return
	}
	t.peers.stopped = true
	peers := t.peers.all()
	t.peers.list.Store(nil)
	t.peers.mu.Unlock()

	// The transfers end while the links are still open, so that they can tell their other ends.
	t.cancel()
	for _, p := range peers {
		p.cancel()
	}
	t.snapshots.transfers.Stop()

	t.links.Close()
	for _, p := range peers {
		p.stop()
	}

	t.inner.Stop()

	// The peers' positions are final only after the last goroutine has exited.
	t.wg.Wait()
	t.files.flush()
	t.metrics.Close()
}
