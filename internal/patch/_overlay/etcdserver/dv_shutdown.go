package etcdserver

import (
	"sync/atomic"

	dvplug "github.com/raftdv/dv/raftdv/plug"
)

// dvShutdown is the state of a server's graceful shutdown.
type dvShutdown struct {
	drain          dvplug.Drain
	handOverFailed atomic.Bool
}

// DVDrain returns the Drain that ends the calls of this server's clients.
func (s *EtcdServer) DVDrain() *dvplug.Drain { return &s.dvShutdown.drain }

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
