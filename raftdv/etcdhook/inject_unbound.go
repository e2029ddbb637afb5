//go:build unbound && !byzantine

package etcdhook

import (
	"context"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/transport/etcdcompat"
)

// injectFaults plants a bug for the Jepsen checkers to find. It removes the restriction that a
// proposal is appended only in the term for which it was sent. A leader that resumes after a pause
// can then append a proposal that was already retried, so the write is applied twice.
func injectFaults(t Transport, _ types.ID) Transport {
	if dv, ok := t.(*etcdcompat.Transport); ok {
		dv.Raft = unbinding{dv.Raft}
	}
	return t
}

type unbinding struct{ rafthttp.Raft }

func (u unbinding) Process(ctx context.Context, m *raftpb.Message) error {
	if m.GetType() == raftpb.MsgProp {
		m.Term = nil
	}
	return u.Raft.Process(ctx, m)
}
