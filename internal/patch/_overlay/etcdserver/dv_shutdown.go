package etcdserver

import (
	"sync/atomic"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvShutdown is the state of a server's graceful shutdown.
type dvShutdown struct {
	drain          etcdhook.Drain
	handOverFailed atomic.Bool
}

// DVDrain returns the Drain that terminates this server's client calls.
func (s *EtcdServer) DVDrain() *etcdhook.Drain { return &s.dvShutdown.drain }

// DVHandOver transfers leadership if this member leads. It is called before the clients are drained,
// and again afterwards, because the member may have been elected in between. After one failure it
// does nothing, so a shutdown waits no longer for a dead successor than etcd's own does.
func (s *EtcdServer) DVHandOver() error {
	if s.dvShutdown.handOverFailed.Load() {
		return nil
	}
	err := s.TryTransferLeadershipOnShutdown()
	s.dvShutdown.handOverFailed.Store(err != nil)
	return err
}

// dvSuccessor chooses the target of a leadership transfer. It falls back to etcd's choice if all
// voters are suspected.
func dvSuccessor(tr rafthttp.Transporter, voters []types.ID) (types.ID, bool) {
	if id, ok := longestConnected(tr, etcdhook.Successors(tr, voters)); ok {
		return id, true
	}
	return longestConnected(tr, voters)
}
