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
	// cleanupTimeout is how long Close keeps trying while no member serves it.
	cleanupTimeout = 30 * time.Second
	// cleanupPause is the time between two rounds of attempts.
	cleanupPause = 500 * time.Millisecond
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

// Close removes the keys and leases of the members' clients, and closes these. No request may be started
// afterwards. If no member serves Close for 30 s, it returns an error that says how to remove the keys.
func (c *Cluster) Close() error {
	defer c.disconnect()

	deadline := time.Now().Add(cleanupTimeout)
	for {
		err := c.cleanThroughAll()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("remove the test's keys: %w\nOnce the cluster works, run: etcdctl del --prefix %s",
				err, c.Prefix)
		}
		time.Sleep(cleanupPause)
	}
}

// cleanThroughAll cleans up through every member, and fails only if none succeeds. One would suffice, but a
// write that its client has given up may still be queued at another.
func (c *Cluster) cleanThroughAll() error {
	var errs []error
	for _, m := range c.Members {
		if err := c.cleanThrough(m); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", m.Name, err))
		}
	}

	if len(errs) < len(c.Members) {
		return nil
	}
	return errors.Join(errs...)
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
