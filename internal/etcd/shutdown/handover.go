package shutdown

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/fabric"
)

// handOverPoll is the interval at which a leader that shuts down checks on its successor.
const handOverPoll = 20 * time.Millisecond

// A PeerMonitor is the part of the transport that knows which peers could lead.
type PeerMonitor interface {
	RespondingSince(types.ID) time.Time
	ShutdownSuccessors([]fabric.MemberID, *raft.Status) []fabric.MemberID
}

// A HandOver transfers the leadership of a member that shuts down.
//
// etcd chooses one successor and waits for a whole request timeout until exactly that member leads. If
// several members are stopped together, the successor may exit or pass leadership on in the meantime.
type HandOver struct {
	Self      types.ID
	Voters    []types.ID
	Transport PeerMonitor
	// RaftStatus is the current status of the member's raft node.
	RaftStatus *raft.Status
	// Leader and MoveLeader are the server's methods of those names.
	Leader     func() types.ID
	MoveLeader func(ctx context.Context, from, to uint64) error
}

// Run returns nil as soon as another member leads. It tries each possible successor at most once, and returns an
// error if ctx is done or none of them can be elected.
func (h HandOver) Run(ctx context.Context) error {
	for _, id := range h.successors() {
		if successor := types.ID(id); h.canWin(successor) {
			if err := h.transfer(ctx, successor); err != nil {
				return err
			}
		}

		// Any other leader will do, including one that an earlier attempt has brought about.
		if h.replaced() {
			return nil
		}
	}
	return servererrors.ErrUnhealthy
}

// transfer asks raft to transfer leadership. It returns nil when another member leads or the
// successor can no longer win.
func (h HandOver) transfer(ctx context.Context, successor types.ID) error {
	attempt, abandon := context.WithCancel(ctx)
	defer abandon()

	// MoveLeader waits for this successor alone, so the other outcomes are polled beside it.
	moved := make(chan error, 1)
	go func() { moved <- h.MoveLeader(attempt, uint64(h.Self), uint64(successor)) }()

	for poll := time.Tick(handOverPoll); ; {
		select {
		case err := <-moved:
			if errors.Is(err, servererrors.ErrBadLeaderTransferee) {
				return nil // The successor has just been removed.
			}
			return err
		case <-poll:
		}

		// If the successor leads, MoveLeader is about to log that and return.
		if h.Leader() == successor {
			continue
		}
		if h.replaced() || !h.canWin(successor) {
			return nil
		}
	}
}

// successors returns the voters that may take over, the best first. As in etcd, the oldest connection breaks ties.
func (h HandOver) successors() []fabric.MemberID {
	// The times are read once, because they may change during the sort.
	var peers []fabric.MemberID
	since := make(map[fabric.MemberID]time.Time)
	for _, id := range h.Voters {
		if id != h.Self {
			peers = append(peers, fabric.MemberID(id))
			since[fabric.MemberID(id)] = h.Transport.RespondingSince(id)
		}
	}

	slices.SortStableFunc(peers, func(a, b fabric.MemberID) int { return since[a].Compare(since[b]) })
	return h.Transport.ShutdownSuccessors(peers, h.RaftStatus)
}

// canWin reports whether the successor and a majority of the voters are connected.
func (h HandOver) canWin(successor types.ID) bool {
	connected := 0
	for _, id := range h.Voters {
		if h.isConnected(id) {
			connected++
		}
	}
	return h.isConnected(successor) && connected > len(h.Voters)/2
}

func (h HandOver) isConnected(id types.ID) bool {
	return id == h.Self || !h.Transport.RespondingSince(id).IsZero()
}

func (h HandOver) replaced() bool {
	leader := h.Leader()
	return leader != h.Self && leader != types.ID(raft.None)
}
