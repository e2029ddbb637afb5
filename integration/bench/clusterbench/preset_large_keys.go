package clusterbench

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/task"
)

const (
	// storePrefix is the prefix of the keys that LargeConfig.Keys counts. They are divided evenly among
	// kinds, as in Kubernetes, and never change. Operations that write use scratchPrefix.
	storePrefix   = "/registry/"
	kinds         = 10
	scratchPrefix = "/scratch/"

	// txnOps is the most operations that etcd allows in a transaction by default.
	txnOps     = 128
	txnClients = 8
)

func storedKind(kind int) string { return fmt.Sprintf("%skind%d/", storePrefix, kind) }

// objectKeys returns n different keys with a prefix. Neighbors in the result are far apart in the order of
// keys, so that a range reads from all over the database.
func objectKeys(prefix string, n int) []string {
	const (
		namespaces = 199
		scatter    = 2654435761 // odd, so that the products differ
	)
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("%snamespace-%03d/object-%08x", prefix, i%namespaces, uint32(i)*scatter)
	}
	return keys
}

// objectValue returns the value of a key. It includes the key, so that a value under the wrong key is detected.
func objectValue(key string) string { return key + strings.Repeat(".", putBytes-len(key)) }

// checkObjects checks that got holds exactly the given keys, in order, and their values unless keysOnly is set.
func checkObjects(got []*mvccpb.KeyValue, keys []string, keysOnly bool) error {
	if err := wantCount("keys", len(got), len(keys)); err != nil {
		return err
	}
	for i, key := range keys {
		rightValue := keysOnly || string(got[i].Value) == objectValue(key)
		if string(got[i].Key) != key || !rightValue {
			return fmt.Errorf("%w: got %s=%q, want %s and its value", errWrongWork, got[i].Key, got[i].Value, key)
		}
	}
	return nil
}

func (t *largeTurn) fillStore(ctx context.Context) error {
	for kind := range kinds {
		if err := t.putObjects(ctx, objectKeys(storedKind(kind), t.size.keysOfKind())); err != nil {
			return fmt.Errorf("fill the %s cluster: %w", t.name, err)
		}
	}
	return nil
}

// putObjects writes keys in transactions, through all members.
func (s *system) putObjects(ctx context.Context, keys []string) error {
	txns := slices.Collect(slices.Chunk(keys, txnOps))
	return shareWork(txnClients, len(txns), func(i, _ int) error {
		var puts []clientv3.Op
		for _, key := range txns[i] {
			puts = append(puts, clientv3.OpPut(key, objectValue(key)))
		}
		return task.Retry(ctx, retryPause, func() error {
			_, err := s.atAny(i).Txn(ctx).Then(puts...).Commit()
			return err
		})
	})
}

// checkCount checks the number of keys with a prefix at a member.
func checkCount(ctx context.Context, kv clientv3.KV, prefix string, want int) error {
	resp, err := kv.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return err
	}
	return wantCount("keys in "+prefix, int(resp.Count), want)
}

// A listing reads the keys of one kind at a follower. As in Kubernetes, all pages have the revision of the first.
type listing struct {
	limit    int // keys per page, or 0 for a single page
	pages    int // the most pages, or 0 for all
	keysOnly bool
}

func (l listing) run(t *largeTurn, ctx context.Context) error {
	prefix := storedKind(0)
	var got []*mvccpb.KeyValue
	err := t.timed(func() (err error) {
		got, err = l.read(ctx, t.atFollower(), prefix)
		return err
	})
	if err != nil {
		return err
	}

	want := objectKeys(prefix, t.size.keysOfKind())
	slices.Sort(want)
	if l.pages > 0 {
		want = want[:min(len(want), l.pages*l.limit)]
	}
	return checkObjects(got, want, l.keysOnly)
}

func (l listing) read(ctx context.Context, kv clientv3.KV, prefix string) (all []*mvccpb.KeyValue, err error) {
	options := []clientv3.OpOption{clientv3.WithRange(clientv3.GetPrefixRangeEnd(prefix)), clientv3.WithLimit(int64(l.limit))}
	if l.keysOnly {
		options = append(options, clientv3.WithKeysOnly())
	}

	from := prefix
	for page := 1; ; page++ {
		resp, err := kv.Get(ctx, from, options...)
		if err != nil {
			return nil, err
		}
		all = append(all, resp.Kvs...)
		if !resp.More || len(resp.Kvs) == 0 || page == l.pages {
			return all, nil
		}

		from = string(all[len(all)-1].Key) + "\x00"
		if page == 1 {
			options = append(options, clientv3.WithRev(resp.Header.Revision))
		}
	}
}

func (t *largeTurn) count(ctx context.Context) error {
	return t.timed(func() error { return checkCount(ctx, t.atFollower(), storePrefix, t.size.Keys) })
}

func (t *largeTurn) txnGets(ctx context.Context) error {
	keys := objectKeys(storedKind(1), t.size.batch())
	txns := slices.Collect(slices.Chunk(keys, txnOps))
	got := make([][]*mvccpb.KeyValue, len(txns))

	get := func(i, _ int) error {
		var gets []clientv3.Op
		for _, key := range txns[i] {
			gets = append(gets, clientv3.OpGet(key))
		}
		resp, err := t.atFollower().Txn(ctx).Then(gets...).Commit()
		if err != nil {
			return err
		}
		for _, r := range resp.Responses {
			got[i] = append(got[i], r.GetResponseRange().GetKvs()...)
		}
		return nil
	}
	if err := t.timed(func() error { return shareWork(txnClients, len(txns), get) }); err != nil {
		return err
	}
	return checkObjects(slices.Concat(got...), keys, false)
}

func (t *largeTurn) txnPuts(ctx context.Context) error {
	keys := objectKeys(scratchPrefix, t.size.batch())
	if err := t.timed(func() error { return t.putObjects(ctx, keys) }); err != nil {
		return err
	}
	return t.deleteScratch(ctx)
}

func (t *largeTurn) deleteRange(ctx context.Context) error {
	if err := t.putObjects(ctx, objectKeys(scratchPrefix, t.size.batch())); err != nil {
		return err
	}
	if err := t.awaitRest(); err != nil {
		return err
	}

	if err := t.timed(func() error { return t.deleteScratch(ctx) }); err != nil {
		return err
	}
	return checkCount(ctx, t.atFollower(), scratchPrefix, 0)
}

// deleteScratch deletes the keys with scratchPrefix, and checks that there was a whole batch of them.
func (t *largeTurn) deleteScratch(ctx context.Context) error {
	resp, err := t.atLeader().Delete(ctx, scratchPrefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	return wantCount("deleted keys", int(resp.Deleted), t.size.batch())
}
