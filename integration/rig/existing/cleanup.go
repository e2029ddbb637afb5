package existing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// cleanupTime is how long Close keeps trying. That suffices for a restart, an election and a new login.
	cleanupTime = 30 * time.Second
	// deleteBatch bounds the keys of one deletion, which delays all other writes.
	deleteBatch = 1000
	// maxLeases is the number of recent leases that Close revokes. Older ones expire by themselves.
	maxLeases = 256
)

// A leaseLog holds the IDs of the most recent leases. It is safe for concurrent use.
type leaseLog struct {
	mu  sync.Mutex
	ids []clientv3.LeaseID // oldest first
}

func (l *leaseLog) add(id clientv3.LeaseID) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if len(l.ids) == maxLeases {
		l.ids = l.ids[1:]
	}
	l.ids = append(l.ids, id)
}

func (l *leaseLog) remove(id clientv3.LeaseID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ids = slices.DeleteFunc(l.ids, func(other clientv3.LeaseID) bool { return other == id })
}

func (l *leaseLog) all() []clientv3.LeaseID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.ids)
}

// A loggedLease adds the leases that it grants to a log. A lease whose grant got no response is not logged, and
// expires by itself.
type loggedLease struct {
	clientv3.Lease
	log *leaseLog
}

func (l loggedLease) Grant(ctx context.Context, ttl int64) (*clientv3.LeaseGrantResponse, error) {
	resp, err := l.Lease.Grant(ctx, ttl)
	if err == nil {
		l.log.add(resp.ID)
	}
	return resp, err
}

// Close repairs all faults, removes the keys and leases of the members' clients, and closes these. No request
// may be started afterwards. If faults or keys may remain, Close returns an error that says how to remove them.
func (c *Cluster) Close() error {
	defer c.disconnect()

	var repairErr error
	if c.control != nil {
		repairErr = c.control.close()
	}
	return errors.Join(repairErr, c.clean())
}

func (c *Cluster) clean() error {
	// One member would suffice, but a write that its client has given up may still be queued at another.
	pending := c.Members
	deadline := time.Now().Add(cleanupTime)
	for {
		var failed []*Member
		var errs []error
		for _, m := range pending {
			if err := c.cleanThrough(m); err != nil {
				failed = append(failed, m)
				errs = append(errs, fmt.Errorf("remove the test's keys through %s: %w", m.Name, err))
			}
		}

		if len(failed) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%w\nSome keys may remain. Once all members work, run: etcdctl del --prefix %s",
				errors.Join(errs...), c.Prefix)
		}
		pending = failed
		time.Sleep(minLoginInterval)
	}
}

func (c *Cluster) cleanThrough(m *Member) error {
	for more := true; more; {
		var err error
		more, err = m.deleteSome(c.Prefix)
		if err != nil {
			return err
		}
	}

	for _, id := range c.leases.all() {
		if err := m.revoke(id); err != nil {
			return err
		}
		c.leases.remove(id)
	}
	return nil
}

// deleteSome deletes the first keys with the given prefix, and reports whether there are more.
func (m *Member) deleteSome(prefix string) (more bool, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()

	first, err := m.allKeys.Get(ctx, prefix,
		clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(deleteBatch))
	if err != nil {
		return false, err
	}

	end := clientv3.GetPrefixRangeEnd(prefix)
	if first.More {
		last := first.Kvs[len(first.Kvs)-1]
		end = string(last.Key) + "\x00"
	}
	_, err = m.allKeys.Delete(ctx, prefix, clientv3.WithRange(end))
	return first.More, err
}

func (m *Member) revoke(id clientv3.LeaseID) error {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()

	_, err := m.Client.Revoke(ctx, id)
	if errors.Is(err, rpctypes.ErrLeaseNotFound) {
		return nil
	}
	return err
}
