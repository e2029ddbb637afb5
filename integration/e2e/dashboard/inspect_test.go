//go:build e2e

package dashboard

import (
	"errors"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/survey"
)

// Nobody writes, so the member itself does not know that its disk hangs.
func TestInspectionFindsHungDiskOfIdleStockMember(t *testing.T) {
	t.Parallel()
	c, disks := newClusterWithGates(t)
	other := c.Members()[1]
	stock := c.Members()[2]
	stock.Stop()
	stock.SetBinary(must(cluster.Build(t.Context(), cluster.Etcd))(t))
	check(t, stock.Restart(t.Context()))

	client := must(adminclient.New(firstEndpoint(c)))(t)
	defer client.Close()
	collector := survey.NewCollector(client)
	defer collector.Close()

	poll.NoError(t, "either member may be stopped", func() error {
		a := collector.Inspect(t.Context())
		return errors.Join(a.CheckStop(other.Name), a.CheckStop(stock.Name))
	})

	disks[2].Stall()
	poll.NoError(t, "the member with the hung disk may be stopped", func() error {
		a := collector.Inspect(t.Context())
		if a.Tolerates > 0 || a.CheckStop(other.Name) == nil {
			t.Fatalf("a further member may fail although a disk hangs: %+v", a.Problems)
		}
		return a.CheckStop(stock.Name)
	})
}
