package leases

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// probePrefix begins the context of a probe. It is longer than the eight bytes of etcd's own requests.
	probePrefix = "lease probe "
	// probesPerTimeout bounds the probes that a leader sends in one election timeout.
	probesPerTimeout = 10
)

// A contact records when a majority is last known to have followed this leader. It stands in for confirmations while
// a voter runs stock etcd.
//
// A probe is a request for a read index, whose context holds the time at which it was made. If raft answers it, then
// no successor had been elected by that time. A successor adds an election timeout to every TTL, so it honors the
// renewals that have arrived here within an election timeout of the probe. Unlike a linearizable read, a probe does
// not wait for the apply loop.
type contact struct {
	readIndex func(context.Context, []byte) error // nil until ConnectNode
	origin    time.Time                           // from which the times in probes are counted

	mu       sync.Mutex // guards the fields below
	probed   time.Time  // when the last probe was made
	answered time.Time  // when the last answered probe was made
	changed  chans.Broadcast
}

// ConnectNode gives l the ReadIndex method of the raft node. It must follow Connect and precede the raft loop.
func (l *Lessor) ConnectNode(readIndex func(context.Context, []byte) error) {
	l.contact.readIndex = readIndex
	l.contact.origin = time.Now()
}

// TakeProbes removes the answers to l's own requests for a read index from rd. The raft loop calls it after it has
// published the leader of rd, and before etcd sees the read states.
func (l *Lessor) TakeProbes(rd *raft.Ready) {
	rd.ReadStates = slices.DeleteFunc(rd.ReadStates, func(s raft.ReadState) bool {
		encoded, isProbe := bytes.CutPrefix(s.RequestCtx, []byte(probePrefix))

		// The raft node of a deposed leader passes a probe on to the successor, whose answer proves nothing.
		if sinceOrigin, n := binary.Varint(encoded); isProbe && n > 0 && l.leads() {
			l.contact.answer(l.contact.origin.Add(time.Duration(sinceOrigin)))
		}
		return isProbe
	})
}

func (c *contact) answer(probed time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if probed.After(c.answered) {
		c.answered = probed
		c.changed.Wake()
	}
}

// awaitContact waits until a majority has answered a probe that was made less than an election timeout before the
// call. Its errors are those of confirm.
func (l *Lessor) awaitContact(ctx context.Context) error {
	arrived := time.Now()
	interval := l.electionTimeout / probesPerTimeout

	for l.leads() {
		// Probes also go out while the last answer is valid, so that a busy leader does not have to wait for one.
		answered, changed := l.contact.probe(ctx, interval)
		if arrived.Sub(answered) < l.electionTimeout {
			return nil
		}

		// A slow majority is awaited for as long as etcd would wait for a read.
		timeout := l.requestTimeout
		if l.isReplaced() {
			timeout = l.electionTimeout
		}
		if ctx.Err() != nil || time.Since(arrived) >= timeout {
			return etcderrors.ErrLeaderChanged
		}

		select {
		case <-changed:
		case <-time.After(interval):
		case <-ctx.Done():
		}
	}
	return lease.ErrNotPrimary
}

// probe makes a probe, unless the last was made within the interval. It returns the time of the last answered probe,
// and a channel that is closed when that changes.
func (c *contact) probe(ctx context.Context, interval time.Duration) (answered time.Time, changed <-chan struct{}) {
	now := time.Now()

	c.mu.Lock()
	answered = c.answered
	changed = c.changed.Next()
	isDue := now.Sub(c.probed) >= interval
	if isDue {
		c.probed = now
	}
	c.mu.Unlock()

	if isDue {
		request := binary.AppendVarint([]byte(probePrefix), int64(now.Sub(c.origin)))
		_ = c.readIndex(ctx, request) // A lost probe is repeated.
	}
	return answered, changed
}
