package demo

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/integration/rig/cluster"
)

// rdmaCards is the network of the soft-RoCE devices that the virtual machine provides, one for each member.
type rdmaCards struct{ count int }

func (rdmaCards) String() string { return "a soft-RoCE card for each member" }

func (rdmaCards) fabric() string { return mesh.FabricVerbs }

// cardName returns the device of the member with the zero-based index i.
func cardName(i int) string { return fmt.Sprintf("rxe%d", i+1) }

func (rdmaCards) clusterConfig() cluster.Config {
	return cluster.Config{
		Args: []string{"--dv-fabrics=verbs,stream"},
		Placement: func(i int, _ string) (cluster.Placement, error) {
			return cluster.Placement{Args: []string{"--dv-rdma=device=" + cardName(i)}}, nil
		},
	}
}

func (c rdmaCards) observe(_ context.Context, r *run, write func() ([]traffic, error)) error {
	before, err := c.sentPackets()
	if err != nil {
		return err
	}
	if _, err := write(); err != nil {
		return err
	}
	after, err := c.sentPackets()
	if err != nil {
		return err
	}

	var counts []string
	for i := range c.count {
		sent := after[i] - before[i]
		if sent == 0 {
			return fmt.Errorf("%w: the card %s has sent nothing", cluster.ErrFabricUnused, cardName(i))
		}
		counts = append(counts, fmt.Sprintf("%d on %s", sent, cardName(i)))
	}
	r.detail("The kernel counted the RDMA packets that the cards sent: %s.", strings.Join(counts, ", "))
	return nil
}

// sentPackets returns the kernel's counter of sent packets for each card.
func (c rdmaCards) sentPackets() ([]uint64, error) {
	var counts []uint64
	for i := range c.count {
		text, err := os.ReadFile("/sys/class/infiniband/" + cardName(i) + "/ports/1/hw_counters/sent_pkts")
		if err != nil {
			return nil, err
		}
		n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("read the packet counter of %s: %w", cardName(i), err)
		}
		counts = append(counts, n)
	}
	return counts, nil
}
