package etcdserver

import (
	"context"
	"sync/atomic"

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
	peers, ok := s.r.transport.(etcdhook.PeerMonitor)
	if !ok || !s.isLeader() || !s.hasMultipleVotingMembers() {
		return s.TryTransferLeadershipOnShutdown() // etcd logs why no transfer is needed.
	}

	ctx, cancel := context.WithTimeout(s.ctx, s.Cfg.ReqTimeout())
	defer cancel()

	handOver := etcdhook.HandOver{
		Self:       s.MemberID(),
		Voters:     s.cluster.VotingMemberIDs(),
		Transport:  peers,
		Leader:     s.Leader,
		MoveLeader: s.MoveLeader,
	}
	err := handOver.Run(ctx)
	s.dvShutdown.handOverFailed.Store(err != nil)
	return err
}
