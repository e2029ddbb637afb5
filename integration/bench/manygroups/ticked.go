package manygroups

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/netstatus"
	"github.com/raftdv/dv/raftdv/multiraft"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	tickInterval = 100 * time.Millisecond
	// frameTarget is the size at which the baseline closes a frame, as in multiraft.
	frameTarget = 48 << 10
	// maxInputs limits the inputs that wait for the baseline's loop.
	maxInputs = 4096
	// recordHeader is the size of the group ID and the length that precede each message in a frame.
	recordHeader = 8
)

// A tickedHost is the baseline. It runs until its process exits, and sends no snapshots. The
// goroutine run owns all fields except the channels.
type tickedHost struct {
	id     uint64
	port   *network.Port
	inputs chan func()
	readyC chan []multiraft.Ready

	nodes  []*raft.RawNode // indexed by group
	dirty  []multiraft.GroupID
	marks  []bool            // whether a group is in dirty
	batch  []multiraft.Ready // the outstanding batch
	merger wire.Merger
	// frames holds the frame that is being filled for each host.
	frames [hosts + 1][]byte
}

func startTicked(id fabric.MemberID, cfg mesh.Config) (*tickedHost, error) {
	h := &tickedHost{id: uint64(id), inputs: make(chan func(), maxInputs), readyC: make(chan []multiraft.Ready, 1)}

	// A host of the benchmark never restarts, so one incarnation is enough.
	port, err := network.Open(network.Identity{ID: id, Incarnation: 1, Protocol: "ticked"}, network.Config(cfg), h)
	if err != nil {
		return nil, err
	}

	h.port = port
	go h.run()
	return h, nil
}

func (h *tickedHost) run() {
	for tick := time.Tick(tickInterval); ; {
		select {
		case f := <-h.inputs:
			f()
		case <-tick:
			for g, n := range h.nodes {
				n.Tick()
				h.touch(multiraft.GroupID(g))
			}
		}
		for range len(h.inputs) {
			(<-h.inputs)()
		}
		if h.batch == nil {
			h.collect()
		}
		for to := range h.frames {
			h.flush(to)
		}
	}
}

func (h *tickedHost) touch(g multiraft.GroupID) {
	if !h.marks[g] {
		h.marks[g], h.dirty = true, append(h.dirty, g)
	}
}

// collect passes the Readys that need the program to it. As in etcd, a leader's messages do not wait
// for the sync.
func (h *tickedHost) collect() {
	for _, g := range h.dirty {
		n := h.nodes[g]
		if h.marks[g] = false; !n.HasReady() {
			continue
		}
		rd := n.Ready()
		onlyMessages := rd.SoftState == nil && raft.IsEmptyHardState(rd.HardState) && len(rd.Entries)+len(rd.CommittedEntries) == 0
		if onlyMessages || n.BasicStatus().RaftState == raft.StateLeader {
			h.send(g, rd.Messages)
			rd.Messages = nil
		}
		if onlyMessages {
			n.Advance(rd)
		} else {
			h.batch = append(h.batch, multiraft.Ready{Group: g, Ready: rd})
		}
	}
	h.dirty = h.dirty[:0]
	if h.batch != nil {
		h.readyC <- h.batch
	}
}

func (h *tickedHost) send(g multiraft.GroupID, msgs []*raftpb.Message) {
	defer h.merger.Release()
	for _, m := range h.merger.Merge(msgs) {
		to := int(m.GetTo())
		b := binary.LittleEndian.AppendUint64(h.frames[to], uint64(g))
		start := len(b)
		b, _ = proto.MarshalOptions{}.MarshalAppend(b, m) // Raft's messages are always valid.
		binary.LittleEndian.PutUint32(b[start-4:], uint32(len(b)-start))
		if h.frames[to] = b; len(b) >= frameTarget {
			h.flush(to)
		}
	}
}

// flush sends a host's frame. If it is lost, raft recovers through its heartbeats.
func (h *tickedHost) flush(to int) {
	if len(h.frames[to]) > 0 {
		frame := fabric.Outgoing{To: []fabric.MemberID{fabric.MemberID(to)}, Lane: fabric.LaneAppend, Body: h.frames[to]}
		_ = h.port.Send([]fabric.Outgoing{frame})
		h.frames[to] = h.frames[to][:0]
	}
}

// AddGroup adds the next group. One replica campaigns at once, which shortens the setup.
func (h *tickedHost) AddGroup(g multiraft.GroupID, cfg *raft.Config) error {
	n, err := raft.NewRawNode(cfg)
	if err != nil {
		return fmt.Errorf("group %d: %w", g, err)
	}
	h.inputs <- func() {
		h.nodes, h.marks = append(h.nodes, n), append(h.marks, false)
		if uint64(g)%hosts+1 == h.id {
			_ = n.Campaign() // If it fails, raft's timer starts another campaign.
		}
		h.touch(g)
	}
	return nil
}

func (h *tickedHost) Ready() <-chan []multiraft.Ready { return h.readyC }

func (h *tickedHost) Advance() {
	h.inputs <- func() {
		for _, rd := range h.batch {
			h.send(rd.Group, rd.Messages)
			h.nodes[rd.Group].Advance(rd.Ready)
			h.touch(rd.Group)
		}
		h.batch = nil
	}
}

// Propose proposes data once. Raft drops it if there is no leader.
func (h *tickedHost) Propose(_ context.Context, g multiraft.GroupID, data []byte) error {
	h.inputs <- func() {
		_ = h.nodes[g].Propose(data)
		h.touch(g)
	}
	return nil
}

// Deliver implements fabric.Handler.
func (h *tickedHost) Deliver(_ fabric.MemberID, frames []fabric.Frame) {
	for i := range frames {
		h.receive(slices.Clone(frames[i].Body))
	}
}

// receive passes the messages of a frame to their groups.
func (h *tickedHost) receive(b []byte) {
	h.inputs <- func() {
		for len(b) > 0 {
			g, end := binary.LittleEndian.Uint32(b), recordHeader+binary.LittleEndian.Uint32(b[4:])
			if m := new(raftpb.Message); int(g) < len(h.nodes) && proto.Unmarshal(b[recordHeader:end], m) == nil {
				_ = h.nodes[g].Step(m) // Only proposals are refused, and the program repeats them.
				h.touch(multiraft.GroupID(g))
			}
			b = b[end:]
		}
	}
}

// The baseline relies on raft's timers, and ignores the port's reports.

func (*tickedHost) Gap(fabric.MemberID, fabric.Gap)        {}
func (*tickedHost) Row(fabric.MemberID, fabric.Row)        {}
func (*tickedHost) Resolve([]fabric.Resolution)            {}
func (*tickedHost) Link(fabric.MemberID, fabric.LinkState) {}

// State returns a status that holds only the peers.
func (h *tickedHost) State() status.Member {
	var s status.Member
	for id, peer := range h.port.Peers() {
		s.Peers = append(s.Peers, netstatus.Peer(id, peer, h.port.Fabrics()))
	}
	return s
}
