package leases

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
)

// A recoveringLeader is a Renewer whose Lessor reaches no majority until a given time.
type recoveringLeader struct {
	*fakeLeader
	lessor *Lessor
	healed time.Time
}

func newRecoveringLeader(outage time.Duration) *recoveringLeader {
	r := &recoveringLeader{fakeLeader: new(fakeLeader), lessor: new(Lessor), healed: time.Now().Add(outage)}
	wrap(r.lessor, &immortalLessor{Lessor: &lease.FakeLessor{}}, r)
	return r
}

func (r *recoveringLeader) ConfirmLeader(ctx context.Context, _ bool) error {
	return r.LinearizableReadNotify(ctx)
}

func (r *recoveringLeader) LinearizableReadNotify(ctx context.Context) error {
	select {
	case <-time.After(time.Until(r.healed)):
	case <-ctx.Done():
	}
	return ctx.Err()
}

func (r *recoveringLeader) DVRevision() int64 { return 1 }

func (r *recoveringLeader) LeaseRenew(_ context.Context, id lease.LeaseID) (int64, error) {
	return r.lessor.Renew(id)
}

func (*recoveringLeader) PrefersBatches() bool { return false }

func (r *recoveringLeader) RenewBatch(ctx context.Context, ids []lease.LeaseID) ([]int64, error) {
	permit := func(context.Context, lease.LeaseID) error { return nil }
	return r.lessor.RenewBatch(ctx, Batch{IDs: ids, Permit: permit})
}

func TestPatientRenewalWaitsForMajorityAsLongAsStockEtcd(t *testing.T) {
	const (
		timeout = 7 * time.Second
		outage  = 2500 * time.Millisecond
		// The leader's election timeout is a second.
		attempt = time.Second + repeatPause
	)

	calls := map[string]func(context.Context, Renewer) (ttls []int64, err error){
		"one lease": func(ctx context.Context, r Renewer) ([]int64, error) {
			ttl, err := r.LeaseRenew(ctx, 1)
			return []int64{ttl}, err
		},
		"batch": func(ctx context.Context, r Renewer) ([]int64, error) {
			return r.RenewBatch(ctx, []lease.LeaseID{1, 2})
		},
	}
	cases := map[string]struct {
		outage      time.Duration
		clientWaits time.Duration
		impatient   bool
		want        error
		after       time.Duration // the result must come at this time, or at most one attempt later
	}{
		"no outage":        {clientWaits: time.Hour},
		"majority returns": {outage: outage, clientWaits: time.Hour, after: outage},
		"majority is gone": {outage: time.Hour, clientWaits: time.Hour, want: etcderrors.ErrTimeout, after: timeout},
		"client gives up":  {outage: time.Hour, clientWaits: outage, want: etcderrors.ErrCanceled, after: outage},
		"negative control": {
			outage:      outage,
			clientWaits: time.Hour,
			impatient:   true,
			want:        etcderrors.ErrLeaderChanged,
			after:       time.Second,
		},
	}

	for name, tc := range cases {
		for kind, call := range calls {
			synctest.Test(t, func(t *testing.T) {
				var renewer Renewer = newRecoveringLeader(tc.outage)
				if !tc.impatient {
					renewer = PatientRenewer{Renewer: renewer, Timeout: timeout}
				}
				ctx, cancel := context.WithTimeout(t.Context(), tc.clientWaits)
				defer cancel()

				began := time.Now()
				ttls, err := call(ctx, renewer)
				took := time.Since(began)

				if !errors.Is(err, tc.want) {
					t.Errorf("%s, %s: got error %v, want %v", name, kind, err, tc.want)
				}
				if renewed := len(ttls) > 0 && ttls[0] > 0; renewed != (tc.want == nil) {
					t.Errorf("%s, %s: got the TTLs %v with the error %v", name, kind, ttls, err)
				}
				if took < tc.after || took > tc.after+attempt {
					t.Errorf("%s, %s: the result came after %v, want %v", name, kind, took, tc.after)
				}
			})
		}
	}
}
