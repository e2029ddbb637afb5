package simulate

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// This file checks that an append, vote request or leadership transfer for a member of the sender's
// view is sent outside the order only if it is catch-up, or belongs to an episode of bypassing that is
// reported (invariant O8). The checker classifies the frames that go to the ports by itself.

const checkO8 = "O8"

// catchUpBytes is the size from which an append of committed entries is exempt from the order.
const catchUpBytes = 32 << 10

// A bypassRecord holds what the checker knows about one process.
type bypassRecord struct {
	view      *viewchange.View // nil unless the member belongs to it
	inEpisode bool

	// direct holds the messages that were sent outside the order since the last output. That output may
	// report the view or the episode that explains them.
	direct []*raftpb.Message

	observed uint64 // messages that needed an episode
	reported uint64 // messages that the ended episodes have admitted
}

func isOrderedKind(m *raftpb.Message) bool {
	t := m.GetType()
	return t == raftpb.MsgApp || t == raftpb.MsgVote || t == raftpb.MsgTimeoutNow
}

func isCatchUp(m *raftpb.Message) bool {
	size, _ := wire.MaxSize(m)
	last := m.GetIndex() + uint64(len(m.Entries))
	return size >= catchUpBytes && last <= m.GetCommit()
}

// routed records how the engine has chosen to send a message.
func (n *node) routed(f *engine.Frame) {
	if !n.options.Ordered || !isOrderedKind(f.M) || f.By == engine.UnknownPeer {
		return
	}

	if f.By == engine.ByOrder {
		n.waits.begin(f.M, n.m.clock())
		return
	}
	n.sentDirectly(f.M)
	if !isCatchUp(f.M) {
		n.bypasses.direct = append(n.bypasses.direct, f.M)
	}
}

// checkBypasses judges the messages that were sent directly, given the output that has followed them.
func (n *node) checkBypasses(out *engine.Output) {
	r := &n.bypasses
	n.excuseAddressees()
	for _, e := range out.Order {
		if e.View == nil {
			continue
		}

		r.view = nil
		if e.View.Member {
			r.view = e.View.View
		}
		n.excuseAddressees()
	}

	if len(r.direct) > 0 && !r.inEpisode && len(out.Bypasses) == 0 {
		m := r.direct[0]
		n.c.fail(checkO8, "%s sends %v to %x outside the order, but reports no episode", n.m.id, m.GetType(), m.GetTo())
	}
	r.observed += uint64(len(r.direct))
	r.direct = nil

	for _, e := range out.Bypasses {
		if e.Ended != r.inEpisode {
			n.c.fail(checkO8, "%s reports %+v out of sequence", n.m.id, e)
		}
		if !e.Ended {
			n.c.report.BypassEpisodes++
		}
		r.inEpisode = !e.Ended
		r.reported += e.Messages
	}
	if len(out.Bypasses) > 0 && !r.inEpisode && r.reported < r.observed {
		n.c.fail(checkO8, "%s has sent %d messages outside the order, but reports %d", n.m.id, r.observed, r.reported)
	}
}

// excuseAddressees forgets the direct messages whose addressee is outside the sender's view. If the
// sender is in no view, only the learners are.
func (n *node) excuseAddressees() {
	r := &n.bypasses
	r.direct = slices.DeleteFunc(r.direct, func(m *raftpb.Message) bool {
		to := fabric.MemberID(m.GetTo())
		if r.view != nil {
			return rankIn(r.view, to) < 0
		}
		return n.eng.Endpoint() != nil && !slices.Contains(n.eng.Endpoint().ViewChange().Voters(), to)
	})
}

// rankIn returns the index of a member in v, or -1.
func rankIn(v *viewchange.View, id fabric.MemberID) int {
	return slices.IndexFunc(v.Members, func(i viewchange.Instance) bool { return i.Member == id })
}

// checkEpisodesEnded checks that no voter still bypasses the order at the end of a run, because an
// episode that never ends would excuse everything.
func (c *cluster) checkEpisodesEnded() {
	for _, m := range c.members {
		r := &m.node.bypasses
		bypassing := r.view != nil && r.inEpisode
		if bypassing && !m.removed && m.running() {
			c.fail(checkO8, "%s still bypasses the order at the end of the simulation", m.id)
		}
	}
}
