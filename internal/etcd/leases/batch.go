package leases

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
)

const (
	// maxBatchLeases bounds the renewals in a batch, and those that a stream reads ahead. With TTLs of
	// up to two minutes, the response fits into the 4 KiB that peerhttp sends ahead of log entries.
	maxBatchLeases = 4000
	// maxBatchedLeases bounds the renewals in all batches that a member serves at a time. Further
	// streams are served one request at a time.
	maxBatchedLeases = 64 * maxBatchLeases
	// maxPermissionTime bounds the time for the permission checks of a batch, each of which may verify
	// a signature. The remaining leases form the next batch.
	maxPermissionTime = 500 * time.Millisecond
	// maxRenewalAge bounds how long a renewal waits for the others of its batch, once at the leader and
	// once in the client's stream. An older renewal is repeated instead of being acknowledged.
	maxRenewalAge = 500 * time.Millisecond
	// maxBatchAttempts bounds how often a batch that is too old is renewed.
	maxBatchAttempts = 2

	// batchMethod is the HTTP method of a batch that is forwarded to etcd's path for renewals. Stock
	// etcd answers it with status 405.
	batchMethod = http.MethodPut
	// waitingHeader is set in a forwarded batch whose sender understands mustWait. The response to any other ends
	// before the first renewal that must wait.
	waitingHeader = "X-Dv-Waiting"

	// mustWait stands in a batch's results for a renewal that cannot be answered until the leader has applied a
	// grant or a revocation of its lease.
	mustWait int64 = -1
)

// errNoBatches means that renewals must be served one at a time for now, for example because the
// leader runs stock etcd.
var errNoBatches = errors.New("leases cannot be renewed in batches at the moment")

// A Batch is a sequence of renewals that one client has requested.
type Batch struct {
	IDs []lease.LeaseID
	// Permit is etcd's check that the client may renew a lease.
	Permit func(context.Context, lease.LeaseID) error
	// LeaderURLs returns the peer URLs of the leader, if there is one. Peers carries requests to them.
	LeaderURLs func() []string
	Peers      http.RoundTripper
}

// RenewBatch makes one attempt to renew the leases of b, at this member if it leads and otherwise at
// the leader. It returns the TTLs of a prefix of the leases, in seconds, with 0 for a lease that does
// not exist, and -1 for a renewal that must be repeated because it would have to wait for the apply loop.
//
// The prefix ends at the latest before the first renewal that is not permitted. It is empty if the attempt
// failed. The caller must then renew the first lease in etcd's own way. RenewBatch returns an error if it has
// already waited for as long as etcd would, or if batches are unavailable.
func (l *Lessor) RenewBatch(ctx context.Context, b Batch) ([]int64, error) {
	// If too many renewals are in progress, the stream renews one lease and then tries again.
	if !l.batched.TryAcquire(int64(len(b.IDs))) {
		return nil, nil
	}
	defer l.batched.Release(int64(len(b.IDs)))

	b.IDs = b.permitted(ctx)
	if len(b.IDs) == 0 {
		return nil, nil
	}
	if l.leads() && !l.isReplaced() {
		return l.renewAsLeader(ctx, b.IDs)
	}

	ctx, cancel := context.WithTimeout(ctx, l.requestTimeout)
	defer cancel()
	return b.forward(ctx)
}

// permitted returns a prefix of the leases that the client may renew.
func (b Batch) permitted(ctx context.Context) []lease.LeaseID {
	began := time.Now()
	for i, id := range b.IDs {
		if b.Permit(ctx, id) != nil {
			return b.IDs[:i]
		}
		if time.Since(began) > maxPermissionTime {
			return b.IDs[:i+1]
		}
	}
	return b.IDs
}

// renewAsLeader renews a prefix of the leases, and extends the others without answering for them.
func (l *Lessor) renewAsLeader(ctx context.Context, ids []lease.LeaseID) ([]int64, error) {
	if ttls := l.renewAtOnce(ids); len(ttls) > 0 {
		return ttls, nil
	}

	extension := time.AfterFunc(slowConfirmation, func() { l.extend(ids...) })
	ttls, err := l.renewConfirmed(ctx, ids)

	// The leases that are left over will wait behind the first of them, and need the extension.
	if len(ttls) == len(ids) {
		extension.Stop()
	}
	return ttls, err
}

// renewAtOnce serves the usual batch, which is a lone renewal at a leader that is confirmed already. That needs no
// timer for an extension, because whatever blocks the renewal would block the extension too. In all other cases,
// renewAtOnce returns no result.
func (l *Lessor) renewAtOnce(ids []lease.LeaseID) []int64 {
	if len(ids) != 1 || l.isReplaced() || !l.isConfirmed() || l.lacksEarlierTerms() {
		return nil
	}

	deadline := time.Now().Add(maxRenewalAge)
	ttls := l.renewPrefix(ids, deadline)
	if time.Now().After(deadline) {
		return nil
	}
	return ttls
}

