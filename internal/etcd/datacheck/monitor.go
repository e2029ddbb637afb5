package datacheck

import (
	"context"
	"math"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/etcd/peek"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

// requestLookback bounds how many log entries are searched backward for a client's request.
const requestLookback = 32

// Server is the patched etcd server.
type Server interface {
	Leader() types.ID
	Cluster() api.Cluster
	AppliedIndex() uint64
	KV() mvcc.WatchableKV
	StoppingNotify() <-chan struct{}

	DVLog() raft.Storage
	DVRevision() int64
	DVWithBackend(func(backend.Backend))
	DVDatabaseLocked() bool
	DVPeerClient() *http.Client
	DVPeerHashKV(ctx context.Context, client *http.Client, url string, revision int64) (*pb.HashKVResponse, error)
}

// Store is the part of the patched store that a Monitor uses.
type Store interface {
	Digest() uint64
	Damage() (records int, revision int64)
	Keys(revision int64) int
	Scrub(from []byte, revision int64, maxRecords, maxBytes int) (next []byte, records, bytes int)
	Recheck(number int)
}

// Transport is the part of the peer transport that a Monitor uses.
type Transport interface {
	DataCheckState() datacheck.State
	DataCheckCompared(fabric.MemberID, datacheck.Relation)
	RespondingSince(types.ID) time.Time
	RolledBack() bool
}

// Config holds the settings of a Monitor.
type Config struct {
	Logger    *zap.Logger
	Server    Server
	Store     Store
	Transport Transport
	// Start holds the rules for a member that starts. If it is nil, differences are only reported.
	Start *StartConfig
}

// A Monitor watches over the data of one member. Its methods are safe for concurrent use.
type Monitor struct {
	cfg   Config
	start *verifier // nil without Config.Start

	mu      sync.Mutex // guards history
	history datacheck.History
	// committed is the highest commit index that was passed to Stored.
	committed atomic.Uint64

	scrubber scrubber
}

// New returns the monitor of a server that has opened its database and has not started yet.
func New(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg, scrubber: scrubber{server: cfg.Server, store: cfg.Store}}
	hard, _, _ := cfg.Server.DVLog().InitialState() // The log is in memory and returns no errors.
	m.committed.Store(hard.GetCommit())

	var index, term uint64
	cfg.Server.DVWithBackend(func(b backend.Backend) { index, term = schema.ReadConsistentIndex(b.ReadTx()) })

	// No leader is ever elected in term 1, so a database at term 1 has never applied a request. Any data
	// in it was restored from a backup. It is not compared yet, because a snapshot may replace it.
	restored := term == 1
	if restored {
		m.history.Index = index
	} else {
		m.history.Add(index, cfg.Store.Digest())
	}

	if cfg.Start != nil {
		// The server's applied index starts at zero, and stays there if no entry follows the last snapshot.
		var replayTo uint64
		if hard.GetCommit() > index {
			replayTo = hard.GetCommit()
		}
		m.start = newVerifier(cfg, restored, replayTo)
	}
	return m
}

// Run verifies the database and then watches over it, until ctx is done.
func (m *Monitor) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	if m.start != nil {
		wg.Go(func() { m.start.run(ctx) })
	}
	m.scrubber.run(ctx)
}

// Ready must be called once, when the server has caught up and is about to serve clients. It blocks
// until the server may do so, and returns false if the server stops first.
func (m *Monitor) Ready() bool {
	return m.start == nil || m.start.awaitVerdict(m.Local().History.Index)
}

// Applied must be called after each entry, before the next one is applied.
func (m *Monitor) Applied(index uint64) {
	digest := m.cfg.Store.Digest()

	m.mu.Lock()
	defer m.mu.Unlock()
	m.history.Add(index, digest)
}

// Restored must be called when a snapshot with the backend b has replaced the contents of the store.
func (m *Monitor) Restored(b backend.Backend) {
	var history datacheck.History
	index, _ := schema.ReadConsistentIndex(b.ReadTx())
	history.Add(index, m.cfg.Store.Digest())

	m.mu.Lock()
	defer m.mu.Unlock()
	m.history = history
}

// Stored records the commit index of a Ready, after its entries were added to the log. etcd may apply
// an entry while the log still holds an uncommitted one at the same index.
func (m *Monitor) Stored(commit uint64) {
	if commit != 0 {
		m.committed.Store(commit)
	}
}

// Scrub makes one fast pass over the database, as the admin API's call of that name specifies.
func (m *Monitor) Scrub(ctx context.Context, report func(*adminpb.ScrubResponse) error) error {
	return m.scrubber.scrubNow(ctx, report)
}

// Damaged reports whether a record of this member is known to fail its check.
func (m *Monitor) Damaged() bool {
	records, _ := m.cfg.Store.Damage()
	return records > 0
}

// Local implements transport.DataCheckSource.
func (m *Monitor) Local() datacheck.Local {
	m.mu.Lock()
	history := m.history
	m.mu.Unlock()

	records, revision := m.cfg.Store.Damage()
	return datacheck.Local{
		History: history,
		Damage:  datacheck.Damage{Records: uint32(records), Revision: revision},
		Suspect: m.start != nil && m.start.suspect.Load(),
		Logged:  min(history.Index, m.committed.Load()),
		Request: m.lastRequest,
	}
}

// Describe implements transport.DataCheckSource.
func (m *Monitor) Describe(d *status.DataCheck) {
	d.ScrubPasses = m.scrubber.passes.Load()
}

// lastRequest returns the ID of the last request in the log at or before index, or 0 if it finds none.
// Empty entries and the initial member changes are the same in unrelated logs.
func (m *Monitor) lastRequest(index uint64) uint64 {
	log := m.cfg.Server.DVLog()
	if last, err := log.LastIndex(); err != nil || index > last {
		return 0 // The log panics beyond its end.
	}

	for i := index; i > 0 && index-i < requestLookback; i-- {
		entries, err := log.Entries(i, i+1, math.MaxUint64)
		if err != nil || len(entries) == 0 {
			return 0
		}
		if e := entries[0]; e.GetType() == raftpb.EntryNormal && len(e.Data) > 0 {
			return peek.ProposalID(e)
		}
	}
	return 0
}
