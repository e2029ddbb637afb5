package datacheck

import (
	"context"
	"math"
	"net/http"
	"slices"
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
	"github.com/raftdv/dv/internal/base/chans"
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
	Revisions() (current, compacted int64)
	KeptRecreated() bool
	Damaged() bool
	Damage() []datacheck.Record
	DamageFound() <-chan struct{}
	Remember([]datacheck.Record)
	Keys(revision int64) int
	Scrub(from []byte, revision int64, maxRecords, maxBytes int) (next []byte, records, bytes int)
	Recheck(number int)
	Reread(main, sub int64) uint64
}

// Transport is the part of the peer transport that a Monitor uses.
type Transport interface {
	DataCheckState() datacheck.State
	DataCheckCompared(fabric.MemberID, datacheck.Relation)
	RespondingSince(types.ID) time.Time
	RolledBack() bool
	UpdateDataCheck()
}

// Config holds the settings of a Monitor.
type Config struct {
	Logger    *zap.Logger
	Server    Server
	Store     Store
	Transport Transport
	// FindingsFile is the path of the file that exists while the member is damaged, unfit or overruled.
	FindingsFile string
	// Forced is true for a member that starts with --force-new-cluster, whose database is the
	// cluster's by definition.
	Forced bool
	// Start holds the rules for a member that starts. If it is nil, no member waits for them or exits.
	Start *StartConfig
}

// A Monitor watches over the data of one member. Its methods are safe for concurrent use.
type Monitor struct {
	*Fitness
	cfg   Config
	start *verifier // nil without Config.Start

	mu       sync.Mutex // guards history and replaced
	history  datacheck.History
	replaced uint64 // the index of the last snapshot that was applied

	// withheld counts the snapshots that PermitSnapshot has refused, and withholding is set after a refusal.
	withheld    atomic.Uint64
	withholding atomic.Bool
	// sent is set by each snapshot that is permitted, and cleared when a peer differs.
	sent atomic.Bool
	// firstIndex is the lowest index at which a comparison covers the database that this process has opened.
	firstIndex uint64
	// committed is the highest commit index that was passed to Stored.
	committed atomic.Uint64

	scrubber scrubber
}

// New returns the monitor of a server that has opened its database and has not started yet.
func New(cfg Config) *Monitor {
	m := &Monitor{Fitness: newFitness(cfg), cfg: cfg, scrubber: scrubber{server: cfg.Server, store: cfg.Store}}
	m.scrubber.urged = make(chan struct{}, 1)
	hard, _, _ := cfg.Server.DVLog().InitialState() // The log is in memory and returns no errors.
	m.committed.Store(hard.GetCommit())

	var index, term uint64
	cfg.Server.DVWithBackend(func(b backend.Backend) { index, term = schema.ReadConsistentIndex(b.ReadTx()) })

	m.firstIndex = max(index, 1)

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
	wg.Go(func() { m.keepFile(ctx) })
	wg.Go(func() { m.answerPeers(ctx) })
	m.scrubber.run(ctx, m.damaged)
}

// Ready must be called once, when the server has caught up and is about to serve clients. It blocks
// until the server may do so, and returns false if the server stops first.
func (m *Monitor) Ready() bool {
	if m.start != nil && !m.start.awaitVerdict(m.applied()) {
		return false
	}

	// The members have normally compared their data while this one was catching up.
	if !m.doubt.running() {
		m.doubt.begin(m.firstIndex)
	}
	m.cfg.Transport.UpdateDataCheck()
	return true
}

// ExplainsDifference reports whether this member or a peer was already known to have other records than the rest
// when this member started. It waits for the peers' rows, for at most a second.
func (m *Monitor) ExplainsDifference() bool {
	known := func(p datacheck.Peer) bool { return p.Unfit || p.Damaged || p.Overruled }
	for began := time.Now(); time.Since(began) < maxDoubt; time.Sleep(startInterval) {
		if m.resumed || slices.ContainsFunc(m.cfg.Transport.DataCheckState().Peers, known) {
			return true
		}
	}
	return false
}

func (m *Monitor) applied() uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.history.Index
}

// ComparedDamage must be called if the entry that is being applied depends on a damaged record, before its changes
// are visible.
func (m *Monitor) ComparedDamage() { m.doubt.begin(m.applied() + 1) }

// Restoring must be called before a snapshot replaces the contents of the store.
func (m *Monitor) Restoring() { m.doubt.begin(unknownIndex) }

// Applied must be called after each entry, before the next one is applied.
func (m *Monitor) Applied(index uint64) {
	digest := m.cfg.Store.Digest()

	m.mu.Lock()
	defer m.mu.Unlock()
	m.history.Add(index, digest)
}

// Restored must be called when a snapshot with the backend b has replaced the contents of the store.
func (m *Monitor) Restored(b backend.Backend) {
	m.inheritDamage() // This corrects the digest.

	var history datacheck.History
	index, _ := schema.ReadConsistentIndex(b.ReadTx())
	history.Add(index, m.cfg.Store.Digest())
	m.doubt.begin(max(index, 1))

	m.mu.Lock()
	defer m.mu.Unlock()
	m.history = history
	m.replaced = index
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

// PermitSnapshot reports whether the member may send its database to a peer that needs it.
func (m *Monitor) PermitSnapshot(to fabric.MemberID) bool {
	if m.doubt.running() || (m.start != nil && m.start.awaitsVerdict()) {
		return false
	}

	withholds := m.withholdsFrom(to)
	if withholds {
		m.withheld.Add(1)
	} else {
		m.sent.Store(true)
	}

	// Raft asks again after every heartbeat.
	if before := m.withholding.Swap(withholds); withholds && !before {
		m.cfg.Logger.Warn("this member is damaged or unfit, and withholds the snapshot that a peer needs; "+
			"start a sound member that can lead, or run 'raftdv overrule' to spread this member's data",
			zap.Stringer("remote-peer-id", to))
	}
	return !withholds
}

// Local implements transport.DataCheckSource.
func (m *Monitor) Local() datacheck.Local {
	m.mu.Lock()
	history := m.history
	replaced := m.replaced
	m.mu.Unlock()

	local := datacheck.Local{
		History:  history,
		Damaged:  m.cfg.Store.Damage(),
		Suspect:  m.start != nil && m.start.suspect.Load(),
		Replaced: replaced,
		Logged:   min(history.Index, m.committed.Load()),
		Request:  m.lastRequest,
	}
	local.Revision, local.Compacted = m.cfg.Store.Revisions()
	m.describe(&local)
	return local
}

// Judged implements transport.DataCheckSource.
func (m *Monitor) Judged(v datacheck.Verdict) {
	m.judged(v)

	// The receiver of a snapshot may differ because of damage that this member has not read yet. A restart
	// would make that damage undetectable.
	if v.PeerDiffers && m.sent.Swap(false) {
		chans.Signal(m.scrubber.urged)
	}
}

// Describe implements transport.DataCheckSource.
func (m *Monitor) Describe(d *status.DataCheck) {
	d.ScrubPasses = m.scrubber.passes.Load()
	d.Overruled = m.overruledFaults()
	d.WithheldSnapshots = m.withheld.Load()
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
