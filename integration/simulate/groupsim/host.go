package groupsim

import (
	"errors"
	"hash/crc32"
	"math"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/multiraft"
)

const (
	// maxTurnDelay bounds the time between an input and the turn that handles its results.
	maxTurnDelay = 100 * time.Microsecond
	// maxEvents ends a run that makes no progress. It is far above what a correct run needs.
	maxEvents = 5_000_000
	// maxRestartDelay bounds the downtime after a crash during a write.
	maxRestartDelay = 5 * time.Millisecond
	// maxOverloadedBatch bounds the duration of a batch on an overloaded disk. It is below the time
	// after which a host counts as stalled.
	maxOverloadedBatch = 1800 * time.Millisecond
	// maxOpenSnapshot bounds the time that the program takes to open a snapshot.
	maxOpenSnapshot = 40 * time.Millisecond
	// snapshotTicket marks the tickets of snapshots. The other bits are the index in process.transfers.
	snapshotTicket = 1 << 63

	never = time.Duration(math.MaxInt64)
)

// A host is one machine. Its replicas' disks survive a crash, and its process does not.
type host struct {
	c           *cluster
	id          fabric.MemberID
	incarnation uint64
	syncTime    time.Duration // the mean duration of a sync

	// These fields count the active faults.
	kills, pauses, slowDisks, overloadedDisks, stalledDisks, frameLosses, writeCrashes int

	process
}

// A process is the state of one incarnation of a host. It is zero while the host is down.
type process struct {
	core  *multiraft.Core
	port  *sim.Port
	epoch time.Duration // the virtual time at which the process's clock reads zero

	batch    []multiraft.Ready // the batch that is being stored
	turnDue  bool
	timerDue time.Duration // the earliest pending call of Tick, on the process's clock
	frames   int           // the number of frames sent

	transfers []*multiraft.Transfer // every snapshot that has been sent
}

func (h *host) now() time.Duration { return h.c.net.Now() - h.epoch }

// responsive reports whether the host is neither down nor paused.
func (h *host) responsive() bool { return h.core != nil && h.pauses == 0 }

// must fails the run if the core returned an error.
func (h *host) must(err error) {
	if err != nil {
		h.c.fail(checkCore, nil, "host %v: %v", h.id, err)
	}
}

// start starts a process, which recovers its replicas from disk.
func (h *host) start() {
	c := h.c
	h.incarnation++
	h.process = process{epoch: c.net.Now() - c.between(0, time.Hour), timerDue: never}

	var err error
	h.port, err = c.net.Join(h.id, h)
	h.must(err)
	h.core, err = multiraft.New(multiraft.Config{
		Self:                h.id,
		Incarnation:         h.incarnation,
		Heartbeat:           heartbeat,
		MaxFrame:            maxFrame,
		ReportUnknownGroups: true,
		BalanceLeaders:      c.balance,
	}, h.now())
	h.must(err)

	for _, peer := range c.hosts {
		if peer != h {
			h.core.AddPeer(h.now(), peer.id)
		}
	}
	for _, g := range c.groups {
		if r := g.replicas[h.id]; r != nil {
			r.open()
		}
	}

	h.wake()
	if h.pauses > 0 {
		c.net.Pause(h.id)
	}
}

// crash kills the process. The disk keeps a prefix of the batch that was being stored. If noticed
// is true, the peers that the host can reach learn that it has exited.
func (h *host) crash(noticed bool) {
	c := h.c
	if len(h.batch) > 0 {
		c.count("crashes during a write")
		for _, rd := range h.batch[:c.rng.IntN(len(h.batch)+1)] {
			h.replica(rd.Group).store(&rd.Ready)
		}
	}

	loseCommit := c.chance(0.5)
	for _, g := range c.groups {
		if r := g.replicas[h.id]; r != nil {
			r.crash(loseCommit)
		}
	}

	c.net.Kill(h.id)
	h.process = process{}
	for _, peer := range c.hosts {
		if noticed && c.cuts[h.id][peer.id] == 0 {
			peer.after(c.between(0, 4*c.link.Delay), func() { peer.core.PeerExited(peer.now(), h.id) })
		}
	}
}

func (h *host) replica(id multiraft.ID) *replica { return h.c.groups[id-1].replicas[h.id] }

// after runs input in the host's process after d, or later if the host is paused. The input is
// dropped if the host is down or crashes first.
func (h *host) after(d time.Duration, input func()) {
	if h.core != nil {
		h.port.After(d, func() {
			input()
			h.wake()
		})
	}
}

// wake schedules a turn. Further inputs may arrive before it.
func (h *host) wake() {
	if !h.turnDue {
		h.turnDue = true
		h.port.After(h.c.between(0, maxTurnDelay), h.turn)
	}
}

// turn collects the core's outputs.
func (h *host) turn() {
	h.turnDue = false
	if h.c.net.Events() > maxEvents {
		h.c.fail(checkCore, nil, "the run has had more than %d events: hosts exchange messages without end", maxEvents)
	}

	if batch := h.core.Ready(h.now()); batch != nil {
		h.beginBatch(batch)
	}
	for _, f := range h.core.Frames(h.now()) {
		h.send(fabric.Outgoing{To: []fabric.MemberID{f.To}, Lane: f.Lane, Body: f.Body, Ticket: f.Ticket})
	}
	for _, t := range h.core.Snapshots() {
		h.after(h.c.between(0, h.c.openSnapshot), func() { h.sendSnapshot(t) })
	}

	if due := h.core.Deadline(); due < h.timerDue {
		h.timerDue = due
		h.port.After(max(0, due-h.now()), func() {
			if h.timerDue == due {
				h.timerDue = never
				h.core.Tick(h.now())
				h.wake()
			}
		})
	}
}

