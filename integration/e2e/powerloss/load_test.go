//go:build long

package powerloss

import (
	"context"
	crand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	writersPerMember = 4
	// Each writer owns this many keys without a lease, and this many leases with one key each.
	keysPerWriter, leasesPerWriter = 12, 3
	// leaseSeconds is long enough that no lease expires during a test.
	leaseSeconds = 24 * 60 * 60
	// requestTimeout bounds a request, which gets no response if the leader changes.
	requestTimeout = 3 * time.Second
	// retryEvery is the pause after a failed request, and the interval at which the tests check a condition.
	retryEvery = 2 * time.Millisecond
	// paddingBytes is the size of the requests that fill the WAL.
	paddingBytes = 512 << 10
)

// valueBytes lists the upper bounds from which the size of a value is drawn. Some values span several disk blocks.
var valueBytes = []int{16, 256, 256, 256, 2 << 10, 2 << 10, 8 << 10, 64 << 10}

// A writer sends one request at a time to one member. It uses the gRPC clients, because clientv3 would repeat a request
// for a lease after an unknown outcome.
type writer struct {
	id     int
	model  *model
	kv     pb.KVClient
	leases pb.LeaseClient
}

func newWriter(id int, m *model, cli *clientv3.Client) *writer {
	return &writer{id, m, pb.NewKVClient(cli.ActiveConnection()), pb.NewLeaseClient(cli.ActiveConnection())}
}

// repeat calls request until ctx is done. The function reports whether it had a request acknowledged.
func repeat(ctx context.Context, request func(context.Context) bool) {
	for ctx.Err() == nil {
		limited, cancel := context.WithTimeout(ctx, requestTimeout)
		if !request(limited) {
			pause(ctx, retryEvery)
		}
		cancel()
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// change puts or deletes a random key, or advances a random lease through its grant, a put and its revocation.
func (w *writer) change(ctx context.Context) bool {
	slot := rand.N(keysPerWriter + leasesPerWriter)
	key := fmt.Sprintf("%d/%d", w.id, slot)
	exists, certain := w.model.lookup(key)
	lease := int64(w.id*leasesPerWriter + slot + 1)
	granted, leaseCertain := w.model.lookup(leaseName(lease))
	switch leased := slot < leasesPerWriter; {
	case !certain || leased && !leaseCertain:
		return false
	case !leased && exists && rand.N(8) == 0:
		resp, err := w.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: []byte(key)})
		w.model.record("deletions", objects{key: {}}, resp.GetHeader().GetRevision(), err)
		return err == nil
	case !leased:
		return w.put(ctx, key, 0)
	case !granted:
		_, err := w.leases.LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: lease, TTL: leaseSeconds})
		w.model.record("grants", objects{leaseName(lease): {exists: true}}, 0, err)
		return err == nil
	case !exists && rand.N(4) > 0:
		return w.put(ctx, key, lease)
	default:
		resp, err := w.leases.LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: lease})
		w.model.record("revocations", objects{leaseName(lease): {}, key: {}}, resp.GetHeader().GetRevision(), err)
		return err == nil
	}
}

func (w *writer) put(ctx context.Context, key string, lease int64) bool {
	value := randomBytes(1 + rand.N(valueBytes[rand.N(len(valueBytes))]))
	resp, err := w.kv.Put(ctx, &pb.PutRequest{Key: []byte(key), Value: value, Lease: lease})
	revision := resp.GetHeader().GetRevision()
	w.model.record("puts", objects{key: keyObject(value, lease, revision)}, revision, err)
	return err == nil
}

// pad sends a large transaction that changes nothing. It fills the WAL but not the database, which every check reads.
func pad(ctx context.Context, cli *clientv3.Client) bool {
	_, err := cli.Txn(ctx).Else(clientv3.OpPut("padding", string(randomBytes(paddingBytes)))).Commit()
	return err == nil
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = crand.Read(b) // Read never fails.
	return b
}
