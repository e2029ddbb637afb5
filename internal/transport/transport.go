package transport

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/transport/bootstrap"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

// Transport carries raft messages between members over fabrics, and over its Fallback, if it has one,
// to peers that no fabric reaches. Open returns a running Transport. Alternatively, set the fields
// and call Start, and do not modify them afterwards. The fields up to ErrorC have the same meaning as
// in etcd's rafthttp.Transport.
//
// After Start, all methods are safe for concurrent use.
type Transport struct {
	// Logger receives the transport's log messages. If it is nil, nothing is logged.
	Logger *zap.Logger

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
	// ErrorC receives an error when this member must stop: ErrMemberRemoved, or a *RollbackError
	// unless Config.OnFatal is set.
	ErrorC chan error

	// Fallback may be nil, which implies Config.RequireFabric.
	Fallback Fallback
	// Config holds the settings that rafthttp does not have.
	Config Config

	// Open sets these fields.
	inMemory    bool // snapshots are sent from and received into raftpb.Snapshot.Data, in chunks
	dial        func(ctx context.Context, addr string) (net.Conn, error)
	tls         *tls.Config
	closeServer func()

	// The remaining fields are the transport's components; see components.go.
	components
}

// ErrMemberRemoved is sent to ErrorC when a peer reports that this member has been removed from the
// cluster.
var ErrMemberRemoved = bootstrap.ErrRemoved

// Start opens the fabrics and starts the transport's goroutines. A fabric that cannot be opened is
// skipped, and the reason appears in the log and in State. Start fails if the configuration is
// invalid, or if Config.RequireFabric is set and no fabric can be opened.
func (t *Transport) Start() error {
	if err := t.Config.Validate(); err != nil {
		return fmt.Errorf("raftdv: %w", err)
	}
	if t.DialRetryFrequency == 0 {
		t.DialRetryFrequency = rate.Every(dialInterval)
	}
	t.assemble()
	t.incarnation = t.files.nextIncarnation()
	if err := t.inner.Start(&t.fallback); err != nil {
		return err
	}
	t.snapshots.start(t.Snapshotter, t.inMemory || t.cfg.Frames != nil)
	err := t.ports.open(t.newReceiver)
	if err == nil {
		err = t.initEngine()
	}
	if err == nil {
		err = t.startLocal()
	}
	if err == nil {
		err = t.startMetrics()
		if err != nil {
			t.local.Stop()
		}
	}
	if err != nil {
		t.cancel()
		t.ports.close()
		t.inner.Stop()
		return fmt.Errorf("raftdv: %w", err)
	}
	t.wg.Go(t.monitor.run)
	t.startWorkers()
	if t.cfg.OnDuplicate != nil {
		t.wg.Go(t.findDuplicate)
	}
	return nil
}

// findDuplicate calls Config.OnDuplicate if another process with this member's ID responds at one
// of its URLs.
func (t *Transport) findDuplicate() {
	urls := t.URLs
	if t.cfg.KnownURLs != nil {
		urls = t.cfg.KnownURLs()
	}
	if url := t.local.FindDuplicate(urls); url != "" {
		t.cfg.OnDuplicate(url)
	}
}

// startLocal prepares to dial and accept control streams. The ports must be open.
func (t *Transport) startLocal() error {
	cfg := bootstrap.Config{
		ID:             t.ID,
		Cluster:        t.ClusterID,
		Incarnation:    t.incarnation,
		Features:       t.features(),
		URLs:           t.URLs,
		TLS:            t.TLSInfo,
		TLSConfig:      t.tls,
		Dial:           t.dial,
		ReadTimeout:    t.inner.ReadTimeout(),
		DialTimeout:    t.DialTimeout,
		DialLimit:      t.DialRetryFrequency,
		StockRetry:     t.cfg.RetryInterval,
		ControlTimeout: t.cfg.ControlTimeout,
		Offers:         t.ports.offers(),
		Stream:         t.ports.stream().stream,
		Logger:         t.lg,
		IsRemoved:      t.raft.IsIDRemoved,
		AddRemote:      t.AddRemote,
		ErrorC:         t.ErrorC,
	}
	if r := t.ports.relay(); r != nil {
		cfg.Relay = r.stream
	}
	return t.local.Start(cfg)
}

// features returns the features that this member advertises in its handshakes.
func (t *Transport) features() bootstrap.Feature {
	f := bootstrap.AllFeatures
	if !t.cfg.QuorumReads {
		f &^= bootstrap.FeatureQuorumReads
	}
	if !t.cfg.EarlyCommit {
		f &^= bootstrap.FeatureEarlyCommit
	}
	if !t.cfg.ConfirmLeader {
		f &^= bootstrap.FeatureConfirmations
	}
	if t.cfg.ProposalID == nil {
		f &^= bootstrap.FeatureAttempts
	}
	if t.cfg.LogPosition == nil {
		f &^= bootstrap.FeatureRollback
	}
	if !t.cfg.Audit {
		f &^= bootstrap.FeatureAudit
	}
	if t.cfg.Delivery != DeliveryOrdered {
		f &^= bootstrap.FeatureOrdered
	}
	return f
}

// stateTimeout limits a request to Config.StateHandler, which may read a whole database.
const stateTimeout = 10 * time.Minute

// Handler returns the handler to serve at the member's peer URLs. It serves the fallback's
// endpoints and the endpoint for control streams.
func (t *Transport) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", t.inner.Handler())
	mux.Handle(bootstrap.Path, &t.local)
	if t.cfg.StateHandler != nil {
		mux.Handle(StatePath, limit.Handler(t.cfg.StateHandler, stateTimeout))
	}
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

	// Close the listener first, so that a peer that sees its connection end finds this member gone.
	if t.closeServer != nil {
		t.closeServer()
	}
	t.cancel()
	t.local.Stop()
	t.snapshots.transfers.Stop()
	t.ports.close()
	for _, p := range peers {
		p.stop()
	}
	t.inner.Stop()
	t.wg.Wait()
	t.files.flush()
	t.metrics.Close()
}
