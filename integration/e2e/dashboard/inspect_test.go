//go:build e2e

package dashboard

import (
	"errors"
	"syscall"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/survey"
)

func newCollector(t *testing.T, c *cluster.Cluster) *survey.Collector {
	client := must(adminclient.New(firstEndpoint(c)))(t)
	t.Cleanup(client.Close)

	collector := survey.NewCollector(client)
	t.Cleanup(collector.Close)
	return collector
}

func TestInspectionDoesNotRelyOnMemberThatShutsDown(t *testing.T) {
	t.Parallel()
	c := newCluster(t, cluster.Config{})
	other := c.Members()[1]
	stopping := c.Members()[2]
	collector := newCollector(t, c)

	// A call whose request never arrives keeps the member replicating for seconds after the signal.
	cli := must(c.Client(stopping))(t)
	defer cli.Close()
	must(cli.ActiveConnection().NewStream(t.Context(), new(grpc.StreamDesc), etcdserverpb.KV_Range_FullMethodName))(t)
	poll.NoError(t, "a member may be stopped", func() error { return collector.Inspect(t.Context()).CheckStop(other.Name) })

	check(t, syscall.Kill(stopping.Pid(), syscall.SIGTERM))
	poll.Until(t, "the client port is closed", func() bool { return collector.Observe(t.Context()).Members[2].Err != nil })
	if collector.Inspect(t.Context()).CheckStop(other.Name) == nil {
		t.Error("a second member may be stopped while one shuts down")
	}
}

// Nobody writes, so the member itself does not know that its disk hangs.
func TestInspectionFindsHungDiskOfIdleStockMember(t *testing.T) {
	t.Parallel()
	c, disks := newClusterWithGates(t)
	other := c.Members()[1]
	stock := c.Members()[2]
	stock.Stop()
	stock.SetBinary(must(cluster.Build(t.Context(), cluster.Etcd))(t))
	check(t, stock.Restart(t.Context()))

	collector := newCollector(t, c)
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