// sendSnapshot opens a snapshot and sends it in one frame. The replica may have changed since it asked.
func (h *host) sendSnapshot(t *multiraft.Transfer) {
	snap, err := t.Storage.Snapshot()
	m := h.core.SnapshotOpened(h.now(), t, snap.GetMetadata(), err)
	if m == nil {
		h.core.SnapshotSent(h.now(), t, 0, false)
		return
	}

	m.Snapshot.Data = snap.GetData()
	body, err := proto.Marshal(m)
	h.must(err)

	ticket := snapshotTicket | uint64(len(h.transfers))
	h.transfers = append(h.transfers, t)
	h.send(fabric.Outgoing{
		To:     []fabric.MemberID{t.To},
		Lane:   fabric.LaneBulk,
		Body:   body,
		Stream: uint64(t.Group),
		Ticket: ticket,
	})
}

// beginBatch starts to store a batch, which takes one sync if any of its groups needs one.
func (h *host) beginBatch(batch []multiraft.Ready) {
	c := h.c
	if h.batch != nil {
		c.fail(checkCore, nil, "host %v got a batch before it had advanced the previous one", h.id)
	}

	c.activity++
	batch = h.takeUnknownGroups(batch)
	h.batch = batch

	var d time.Duration
	for i := range batch {
		h.must(batch[i].Err)
		rd := &batch[i].Ready
		h.replica(batch[i].Group).observe(rd)
		if batch[i].Removed {
			c.checkRemoved(h.replica(batch[i].Group))
		}
		if d == 0 && (rd.MustSync || rd.Snapshot != nil) {
			d = c.between(h.syncTime/2, h.syncTime*3/2)
		}
	}

	if h.slowDisks > 0 {
		d *= 100
	}
	if h.overloadedDisks > 0 {
		d = c.between(maxOverloadedBatch/2, maxOverloadedBatch)
	}
	h.after(d, h.endBatch)

	crashes := d > 0 && h.writeCrashes > 0 && c.chance(0.3)
	if crashes {
		incarnation := h.incarnation
		c.net.After(c.between(0, d), func() {
			if h.incarnation == incarnation && h.writeCrashes > 0 {
				downtime := c.between(0, maxRestartDelay)
				restart := h.kill(c.chance(0.5))
				c.net.After(downtime, restart)
			}
		})
	}
}

// endBatch stores and applies the batch, unless the disk is stalled.
func (h *host) endBatch() {
	if h.stalledDisks > 0 {
		h.after(pollInterval, h.endBatch)
		return
	}

	stored := make([]*replica, len(h.batch))
	for i := range h.batch {
		r := h.replica(h.batch[i].Group)
		rd := &h.batch[i].Ready
		r.store(rd)
		r.apply(rd)
		if h.batch[i].SnapshotNeeded {
			r.takeRequestedSnapshot()
		}
		stored[i] = r
	}

	h.batch = nil
	h.core.Advance(h.now())
	for _, r := range stored {
		r.compact()
	}
}

// send passes a frame to the port, unless a fault loses the whole frame.
func (h *host) send(o fabric.Outgoing) {
	c := h.c
	to := o.To[0]
	ticket := o.Ticket

	c.hash(uint64(crc32.ChecksumIEEE(o.Body)))
	h.frames++
	if ticket != 0 {
		c.activity++
	}

	if h.frameLosses > 0 && c.chance(0.3) {
		c.count("frames dropped")
		h.after(c.between(0, ticketTimeout/4), func() { h.settle(to, ticket, false) })
		if c.chance(0.8) {
			return
		}
		o.Ticket = 0 // The frame arrives although it is reported as lost.
	}

	err := h.port.Send([]fabric.Outgoing{o})
	if errors.Is(err, fabric.ErrTooLarge) || errors.Is(err, fabric.ErrBadFrame) {
		h.must(err)
	}
	if err != nil && o.Ticket != 0 {
		c.count("frames refused")
		h.after(0, func() { h.settle(to, ticket, false) })
	}
}

// settle reports the outcome of a frame or a snapshot to the core.
func (h *host) settle(to fabric.MemberID, ticket uint64, acked bool) {
	switch {
	case ticket&snapshotTicket != 0:
		h.core.SnapshotSent(h.now(), h.transfers[ticket&^snapshotTicket], 0, acked)
	case ticket != 0:
		h.core.Settled(h.now(), to, ticket, acked)
	}
}

// Deliver implements [fabric.Handler].
func (h *host) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	for i := range frames {
		f := &frames[i]
		if f.Stream == 0 {
			h.must(h.core.Receive(h.now(), from, f.Body))
			continue
		}

		m := &raftpb.Message{}
		h.must(proto.Unmarshal(f.Body, m))
		if err := h.core.ReceiveSnapshot(h.now(), from, multiraft.ID(f.Stream), m); err != nil {
			h.c.count("snapshots refused")
		}
	}
	h.wake()
}

// Resolve implements [fabric.Handler].
func (h *host) Resolve(settled []fabric.Resolution) {
	for _, s := range settled {
		h.settle(s.To, s.Ticket, s.Err == nil)
	}
	h.wake()
}

// Gap implements [fabric.Handler]. The core learns of losses at the sender.
func (*host) Gap(fabric.MemberID, fabric.Gap) {}

// Row implements [fabric.Handler]. The core publishes no rows.
func (*host) Row(fabric.MemberID, fabric.Row) {}

// Link implements [fabric.Handler]. The core has its own failure detector.
func (*host) Link(fabric.MemberID, fabric.LinkState) {}
