package transport

import (
	"slices"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// An orderedStepper passes the messages that the engine delivers in order to raft.
//
// A frame is usually deliverable on arrival, and the port's goroutine then calls drain itself. It
// waits for raft as it does with direct delivery, which also bounds the queue: that holds no more than
// the engine had admitted, which is at most one window for each sender. Messages that a row or a
// timer makes deliverable are left to run.
type orderedStepper struct {
	*env
	peers   *peerSet
	driver  *driver
	stepper *stepper
	queued  chan struct{} // asks run to call drain

	// driver.mu guards the next two fields.
	queue        []wire.OrderedMessage
	callerDrains bool // the goroutine of the current input will call drain

	// draining is held while messages are passed to raft, which keeps them in order. It guards the
	// fields below, and is acquired before driver.mu.
	draining sync.Mutex
	taken    []wire.OrderedMessage
	decoder  wire.Decoder
	msgs     []*raftpb.Message
}

// add queues messages for raft. The caller must hold driver.mu.
func (s *orderedStepper) add(msgs []wire.OrderedMessage) {
	s.queue = append(s.queue, msgs...)
	if !s.callerDrains {
		chans.Signal(s.queued)
	}
}

// receive passes frames of the ordered classes to the engine, and what they make deliverable to raft.
func (s *orderedStepper) receive(p *peer, frames []fabric.Frame) {
	s.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		for i := range frames {
			e.AgreedFrame(now, p.member, &frames[i])
		}

		// The output is taken here, because the driver may release its lock when the input ends.
		s.callerDrains = true
		s.driver.take()
		s.callerDrains = false
	})

	// The peer is not silent while its further input waits behind this call.
	p.inRaft.Add(1)
	s.driver.inRaft.Add(1)
	s.drain()
	s.driver.inRaft.Add(-1)
	p.inRaft.Add(-1)
}

func (s *orderedStepper) run() {
	for chans.Await(s.ctx, s.queued) {
		s.drain()
	}
}

// drain passes the queued messages to raft.
func (s *orderedStepper) drain() {
	s.draining.Lock()
	defer s.draining.Unlock()

	s.driver.mu.Lock()
	s.taken, s.queue = s.queue, s.taken[:0]
	s.driver.mu.Unlock()

	for rest := s.taken; len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n].Header.From == rest[0].Header.From {
			n++
		}
		s.step(rest[:n])
		rest = rest[n:]
	}
	clear(s.taken) // The buffer must not keep the frames alive.
}

// step passes consecutive messages of one sender to raft, unless the engine withholds or drops them.
func (s *orderedStepper) step(encoded []wire.OrderedMessage) {
	p := s.peers.get(types.ID(encoded[0].Header.From))
	if p == nil || p.links.Paused() {
		return
	}

	s.msgs = s.msgs[:0]
	for i := range encoded {
		m, err := encoded[i].Message(&s.decoder)
		if err == nil {
			err = wire.CheckMessage(m, p.member)
		}
		if err != nil {
			p.refuse(err)
			continue
		}

		p.metrics.Received(m.GetType(), metrics.FormOrdered)
		s.msgs = append(s.msgs, m)
	}

	s.driver.input(func(e *engine.Engine, now endpoint.Instant) {
		s.msgs = slices.DeleteFunc(s.msgs, func(m *raftpb.Message) bool { return !e.Receive(now, p.member, m) })
	})
	s.stepper.stepBatch(p, s.msgs)
	clear(s.msgs)
}
