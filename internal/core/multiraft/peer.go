package multiraft

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/suspect"
)

// A peer holds the state of the link to another host.
type peer struct {
	id          fabric.MemberID
	incarnation uint64
	monitor     suspect.Monitor
	lag         time.Duration // the result of the peer's Core.lag, as of its latest control frame
	hearsUs     bool          // the peer's latest control frame said that it hears this host
	reachable   bool          // the state of the link as the groups know it
	beatDue     bool          // a control frame must be sent even if it is empty

	awaitedUntil time.Duration // see startTicks
	fitness      fitness

	control  []byte // the control frame that is being filled, or nil
	backlogs map[*group]*backlog
	turns    []*backlog // the values of backlogs, in the order in which they are served
	inFlight []sentFrame
	unacked  int // the total size of inFlight

	snapshots snapshotQueue
}

// heard reports whether this host hears the peer, which need not hear this host.
func (p *peer) heard() bool {
	return p.monitor.Heard && !p.monitor.Silent && !p.monitor.Down
}

func (c *Core) findPeer(id fabric.MemberID) (int, bool) {
	return slices.BinarySearchFunc(c.peers, id, func(p *peer, id fabric.MemberID) int {
		return cmp.Compare(p.id, id)
	})
}

func (c *Core) peer(id fabric.MemberID) *peer {
	if i, ok := c.findPeer(id); ok {
		return c.peers[i]
	}
	return nil
}

// reachable reports whether id is this host or a reachable peer.
func (c *Core) reachable(id fabric.MemberID) bool {
	if id == c.cfg.Self {
		return true
	}
	p := c.peer(id)
	return p != nil && p.reachable
}

// AddPeer adds another host, unless it is known.
func (c *Core) AddPeer(now time.Duration, id fabric.MemberID) {
	c.now = now
	if i, ok := c.findPeer(id); !ok && id != c.cfg.Self {
		c.peers = slices.Insert(c.peers, i, &peer{
			id:           id,
			beatDue:      true,
			awaitedUntil: now + startTicks*c.cfg.TickInterval,
			backlogs:     map[*group]*backlog{},
		})
	}
}

// RemovePeer forgets a host. Groups with a replica on it treat that replica as failed.
func (c *Core) RemovePeer(now time.Duration, id fabric.MemberID) {
	c.PeerExited(now, id)
	if p := c.peer(id); p != nil {
		p.abandonSnapshots()
	}
	c.peers = slices.DeleteFunc(c.peers, func(p *peer) bool { return p.id == id })
}

// PeerExited reports that a peer's process has exited, which is faster than waiting for its
// silence. A wrong report costs elections, and is corrected by the peer's next frame.
func (c *Core) PeerExited(now time.Duration, id fabric.MemberID) {
	c.now = now
	if p := c.peer(id); p != nil && p.heard() {
		p.monitor.Down = true
		p.beatDue = true
		c.updatePeer(p)
	}
}

func (c *Core) limits() suspect.Limits {
	return suspect.Limits{After: suspect.MissedBeats * c.cfg.Heartbeat, Max: maxSuspectBeats * c.cfg.Heartbeat}
}

func (c *Core) suspectAt(p *peer) time.Duration {
	return max(p.monitor.Last+p.monitor.SuspectAfter, c.graceUntil)
}

// heardFrom records the arrival of a frame. Only control frames, which are sent at least once per
// heartbeat and arrive in order, show that the peer is alive and whether it hears this host.
func (c *Core) heardFrom(p *peer, h header) {
	if h.incarnation > p.incarnation {
		// The old incarnation has exited, so the groups that it led need new leaders.
		p.monitor.Down = p.monitor.Heard
		c.updatePeer(p)
		p.incarnation = h.incarnation
	}
	if h.lane != fabric.LaneControl {
		return
	}

	// The peer cannot use the link until it knows that it is heard, so tell it at once.
	if !p.heard() {
		p.beatDue = true
	}

	c.detectPause()
	if c.now < c.graceUntil {
		// The delay says nothing about the peer.
		p.monitor.Last = c.now
	}
	p.monitor.Alive(c.now, c.cfg.Heartbeat, c.limits())

	p.hearsUs = h.hears == c.cfg.Incarnation
	p.lag = h.lag
	c.updatePeer(p)
}

// detectPause begins a period of grace if this host has missed a heartbeat of its own. The frames
// that arrived in the meantime may not have been read yet.
func (c *Core) detectPause() {
	if c.now > c.nextBeat+c.cfg.Heartbeat {
		c.graceUntil = c.now + c.cfg.Heartbeat
	}
}

// checkPeers suspects silent peers and schedules heartbeats.
func (c *Core) checkPeers() {
	c.detectPause()
	c.setStalled(len(c.batch) > 0 && c.now-c.batchSince >= c.cfg.StallAfter)

	beat := c.now >= c.nextBeat
	if beat {
		// Heartbeats fall on multiples of the interval. Hosts whose clocks agree then send and receive
		// them together, and wake up less often.
		c.nextBeat = c.now.Truncate(c.cfg.Heartbeat) + c.cfg.Heartbeat
		c.repeatResignations()
		c.repeatExclusions()
	}

	for _, p := range c.peers {
		if beat {
			p.beatDue = true
		}
		if p.heard() && c.now >= c.suspectAt(p) {
			p.monitor.Silent = true
			p.beatDue = true
			c.updatePeer(p)
		}
	}

	if beat && c.cfg.BalanceLeaders {
		c.balance()
	}
}

func (c *Core) setStalled(stalled bool) {
	if c.stalled == stalled {
		return
	}
	c.stalled = stalled

	// The peers learn of the change from the header of the next control frame.
	for _, p := range c.peers {
		p.beatDue = true
	}
}

// updatePeer wakes the groups that involve a peer if it has become reachable or unreachable.
func (c *Core) updatePeer(p *peer) {
	reachable := p.heard() && p.hearsUs
	if reachable == p.reachable {
		return
	}

	p.reachable = reachable
	if !reachable {
		// Raft and the proposers repeat whatever is still needed when the peer returns.
		clear(p.backlogs)
		p.turns = nil
		p.fitness.set(c.now, false)
	}

	for _, g := range c.groups {
		if g.follows == p.id {
			// The doubt outlasts the peer's return. Only a message from a leader ends it.
			if !reachable {
				g.doubt = true
			}
			c.touch(g)
		}

		if g.election != nil {
			g.election.peerChanged(p.id)
			c.touch(g)
		}

		// In either case, messages to the follower may have been dropped.
		if g.state == raft.StateLeader && g.hasMember(p.id) {
			g.node.ReportUnreachable(uint64(p.id))
			g.unconfirm(p.id)
			c.touch(g)
		}
	}
}
