package demo

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/raftdv/status"
)

// showRoutes prints the fabric over which each member says that it reaches each peer. It returns the states
// that the members have reported.
func (r *run) showRoutes(ctx context.Context, s *system) ([]status.Member, error) {
	states, err := s.states(ctx)
	if err != nil {
		return nil, err
	}

	names := s.names(states)
	for _, state := range states {
		var routes []string
		for _, peer := range state.Peers {
			routes = append(routes, fmt.Sprintf("%s over %s", names[peer.Member], peer.Route))
		}
		slices.Sort(routes)
		r.detail("%s reaches %s", names[state.Member], strings.Join(routes, ", "))
	}
	return states, nil
}

// bytesSent returns how many bytes a member has sent to all peers over the named fabric.
func bytesSent(state *status.Member, fabricName string) (bytes uint64) {
	for _, peer := range state.Peers {
		for _, link := range peer.Links {
			if link.Fabric == fabricName {
				bytes += link.BytesSent
			}
		}
	}
	return bytes
}

// appendsByFabric counts the frames that the members have sent in the append lane, by the name of the fabric.
// That lane carries the ordered frames with raft's messages.
func appendsByFabric(states []status.Member) map[string]uint64 {
	frames := map[string]uint64{}
	for _, state := range states {
		for _, peer := range state.Peers {
			for _, link := range peer.Links {
				frames[link.Fabric] += link.Lanes[fabric.LaneAppend].Sent
			}
		}
	}
	return frames
}

// checkAppends returns the number of frames with raft's messages that were sent between two readings of the
// members' states. It fails unless there were some, and the named fabric carried all of them.
func checkAppends(before, after []status.Member, want string) (uint64, error) {
	frames := appendsByFabric(after)
	for name, n := range appendsByFabric(before) {
		frames[name] -= n
	}

	for _, name := range slices.Sorted(maps.Keys(frames)) {
		if name != want && frames[name] > 0 {
			return 0, fmt.Errorf("%w: %d frames with raft's messages went over %s instead of %s",
				cluster.ErrFabricUnused, frames[name], name, want)
		}
	}
	if frames[want] == 0 {
		return 0, fmt.Errorf("%w: no frame with raft's messages went over %s", cluster.ErrFabricUnused, want)
	}
	return frames[want], nil
}
