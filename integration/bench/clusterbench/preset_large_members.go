package clusterbench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// snapshotIndex is a length of the log at which etcd has discarded its beginning, so that a new member
	// needs a snapshot. By default, etcd keeps 5,000 entries, and discards older ones after every 100.
	snapshotIndex = 5200
	// trickleEvery is the pause between the writes that a cluster gets while members start.
	trickleEvery = 100 * time.Millisecond
)

// restart times a follower from the signal that stops it until it serves again.
func (t *largeTurn) restart(ctx context.Context) error {
	m := t.followers()[0]
	err := t.timed(func() error {
		m.Stop()
		return t.startAndServe(ctx, m)
	})
	if err != nil {
		return err
	}
	return t.checkStore(ctx, m)
}

// replace gives a follower a new identity and no data, and times it from its start until it serves.
func (t *largeTurn) replace(ctx context.Context) error {
	m := t.followers()[0]
	old, err := m.Status(ctx)
	if err != nil {
		return err
	}
	if old.RaftIndex < snapshotIndex {
		if err := t.putAtLeader(ctx, snapshotIndex-int(old.RaftIndex)); err != nil {
			return err
		}
	}

	m.Kill()
	if err := errors.Join(m.Empty(), t.readmit(ctx, old.Header.MemberId, m.PeerURL)); err != nil {
		return fmt.Errorf("replace %s: %w", m.Name, err)
	}

	if err := t.timed(func() error { return t.startAndServe(ctx, m) }); err != nil {
		return err
	}
	return t.checkStore(ctx, m)
}

// readmit removes a member from the cluster's configuration, and adds a new one with the same address. The
// leader refuses both changes until its peers have been connected for some seconds.
func (t *largeTurn) readmit(ctx context.Context, id uint64, peerURL string) error {
	// An attempt that has failed may still have taken effect.
	err := task.Retry(ctx, retryPause, func() error {
		_, err := t.atLeader().MemberRemove(ctx, id)
		return unless(rpctypes.ErrMemberNotFound, err)
	})
	if err != nil {
		return err
	}
	err = task.Retry(ctx, retryPause, func() error {
		_, err := t.atLeader().MemberAdd(ctx, []string{peerURL})
		return unless(rpctypes.ErrPeerURLExist, err)
	})
	if err != nil {
		return err
	}

	// The new member exits if it asks a peer that has not applied the changes.
	for _, m := range t.cluster.Members() {
		if m.PeerURL != peerURL {
			err = errors.Join(err, readExisting(ctx, t.client(m)))
		}
	}
	return err
}

// unless returns err, or nil if that is the harmless error.
func unless(harmless, err error) error {
	if errors.Is(err, harmless) {
		return nil
	}
	return err
}

// recoverAll kills all members, and times them from their start until all serve.
func (t *largeTurn) recoverAll(ctx context.Context) error {
	members := t.cluster.Members()
	for _, m := range members {
		m.Kill()
	}

	if err := t.timed(func() error { return t.startAndServe(ctx, members...) }); err != nil {
		return err
	}
	return shareWork(len(members), len(members), func(i, _ int) error { return t.checkStore(ctx, members[i]) })
}

// catchUp times a follower that has missed a batch of puts, from its start until it serves.
func (t *largeTurn) catchUp(ctx context.Context) error {
	m := t.followers()[0]
	m.Stop()
	if err := t.putAtLeader(ctx, t.size.batch()); err != nil {
		return err
	}

	if err := t.timed(func() error { return t.startAndServe(ctx, m) }); err != nil {
		return err
	}
	return t.ledger.Verify(ctx, t.client(m))
}

// putAtLeader adds n entries to the log.
func (t *largeTurn) putAtLeader(ctx context.Context, n int) error {
	puts := costLoad{requests: n, clients: 4 * largeClients, valueSize: putBytes}
	_, err := puts.sendThrough(ctx, []*clientv3.Client{t.atLeader()}, t.ledger)
	return err
}

// startAndServe starts members, and waits until each answers a linearizable read. If another member is
// running, the answer must include the last write before the start.
func (t *largeTurn) startAndServe(ctx context.Context, members ...*cluster.Member) error {
	key := existingKey
	if t.leader.Pid() != 0 {
		key = load.NewKey()
		if _, err := t.ledger.Put(ctx, t.atLeader(), key, 1); err != nil {
			return err
		}
	}

	// After it has received a snapshot, stock etcd may not serve until it applies another entry.
	writes := load.Closed{
		Clients: []load.Op{load.Insert(t.atLeader(), t.ledger)},
		Timeout: requestTimeout,
		Think:   trickleEvery,
		Backoff: trickleEvery,
	}
	defer writes.Start(ctx, nil).Finish()

	return shareWork(len(members), len(members), func(i, _ int) error {
		m := members[i]
		if err := m.Start(); err != nil {
			return err
		}

		// Member.WaitReady probes too rarely for a measurement.
		var resp *clientv3.GetResponse
		err := task.Retry(ctx, retryPause, func() (err error) {
			resp, err = t.client(m).Get(ctx, key)
			return err
		})
		if err != nil {
			return fmt.Errorf("%s does not serve after its start: %w:\n%s", m.Name, err, m.LogTail())
		}
		return wantCount("values of "+key+" at "+m.Name, len(resp.Kvs), 1)
	})
}

// checkStore checks that a member has all keys of the store, and the value of the last one written.
func (t *largeTurn) checkStore(ctx context.Context, m *cluster.Member) error {
	keys := objectKeys(storedKind(kinds-1), t.size.keysOfKind())
	last := keys[len(keys)-1:]

	resp, err := t.client(m).Get(ctx, last[0])
	if err != nil {
		return err
	}
	return errors.Join(checkObjects(resp.Kvs, last, false), checkCount(ctx, t.client(m), storePrefix, t.size.Keys))
}
