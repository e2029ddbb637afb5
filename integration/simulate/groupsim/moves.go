package groupsim

import (
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/internal/core/multiraft"
)

// moveInterval is the mean time between two attempts to advance a move.
const moveInterval = 100 * time.Millisecond

// A move replaces the replica on one host with a new replica on another. If the group is on all
// hosts, the replica is removed and deleted first, and then returns to the same host.
type move struct {
	from, to *host
	joint    bool // promote and remove in one joint configuration
	hasty    bool // propose the promotion without waiting for the learner to catch up
	lazy     bool // create the new replica only when the core reports a message for it
	patient  bool // delete the old replica only when the core has reported its removal
	deleted  bool // the old replica is gone
	created  bool // the new replica exists
}

// scheduleMoves starts some moves, and advances all unfinished moves during the next d. A move that
// is not finished by then continues in the next episode.
func (c *cluster) scheduleMoves(d time.Duration) {
	end := c.net.Now() + d

	// The same few groups move repeatedly, so that replicas return to hosts that they have left.
	for _, g := range c.groups[:numGroups/5] {
		var step func()
		step = func() {
			if c.net.Now() >= end {
				return
			}

			if g.move == nil && c.chance(0.05) {
				c.beginMove(g)
			}
			if g.move != nil {
				c.advanceMove(g, g.move)
			}
			c.net.After(c.between(0, 2*moveInterval), step)
		}
		step()
	}
}

func (c *cluster) beginMove(g *group) {
	m := &move{
		from:    c.anyReplica(g).host,
		joint:   c.chance(0.3),
		hasty:   c.chance(0.5),
		lazy:    c.chance(0.3),
		patient: c.chance(0.5),
	}

	m.to = m.from
	for g.size < numHosts && g.replicas[m.to.id] != nil {
		m.to = pick(c, c.hosts...)
	}

	g.move = m
	c.trace(g, "moving from host %v to host %v", m.from.id, m.to.id)
}

// advanceMove takes the next step of a move, according to the latest committed configuration.
func (c *cluster) advanceMove(g *group, m *move) {
	conf := g.conf()
	from := uint64(m.from.id)
	to := uint64(m.to.id)
	change := func(kind raftpb.ConfChangeType, id uint64) *raftpb.ConfChangeSingle {
		return &raftpb.ConfChangeSingle{Type: &kind, NodeId: &id}
	}

	promoted := m.created && slices.Contains(conf.Voters, to)
	switch {
	case len(conf.VotersOutgoing) > 0:
		// Raft leaves the joint configuration by itself.
	case !m.deleted && (from == to || promoted):
		if slices.Contains(conf.Voters, from) {
			c.proposeConfChange(g, change(raftpb.ConfChangeRemoveNode, from))
		} else if !m.patient || !g.replicas[from].awaitsRemoval() {
			c.deleteRemovedReplica(g)
		}
	case !m.created && m.lazy:
		if !slices.Contains(conf.Learners, to) {
			c.proposeConfChange(g, change(raftpb.ConfChangeAddLearnerNode, to))
		}
	case !m.created:
		if m.to.responsive() {
			c.createReplica(g, m.to)
			m.created = true
		}
	case promoted:
		c.count("replicas moved")
		g.move = nil
	case !slices.Contains(conf.Learners, to):
		c.proposeConfChange(g, change(raftpb.ConfChangeAddLearnerNode, to))
	case g.replicas[to].applied < conf.index && !m.hasty:
		// The learner is still catching up.
	case m.joint && from != to:
		c.proposeConfChange(g, change(raftpb.ConfChangeAddNode, to), change(raftpb.ConfChangeRemoveNode, from))
	default:
		c.proposeConfChange(g, change(raftpb.ConfChangeAddNode, to))
	}
}

