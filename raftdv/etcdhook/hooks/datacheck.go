package hooks

import (
	"context"
	"path/filepath"

	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/raftdv/dv/internal/etcd/datacheck"
	"github.com/raftdv/dv/internal/etcd/redirect"
)

// findingsFile exists in the member's directory while the member is damaged, unfit or overruled.
const findingsFile = "dv-unfit"

// Store lists what the hooks need of the patched server's *mvcc.DVStore. The methods are documented in
// internal/etcd/patch/_overlay/storage/mvcc.
type Store interface {
	Digest() uint64
	Revisions() (current, compacted int64)
	KeptRecreated() bool

	Damaged() bool
	Damage() []DamagedRecord
	DamageFound() <-chan struct{}
	Remember([]DamagedRecord)

	Keys(revision int64) int
	Scrub(from []byte, revision int64, maxRecords, maxBytes int) (next []byte, records, bytes int)
	Recheck(number int)
	Reread(main, sub int64) uint64

	Serve(read func(mvcc.KV)) (intact bool)
	WriteReadDamage() bool
	DamagedEvent(events []*mvccpb.Event) (revision int64)
	HistoryHasDamage(key, end []byte, from int64) bool
	LeasesHaveDamage() bool
}

// A DamagedRecord holds the revision and key of a damaged record, its hash as it was written, and its hash as it
// was found. The type has no name, so that the patched store can declare it too.
type DamagedRecord = struct {
	Main, Sub int64
	Key       string
	Want      uint64
	Found     uint64
}

// SetStore enables the data check. The server calls it before [New], unless the check is off.
func (m *Member) SetStore(s Store) { m.store = s }

// createDataCheck creates the monitor of the member's data, unless the data check is off.
func (m *Member) createDataCheck() {
	if m.store == nil {
		return
	}

	m.dataCheck = datacheck.New(datacheck.Config{
		Logger:    m.cfg.Logger.With(zap.Stringer("local-member-id", m.server.MemberID())),
		Server:    m.server,
		Store:     m.store,
		Transport: m.transport,

		FindingsFile: filepath.Join(m.cfg.MemberDir(), findingsFile),
		Forced:       m.cfg.ForceNewCluster,
		Start:        m.startRules(),
	})
	m.admin.SetScrub(m.dataCheck.Scrub)
	m.admin.SetOverrule(m.dataCheck.Overrule)
}

// RunDataCheck watches over the member's database until ctx is done. It exits the process if the
// member was restored or rolled back and a majority agrees on other data. The patched server runs it in
// a separate goroutine.
func (m *Member) RunDataCheck(ctx context.Context) {
	if m.dataCheck != nil {
		m.dataCheck.Run(ctx)
	}
}

// AwaitDatabase is called by the patched server before it serves clients. It waits for
// RunDataCheck if the database must be verified first, and returns false if the server stops
// during the wait.
func (m *Member) AwaitDatabase() bool {
	return m.dataCheck == nil || m.dataCheck.Ready()
}

// Applied is called after the server has applied an entry.
func (m *Member) Applied(index uint64) {
	if m.dataCheck != nil {
		m.dataCheck.Applied(index)
	}
}

// ComparedDamage is called if the entry that the server is applying depends on a damaged record.
func (m *Member) ComparedDamage() {
	if m.dataCheck != nil {
		m.dataCheck.ComparedDamage()
	}
}

// Restoring is called before a snapshot replaces the contents of the store.
func (m *Member) Restoring() {
	if m.dataCheck != nil {
		m.dataCheck.Restoring()
	}
}

// Restored is called after a snapshot with the backend b has replaced the contents of the store.
func (m *Member) Restored(b backend.Backend) {
	if m.dataCheck != nil {
		m.dataCheck.Restored(b)
	}
}

// readChecked calls read with the view of the server's store kv for one read-only request of a client. It
// returns an error if the request has touched a damaged record.
func (m *Member) readChecked(kv mvcc.KV, read func(mvcc.KV)) error {
	if m.store == nil {
		read(kv)
		return nil
	}

	if intact := m.store.Serve(read); !intact {
		return redirect.ErrDamagedRecord
	}
	return nil
}
