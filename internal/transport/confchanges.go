package transport

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/engine"
)

const (
	// maxQueuedChanges limits the forwarded configuration changes that wait for raft. Further ones
	// are dropped.
	maxQueuedChanges = 16
	// maxChangeWait is how long after its arrival a forwarded configuration change may wait for
	// raft. It is shorter than etcdctl's default timeout, so that the operator learns the outcome.
	maxChangeWait = 4 * time.Second
)

// IsConfChange reports whether m proposes a configuration change.
func IsConfChange(m *raftpb.Message) bool {
	if m.GetType() != raftpb.MsgProp {
		return false
	}
	return slices.ContainsFunc(m.GetEntries(), func(e *raftpb.Entry) bool { return e.GetType() != raftpb.EntryNormal })
}

// A queuedChange is a configuration change that a peer has forwarded and the engine has admitted.
type queuedChange struct {
	from     *peer // nil if the sender is unknown
	message  *raftpb.Message
	deadline time.Time
}

// queueChange hands a forwarded configuration change to runChanges. Raft.Process may hold a change
// until the previous one is applied, and that must not delay the sender's other proposals.
func (st *stepper) queueChange(from *peer, m *raftpb.Message) {
	select {
	case st.changes <- queuedChange{from: from, message: m, deadline: time.Now().Add(maxChangeWait)}:
	default:
		if engine.IsAttempt(m) {
			st.discardAttempt(m)
		}
		st.lg.Warn("dropped a forwarded configuration change, because too many others are waiting", st.idField())
	}
}

// runChanges passes the queued configuration changes to raft, in order.
func (st *stepper) runChanges() {
	for {
		select {
		case change := <-st.changes:
			st.stepChange(change)
		case <-st.ctx.Done():
			return
		}
	}
}

func (st *stepper) stepChange(change queuedChange) {
	ctx, cancel := context.WithDeadline(st.ctx, change.deadline)
	defer cancel()
	if change.from != nil {
		// The change must not be appended after its sender has been removed.
		defer context.AfterFunc(change.from.ctx, cancel)()
	}

	err := st.stepMessage(ctx, change.from, change.message)
	if err != nil && st.ctx.Err() == nil {
		st.lg.Warn("dropped a forwarded configuration change", st.idField(), slog.Any("error", err))
	}
}
