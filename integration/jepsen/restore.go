package jepsen

import (
	"context"
	"time"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/fault"
)

const (
	// backupAge is how long the cluster keeps writing between a backup and its restoration.
	backupAge = time.Second
	// refusalTimeout is how long a restored member may neither serve nor exit before it is replaced.
	refusalTimeout = 20 * time.Second
)

// A backupFunc takes a backup of a running member.
type backupFunc func(context.Context, *cluster.Cluster, *cluster.Member) (*fault.Backup, error)

func copyDataDir(ctx context.Context, _ *cluster.Cluster, m *cluster.Member) (*fault.Backup, error) {
	return fault.CopyDataDir(ctx, m)
}

// restore returns an injector that restarts a follower from a backup while the other members keep
// running. If the member refuses to serve, healing replaces it, as an operator would. If it serves,
// checkReplicas compares its data with that of the other members.
func restore(save backupFunc) injector {
	return func(ctx context.Context, l *lab, order []int) (string, healer, error) {
		i := follower(order)[0]
		m := l.hosts[i].member
		saving, cancel := context.WithTimeout(ctx, observeTimeout)
		defer cancel()
		backup, err := save(saving, l.cluster, m)
		if err != nil {
			return "", nil, err
		}
		defer func() { _ = backup.Remove() }()
		sleep(ctx.Done(), backupAge)
		l.expectedDown = []*cluster.Member{m}
		if err = backup.Restore(m); err == nil {
			err = m.Start()
		}
		return m.Name + " was started from a backup", func(ctx context.Context) (string, error) {
			ready, cancel := context.WithTimeout(ctx, refusalTimeout)
			defer cancel()
			if m.WaitReady(ready) == nil {
				return "the member serves clients", nil
			}
			observed := "the member did not serve clients"
			if m.Pid() == 0 {
				observed = "the member exited"
			}
			return observed + " and was replaced", l.replace(ctx, i)
		}, err
	}
}
