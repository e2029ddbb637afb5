package proposal

import (
	"context"
	"errors"
	"hash/maphash"
	"maps"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/peek"
)

// ErrAltered is the result of a request whose entry was committed with other content. etcd returns it
// with the gRPC code Unknown, for which clientv3 repeats no request.
var ErrAltered = errors.New("etcdserver: outcome unknown: the request was committed with other content " +
	"than this member proposed, so this member or the leader is faulty: " +
	"read the affected data before you repeat the request, and see 'raftdv status'")

// minSweep is the least number of records at which a Ledger discards those of requests that have ended.
const minSweep = 1024

var digestSeed = maphash.MakeSeed()

// A Ledger remembers what a member has proposed, until it is committed or its request ends. The zero
// value is ready to use, and it is safe for concurrent use.
//
// It holds at most minSweep records, or twice as many as there were waiting requests at the last sweep.
type Ledger struct {
	mu      sync.Mutex        // guards the fields below
	records map[uint64]record // keyed by request ID
	sweepAt int               // the number of records that causes the next sweep

	// startTerm and startIndex identify the last entry that was in the log when the process started.
	startTerm  uint64
	startIndex uint64
}

type record struct {
	request context.Context
	typ     raftpb.EntryType
	// digest stands for the entry's data. The data itself would be no witness, because a leader's log
	// shares its memory. The seed is secret, so that another member cannot aim for a collision.
	digest uint64
	leader uint64
}

// An Alteration describes a committed entry that has the ID of a proposal, but not its content.
type Alteration struct {
	// ID is the request's ID, and Type is the type of the entry that was proposed.
	ID   uint64
	Type raftpb.EntryType
	// Leader is the value that was passed to Add.
	Leader uint64
	// Term and Index are those of the committed entry.
	Term  uint64
	Index uint64
}

// SetStart records the last entry that was in the log when the process started. The entries up to it
// are never compared. They are replayed after a restart, and if the clock was set back, they may have the
// IDs of new requests.
func (l *Ledger) SetStart(term, index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.startTerm = term
	l.startIndex = index
}

// Add records an entry that is about to be proposed while leader leads. ctx must be done when the
// request no longer waits for the entry.
func (l *Ledger) Add(ctx context.Context, e *raftpb.Entry, leader uint64) {
	id := peek.ProposalID(e)
	if id == 0 {
		return
	}
	r := record{request: ctx, typ: e.GetType(), digest: maphash.Bytes(digestSeed, e.GetData()), leader: leader}

	l.mu.Lock()
	defer l.mu.Unlock()

	if l.records == nil {
		l.records = map[uint64]record{}
	}
	if len(l.records) >= l.sweepAt {
		maps.DeleteFunc(l.records, func(_ uint64, r record) bool { return r.request.Err() != nil })
		l.sweepAt = max(minSweep, 2*len(l.records))
	}
	l.records[id] = r
}

// Abandoned reports whether e belongs to a request of the member self, which owns l, that no longer waits for it.
// Another member's entry, which a former leader passes on, is never abandoned.
func (l *Ledger) Abandoned(self types.ID, e *raftpb.Entry) bool {
	// The ID of a request begins with the last 16 bits of its member's ID.
	id := peek.ProposalID(e)
	if id == 0 || uint16(id>>48) != uint16(self) {
		return false
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	r, ok := l.records[id]
	return !ok || r.request.Err() != nil
}

// Compare returns the committed entries that differ from the proposal with the same ID. Only the first
// entry with an ID counts, because that is the one from which etcd answers the request.
//
// An entry without an ID matches no proposal. That includes the empty entry with which raft replaces a
// member change that it refuses.
func (l *Ledger) Compare(committed []*raftpb.Entry) (altered []Alteration) {
	for _, e := range committed {
		id := peek.ProposalID(e)
		r, ok := l.take(id, e)
		if !ok {
			continue
		}

		if r.typ != e.GetType() || r.digest != maphash.Bytes(digestSeed, e.GetData()) {
			altered = append(altered, Alteration{
				ID:     id,
				Type:   r.typ,
				Leader: r.leader,
				Term:   e.GetTerm(),
				Index:  e.GetIndex(),
			})
		}
	}
	return altered
}

// take removes and returns the record that the committed entry e with the given ID settles.
func (l *Ledger) take(id uint64, e *raftpb.Entry) (r record, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	// The index alone would not do, because a later leader may have replaced the end of that log.
	if e.GetTerm() <= l.startTerm && e.GetIndex() <= l.startIndex {
		return record{}, false
	}

	r, ok = l.records[id]
	delete(l.records, id)
	return r, ok
}
