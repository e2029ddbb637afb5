package transport

import (
	"fmt"
	"net/http"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/datadir"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// Transport carries raft messages between members over fabrics, and over its Fallback, if it has one,
// to peers that no fabric reaches. Open returns a running Transport. Alternatively, set the fields
// and call Start, and do not modify them afterwards.
//
// After Start, all methods are safe for concurrent use.
type Transport struct {
	// TLSInfo holds the certificate and the CAs for the audit.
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
	// Config holds the remaining settings.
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
	if err := t.startFallback(); err != nil {
		t.cancel()
		return err
	}
	t.snapshots.start(t.Snapshotter)

	if err := t.open(); err != nil {
		t.cancel()
		t.fallback.Stop()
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

// startFallback starts the fallback, and records its description.
func (t *Transport) startFallback() (err error) {
	t.fallbackInfo, err = t.fallback.Start(&FallbackHost{
		Config:  &t.cfg,
		Raft:    t.raft,
		peers:   &t.peers,
		stepper: &t.stepper,
	})
	return err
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

// Handler returns the handler to serve at the member's peer URLs. It serves the endpoint for control streams.
// etcd serves the handler of package compat instead, which includes this one.
func (t *Transport) Handler() http.Handler {
	mux := http.NewServeMux()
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

	t.fallback.Stop()

	// The peers' positions are final only after the last goroutine has exited.
	t.wg.Wait()
	t.files.flush()
	t.metrics.Close()
}
