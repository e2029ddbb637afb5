package bench

import (
	"context"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/compat"
)

func startOnRafthttp(env *raftEnv) (*raftMember, error) {
	return startOnTransport(env, stockSystem(PortRafthttp))
}

func startOnPort(env *raftEnv) (*raftMember, error) {
	p, ok := findPort(env.Port)
	if !ok {
		return nil, fmt.Errorf("transport %q is unknown", env.Port)
	}
	return startOnTransport(env, p.make(0))
}

// startOnTransport starts raft's own Node on one of etcd's transports, with a Ready loop like etcd's.
func startOnTransport(env *raftEnv, sys *system) (*raftMember, error) {
	log, err := newRaftLog(env)
	if err != nil {
		return nil, err
	}

	// Raft starts only when the transport is connected, so that no message takes a fallback.
	g, err := joinGroup(env, sys)
	if err != nil {
		return nil, err
	}
	self := g.members[0]
	node := raft.RestartNode(log.config())
	self.node.on(func(m *raftpb.Message) {
		// Step fails only after raft has stopped, and raft tolerates lost messages.
		_ = node.Step(context.Background(), m)
	})
	self.node.onUnreachable(node.ReportUnreachable)

	loop := &etcdLoop{node: node, log: log, transport: &countingTransport{Transporter: self.tr}}
	go func() { env.fail(loop.run()) }()

	m := log.member(node)
	m.checkRoutes = g.ready
	m.traffic = func() traffic {
		t := loop.transport.traffic()
		if dv, ok := self.tr.(*compat.Transport); ok {
			t.wire = wireBytes(dv.State())
		}
		return t
	}
	return m, nil
}

// joinGroup starts the transport of the local member, and waits until it is connected to the others. The result has
// only the local member.
func joinGroup(env *raftEnv, sys *system) (_ *group, err error) {
	self := &member{id: types.ID(env.ID), node: newNode(), peers: len(env.Addrs) - 1, server: &peerServer{l: env.listener}}
	self.urls, err = types.NewURLs([]string{env.url(env.ID)})
	if err != nil {
		return nil, err
	}
	if env.tls != nil {
		self.server.l, err = transport.NewTLSListener(env.listener, env.tlsInfo())
		if err != nil {
			return nil, err
		}
	}

	g := &group{sys: sys, members: []*member{self}, dir: env.SharedDir}
	if err := g.startMember(self, env.tlsInfo()); err != nil {
		return nil, err
	}
	for id := range env.Addrs {
		if id != env.ID {
			self.tr.AddPeer(types.ID(id), []string{env.url(id)})
		}
	}
	return g, g.waitReady(context.Background())
}

// An etcdLoop drives a raft node as etcd's server does. Nothing waits for a sync without need.
type etcdLoop struct {
	node      raft.Node
	log       *raftLog
	transport *countingTransport
	leads     bool
}

// run returns only after an error.
func (l *etcdLoop) run() error {
	ticks := time.Tick(raftTick)
	for {
		select {
		case <-ticks:
			l.node.Tick()
		case rd := <-l.node.Ready():
			if err := l.handle(&rd); err != nil {
				return err
			}
			l.node.Advance()
		}
	}
}

func (l *etcdLoop) handle(rd *raft.Ready) error {
	if rd.SoftState != nil {
		l.leads = rd.RaftState == raft.StateLeader
	}

	// A leader writes at the same time as its followers.
	msgs := outgoing(rd.Messages)
	if l.leads {
		l.transport.Send(msgs)
	}

	committed := rd.CommittedEntries
	if !overlap(committed, rd.Entries) {
		l.log.apply(committed)
		committed = nil
	}
	if err := l.log.save(rd); err != nil {
		return err
	}

	if !l.leads {
		l.transport.Send(msgs)
	}
	l.log.apply(committed)
	return nil
}

// overlap reports whether some of the committed entries have yet to be stored.
func overlap(committed, unstored []*raftpb.Entry) bool {
	if len(committed) == 0 || len(unstored) == 0 {
		return false
	}
	return committed[len(committed)-1].GetIndex() >= unstored[0].GetIndex()
}

// outgoing returns the messages that etcd would send. Of several MsgAppResps, etcd sends only the
// last one.
func outgoing(msgs []*raftpb.Message) []*raftpb.Message {
	out := make([]*raftpb.Message, 0, len(msgs))
	answered := false
	for _, m := range slices.Backward(msgs) {
		isAnswer := m.GetType() == raftpb.MsgAppResp
		if !isAnswer || !answered {
			out = append(out, m)
		}
		answered = answered || isAnswer
	}

	slices.Reverse(out)
	return out
}