// canLoseRemovedVoter reports whether the voters can elect a leader without the replica that was
// just removed. Until they know that the removal is committed, they need a majority of the previous
// configuration, which in a group of one includes the removed replica.
func (g *group) canLoseRemovedVoter() bool {
	if g.size > 1 {
		return true
	}

	r := g.replicas[g.conf().Voters[0]]
	r.syncedCommit = r.hard.GetCommit() // The program syncs the commit index before it answers.
	return r.syncedCommit >= g.conf().index
}

func (c *cluster) createReplica(g *group, h *host) {
	c.trace(g, "host %v creates an empty replica", h.id)
	hard := g.tombstones[h.id]
	if hard != nil {
		c.count("replicas returned")
	}

	g.replicas[h.id] = newReplica(h, g, hard)
	g.replicas[h.id].open()
	h.wake()
}

// takeUnknownGroups handles the reports of unknown groups in a batch, and returns the other Readys. It
// creates the replicas that lazy moves have added.
func (h *host) takeUnknownGroups(batch []multiraft.Ready) []multiraft.Ready {
	c := h.c
	return slices.DeleteFunc(batch, func(rd multiraft.Ready) bool {
		if rd.UnknownFrom == 0 {
			return false
		}

		g := c.groups[rd.Group-1]
		c.checkUnknown(g, h)
		if m := g.move; m != nil && m.to == h && slices.Contains(g.conf().Learners, uint64(h.id)) {
			c.count("replicas created on a message")
			c.createReplica(g, h)
			m.created = true
		}
		return true
	})
}

// deleteRemovedReplica deletes the replica that a move has removed from g, if there is one and it
// can be deleted now.
func (c *cluster) deleteRemovedReplica(g *group) {
	if g.move == nil || g.move.deleted {
		return
	}

	h := g.move.from
	isVoter := slices.Contains(slices.Concat(g.conf().Voters, g.conf().VotersOutgoing), uint64(h.id))
	idle := h.responsive() && h.batch == nil
	if isVoter || !idle || !g.canLoseRemovedVoter() {
		return
	}

	r := g.replicas[h.id]
	g.move.deleted = true
	c.trace(g, "host %v deletes its replica", h.id)
	r.must(h.core.RemoveGroup(h.now(), g.id))
	g.replicas[h.id] = nil
	g.tombstones[h.id] = &raftpb.HardState{Term: r.hard.Term, Vote: r.hard.Vote}
	h.wake()
}

// proposeConfChange proposes changes at a random replica. They take effect only in the current
// configuration, because a move repeats its proposals.
func (c *cluster) proposeConfChange(g *group, changes ...*raftpb.ConfChangeSingle) {
	r := c.anyReplica(g)
	data, err := proto.Marshal(&raftpb.ConfChangeV2{
		Changes: changes,
		Context: binary.BigEndian.AppendUint64(nil, g.conf().index),
	})
	r.must(err)

	c.submit(r, "configuration change", func(*request, []byte) error {
		h := r.host
		entry := &raftpb.Entry{Type: raftpb.EntryConfChangeV2.Enum(), Data: data}
		return h.core.Propose(h.now(), g.id, entry, h.now()+requestTimeout)
	})
}

// applyConfChange applies a committed configuration change, unless it is out of date.
func (r *replica) applyConfChange(e *raftpb.Entry) {
	cc := &raftpb.ConfChangeV2{}
	r.must(proto.Unmarshal(e.Data, cc))
	if !cc.LeaveJoint() && binary.BigEndian.Uint64(cc.Context) != r.state.confIndex {
		return
	}

	conf, err := r.host.core.ApplyConfChange(r.host.now(), r.g.id, cc)
	r.must(err)
	r.conf = conf
	r.state.confIndex = e.GetIndex()
	if e.GetIndex() > r.g.conf().index {
		r.g.confs = append(r.g.confs, configuration{index: e.GetIndex(), ConfState: conf})
		r.host.c.trace(r.g, "configuration at index %d: %v", e.GetIndex(), conf)
	}
}