// renewConfirmed renews a prefix of the leases under one confirmation.
func (l *Lessor) renewConfirmed(ctx context.Context, ids []lease.LeaseID) ([]int64, error) {
	for range maxBatchAttempts {
		err := l.awaitLeadershipToRenew(ctx)
		if errors.Is(err, lease.ErrNotPrimary) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}

		// A renewal can block after all, if its lease expires just now or has a checkpoint to clear.
		// It does so only once, so the second attempt is fast.
		deadline := time.Now().Add(maxRenewalAge)
		renewed := l.renewPrefix(ids, deadline)
		if !time.Now().After(deadline) {
			return renewed, nil
		}
		ids = ids[:len(renewed)]
	}
	return nil, nil
}

// renewPrefix renews leases until the deadline, without waiting for any grant or revocation.
func (l *Lessor) renewPrefix(ids []lease.LeaseID, deadline time.Time) []int64 {
	ttls := make([]int64, 0, len(ids))
	for _, id := range ids {
		if time.Now().After(deadline) {
			break
		}

		change := l.changes.last(id)
		if l.isOverdueRevocation(change) {
			ttls = append(ttls, 0)
			continue
		}
		if change.index > l.server.AppliedIndex() {
			// The grant or revocation has to be applied first. It may fail, so the lease must not expire meanwhile.
			l.extend(id)
			ttls = append(ttls, mustWait)
			continue
		}
		if found := l.Lookup(id); found != nil && found.Remaining() <= 0 {
			// etcd's Renew would block until the expired lease has been revoked.
			ttls = append(ttls, mustWait)
			continue
		}

		ttl, err := l.Lessor.Renew(id)
		if errors.Is(err, lease.ErrLeaseNotFound) {
			ttl = 0
		} else if err != nil {
			break
		}
		ttls = append(ttls, ttl)
	}
	return ttls
}

// forward has the leader renew the batch. Its results are those of RenewBatch.
func (b Batch) forward(ctx context.Context) ([]int64, error) {
	// A renewal can safely be repeated, so any failure of the connection leads to the next URL.
	for _, url := range b.LeaderURLs() {
		ttls, err := b.forwardTo(ctx, url)
		if err == nil || errors.Is(err, errNoBatches) {
			return ttls, err
		}
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return nil, etcderrors.ErrTimeout
		}
	}
	return nil, nil
}

func (b Batch) forwardTo(ctx context.Context, url string) ([]int64, error) {
	body := bytes.NewReader(encodeBatch(b.IDs))
	request, err := http.NewRequestWithContext(ctx, batchMethod, url+leasehttp.LeasePrefix, body)
	if err != nil {
		return nil, err
	}

	request.Header.Set(waitingHeader, "true")
	response, err := b.Peers.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()

	switch response.StatusCode {
	case http.StatusOK:
		return decodeBatch[int64](response.Body, len(b.IDs))
	case http.StatusServiceUnavailable:
		return nil, nil
	default:
		// The leader does not understand batches; see batchMethod.
		return nil, errNoBatches
	}
}

// serveBatch serves a batch that another member has forwarded. As in stock etcd, that member has
// checked the client's permissions.
func (l *Lessor) serveBatch(w http.ResponseWriter, r *http.Request) {
	ids, err := decodeBatch[lease.LeaseID](r.Body, maxBatchLeases)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	if !l.batched.TryAcquire(int64(len(ids))) {
		http.Error(w, "too many renewals are in progress", http.StatusServiceUnavailable)
		return
	}
	defer l.batched.Release(int64(len(ids)))

	ttls, err := l.renewAsLeader(r.Context(), ids)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}

	if i := slices.Index(ttls, mustWait); i >= 0 && r.Header.Get(waitingHeader) == "" {
		ttls = ttls[:i]
	}
	_, _ = w.Write(encodeBatch(ttls)) // The sender retries if the response is lost.
}

// encodeBatch encodes the IDs of a request, or the TTLs of a response, as unsigned varints.
func encodeBatch[T ~int64](values []T) []byte {
	var encoded []byte
	for _, v := range values {
		encoded = binary.AppendUvarint(encoded, uint64(v))
	}
	return encoded
}

// decodeBatch is the inverse of encodeBatch. It fails if r holds more than limit values.
func decodeBatch[T ~int64](r io.Reader, limit int) ([]T, error) {
	// The extra byte tells a batch that is too long from one that just fits.
	encoded, err := io.ReadAll(io.LimitReader(r, int64(limit)*binary.MaxVarintLen64+1))
	if err != nil {
		return nil, fmt.Errorf("read batch of renewals: %w", err)
	}

	var values []T
	for len(encoded) > 0 {
		if len(values) == limit {
			return nil, fmt.Errorf("batch has more than %d renewals", limit)
		}
		v, size := binary.Uvarint(encoded)
		if size <= 0 {
			return nil, fmt.Errorf("renewal %d of the batch is malformed", len(values)+1)
		}
		values = append(values, T(v))
		encoded = encoded[size:]
	}
	return values, nil
}
