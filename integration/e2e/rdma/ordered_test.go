//go:build verbs

package rdma

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/status"
)

func stateOf(t *testing.T, m *cluster.Member) status.Member {
	t.Helper()
	states, err := m.States(t.Context())
	if err != nil || len(states) == 0 {
		t.Fatalf("%s reports no state: %v", m.Name, err)
	}
	return states[0]
}

// awaitSameOrder waits until the members form a view of their own, and have the same digest in it.
func awaitSameOrder(t *testing.T, members []*cluster.Member) {
	t.Helper()
	poll.NoError(t, "the members have delivered the same frames", func() error {
		first := stateOf(t, members[0]).Order
		for _, m := range members {
			o := stateOf(t, m).Order
			settled := o.Member && !o.Changing && len(o.Members) == len(members)
			if !settled || o.View != first.View || o.Digest != first.Digest {
				return fmt.Errorf("%s has %+v, and %s has %+v", m.Name, o, members[0].Name, first)
			}
		}
		return nil
	})
}

// appendsSent returns the number of frames that a member has sent to its peers in the append lane of
// one fabric. Ordered frames with messages take that lane.
func appendsSent(s *status.Member, fabricName string) (n uint64) {
	for _, p := range s.Peers {
		for _, link := range p.Links {
			if link.Fabric == fabricName {
				n += link.Lanes[fabric.LaneAppend].Sent
			}
		}
	}
	return n
}

// writeInOrder makes writes through the leader, and checks from its counters that their appends were
// ordered, and that verbs carried them to all other members.
func writeInOrder(t *testing.T, c *cluster.Cluster, members []*cluster.Member, log *writeLog) *cluster.Member {
	t.Helper()
	const writes = 30

	awaitSameOrder(t, members)
	leader, err := c.Leader(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	log.cli.SetEndpoints(leader.ClientURL)

	before := stateOf(t, leader)
	log.write(writes)
	awaitSameOrder(t, members)
	after := stateOf(t, leader)

	want := uint64(writes * (len(members) - 1))
	ordered := after.Order.Sent - before.Order.Sent
	onVerbs := appendsSent(&after, mesh.FabricVerbs) - appendsSent(&before, mesh.FabricVerbs)
	onStream := appendsSent(&after, mesh.FabricStream) - appendsSent(&before, mesh.FabricStream)
	t.Logf("%s sent %d messages in order: %d frames on verbs and %d on the stream", leader.Name, ordered, onVerbs, onStream)

	if ordered < want || after.Order.BypassEpisodes != before.Order.BypassEpisodes {
		t.Errorf("want at least %d ordered messages and no bypassing; before: %+v; after: %+v", want, before.Order, after.Order)
	}
	if onVerbs < want || onStream > 0 {
		t.Errorf("want at least %d frames on verbs, and none on the stream", want)
	}
	return leader
}

func TestOrderedDeliveryRunsOnVerbsThroughLeaderKill(t *testing.T) {
	c, err := cluster.New(t.Context(), cluster.Config{
		Binary:       binary,
		Args:         slices.Concat(timers, []string{"--dv-fabrics=verbs,stream", "--dv-delivery=ordered"}),
		StartTimeout: 5 * time.Minute,
		Placement:    onOwnDevice,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	cli, err := c.Client()
	if err != nil {
		t.Fatal(err)
	}
	defer cli.Close()
	log := &writeLog{t: t, cli: cli}

	for _, m := range c.Members() {
		log.awaitFabric(m, mesh.FabricVerbs)
	}
	leader := writeInOrder(t, c, c.Members(), log)

	leader.Kill()
	survivors := slices.DeleteFunc(slices.Clone(c.Members()), func(m *cluster.Member) bool { return m == leader })
	cli.SetEndpoints(survivors[0].ClientURL)
	log.write(1)
	writeInOrder(t, c, survivors, log)

	for _, m := range survivors {
		log.verify(m)
		if o := stateOf(t, m).Order; o.Comparisons == 0 || len(o.Mismatches) > 0 {
			t.Errorf("%s: want comparisons of digests and no mismatch: %+v", m.Name, o)
		}
	}
}
