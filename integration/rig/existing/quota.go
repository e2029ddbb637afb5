package existing

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// quotaPercent is the share of its quota that a member's database may reach. A member that exceeds
	// the quota makes the whole cluster refuse writes, and deleting keys frees nothing before a compaction.
	quotaPercent = 50
	// defaultQuota is etcd's default in bytes, which some versions report as 0.
	defaultQuota = 2 << 30
	// sizeInterval is the time between two measurements of a database.
	sizeInterval = 250 * time.Millisecond
)

// checkRoom returns an error if a member's database reaches quotaPercent after growing by some bytes.
func checkRoom(st *etcdserverpb.StatusResponse, growth int64) error {
	quota := cmp.Or(max(st.DbSizeQuota, 0), defaultQuota)
	if 100*(st.DbSize+growth) < quotaPercent*quota {
		return nil
	}

	size := humanize.IBytes(uint64(st.DbSize))
	if growth > 0 {
		size += " and could grow to " + humanize.IBytes(uint64(st.DbSize+growth))
	}
	return fmt.Errorf("the database has %s, which is at least %d %% of its quota of %s: compact and defragment it",
		size, quotaPercent, humanize.IBytes(uint64(quota)))
}

// CheckRoom returns an error unless every member's database can grow by the given number of bytes, and stay
// below half of its quota.
func (c *Cluster) CheckRoom(ctx context.Context, growth int64) error {
	for _, m := range c.Members {
		st, err := m.status(ctx)
		if err == nil {
			err = checkRoom(st, growth)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", m.Name, err)
		}
	}
	return nil
}

// AwaitFull waits until the database of some member has reached half of its quota, and returns an error that
// says so. It returns nil when ctx is done.
func (c *Cluster) AwaitFull(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Each member has a goroutine, so that one that does not respond delays no other.
	return task.Each(c.Members, func(m *Member) error {
		for task.Sleep(ctx, sizeInterval) {
			st, err := m.status(ctx)
			if err != nil {
				continue
			}
			if err := checkRoom(st, 0); err != nil {
				cancel()
				return fmt.Errorf("%s: %w", m.Name, err)
			}
		}
		return nil
	})
}
