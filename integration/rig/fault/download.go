package fault

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/integration/rig/cluster"
)

const (
	// stallValues values of stallValueBytes exceed the largest window of gRPC, which is 16 MiB.
	stallValues     = 20
	stallValueBytes = 1 << 20
)

// StallDownload makes the database larger than a connection's buffers, asks m for a snapshot, and stops reading it.
// The download ends when the caller calls end.
func StallDownload(ctx context.Context, m *cluster.Member) (end func(), err error) {
	c, err := m.Client()
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()

	value := string(make([]byte, stallValueBytes))
	for i := range stallValues {
		if _, err := c.Put(ctx, fmt.Sprint("stall/", i), value); err != nil {
			return nil, fmt.Errorf("enlarge the database: %w", err)
		}
	}

	stream, err := pb.NewMaintenanceClient(c.ActiveConnection()).Snapshot(ctx, &pb.SnapshotRequest{})
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		return nil, fmt.Errorf("begin a download from %s: %w", m.Name, err)
	}
	return func() { c.Close() }, nil
}
