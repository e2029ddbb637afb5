package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/scheduled"
	"github.com/raftdv/dv/integration/rig/task"
)

// These are the parents of the queues below taprio, one for each traffic class of the schedule.
const (
	otherQueue = "100:1"
	raftQueue  = "100:2"
)

// gatedLinks is the network on which each member's host has the gates that raftdv schedule computes.
type gatedLinks struct{ *scheduled.Network }

func (g gatedLinks) String() string {
	s := g.Schedule
	return fmt.Sprintf("IEEE 802.1Qbv gates at %v, a slot of %v per member every %v", s.Rate, s.Slot, s.Cycle)
}

func (gatedLinks) fabric() string { return mesh.FabricUDP }

func (g gatedLinks) clusterConfig() cluster.Config {
	return cluster.Config{
		Args:      []string{"--dv-fabrics=udp,stream", fmt.Sprintf("--dv-priority=%d", g.Schedule.Priority)},
		Placement: g.Placement,
		Dial:      g.DialLocal,
	}
}

// observe floods the links during the writes, and compares what each member says that it has sent with
// what has passed through its slot.
func (g gatedLinks) observe(ctx context.Context, r *run, write func() ([]traffic, error)) (err error) {
	flood, err := g.StartFlood(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, flood.Stop()) }()
	r.detail("Other traffic floods every member's link during the next writes.")
	task.Sleep(ctx, scheduled.FillTime)

	before, err := g.sentBytes(ctx)
	if err != nil {
		return err
	}
	members, err := write()
	if err != nil {
		return err
	}
	after, err := g.sentBytes(ctx)
	if err != nil {
		return err
	}

	r.detail("The kernel counted what passed each gate, with headers and over a slightly longer time:")
	for i, m := range members {
		inSlot := after[i][raftQueue] - before[i][raftQueue]
		other := after[i][otherQueue] - before[i][otherQueue]
		r.detail("  %s sent %d kB of raft's traffic: %d kB passed in its slot, and %d kB of other traffic outside",
			m.member, m.bytes/1000, inSlot/1000, other/1000)

		if inSlot < m.bytes {
			return fmt.Errorf("%w: %s has sent %d bytes, but only %d passed in its slot of the schedule",
				cluster.ErrFabricUnused, m.member, m.bytes, inSlot)
		}
		if other < inSlot {
			return fmt.Errorf("the link of %s was not flooded: only %d bytes of other traffic passed", m.member, other)
		}
	}
	return nil
}

// sentBytes returns the kernel's counters of sent bytes for each member's host, by the parent of the queue.
func (g gatedLinks) sentBytes(ctx context.Context) ([]map[string]uint64, error) {
	var hosts []map[string]uint64
	for i := range g.Schedule.Members {
		out, err := g.Run(ctx, i, "exec tc -json -statistics qdisc show dev "+g.Schedule.Device)
		if err != nil {
			return nil, err
		}

		var queues []struct {
			Parent string `json:"parent"`
			Bytes  uint64 `json:"bytes"`
		}
		if err := json.Unmarshal([]byte(out), &queues); err != nil {
			return nil, fmt.Errorf("read the output of tc: %w: %s", err, out)
		}

		counters := map[string]uint64{}
		for _, q := range queues {
			counters[q.Parent] = q.Bytes
		}
		hosts = append(hosts, counters)
	}
	return hosts, nil
}
