package forward

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/pkg/v3/notify"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
)

// forwarder is a server in a cluster of the voters 1 and 2 and the learner 3. Member 1 leads.
type forwarder struct {
	promoted bool // member 3 has become a voter
	leader   atomic.Uint64
	changed  *notify.Notifier
	stopping chan struct{}
}

func newForwarder() *forwarder {
	f := &forwarder{changed: notify.NewNotifier(), stopping: make(chan struct{})}
	f.leader.Store(1)
	return f
}

func (f *forwarder) Leader() types.ID                { return types.ID(f.leader.Load()) }
func (f *forwarder) LeaderChanged() <-chan struct{}  { return f.changed.Receive() }
func (f *forwarder) StoppingNotify() <-chan struct{} { return f.stopping }

func (f *forwarder) Cluster() api.Cluster {
	var members []*membership.Member
	for id := types.ID(1); id <= 3; id++ {
		members = append(members, &membership.Member{ID: id, RaftAttributes: membership.RaftAttributes{
			PeerURLs: []string{"http://m" + id.String() + ":2380"}, IsLearner: id == 3 && !f.promoted,
		}})
	}
	return membership.NewClusterFromMembers(zap.NewNop(), 1, members)
}

func (f *forwarder) elect(id uint64) {
	f.leader.Store(id)
	f.changed.Notify()
}

// hungPeer responds when release is closed.
type hungPeer struct{ release chan struct{} }

func (p hungPeer) RoundTrip(req *http.Request) (*http.Response, error) {
	select {
	case <-p.release:
		return &http.Response{Body: io.NopCloser(strings.NewReader(""))}, nil
	case <-req.Context().Done():
		return nil, context.Cause(req.Context())
	}
}

func TestStoppingServerDoesNotWaitForAPeerThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newForwarder()
		time.AfterFunc(time.Second, func() { close(s.stopping) })
		client := http.Client{Transport: stoppingRoundTripper{s, hungPeer{}}, Timeout: time.Minute}
		if _, err := client.Get("http://m2:2380/version"); !errors.Is(err, servererrors.ErrStopped) {
			t.Errorf("got %v, want %v", err, servererrors.ErrStopped)
		}
	})
}

func TestLeaderChangeCancelsOnlyRequestsAddressedToLeader(t *testing.T) {
	for path, want := range map[string]error{
		"/leases":            servererrors.ErrLeaderChanged,
		"/leases/internal":   servererrors.ErrLeaderChanged,
		"/members/promote/3": servererrors.ErrLeaderChanged,
		"/members/hashkv":    nil, "/version": nil, "/downgrade/enabled": nil,
	} {
		for _, inFlight := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				s, peer := newForwarder(), hungPeer{make(chan struct{})}
				if !inFlight {
					s.elect(2)
				}
				go func() {
					client := http.Client{Transport: leaderRoundTripper{s, peer}}
					resp, err := client.Post("http://m1:2380"+path, "", nil)
					if err == nil {
						resp.Body.Close()
					}
					if !errors.Is(err, want) {
						t.Errorf("%s, in flight %v: got %v, want %v", path, inFlight, err, want)
					}
				}()
				synctest.Wait()
				if inFlight {
					s.elect(2)
					synctest.Wait()
				}
				close(peer.release)
				synctest.Wait()
			})
		}
	}
}

func TestWaitLeaderReturnsAsSoonAsLeaderIsElected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newForwarder()
		s.leader.Store(0)
		wait := func(ctx context.Context) (*membership.Member, error) {
			if m := s.Cluster().Member(s.Leader()); m != nil {
				return m, nil
			}
			<-ctx.Done()
			return nil, servererrors.ErrNoLeader
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := WaitLeader(ended, s, wait); !errors.Is(err, servererrors.ErrNoLeader) {
			t.Errorf("WaitLeader() without a leader = %v, want ErrNoLeader", err)
		}
		go func() {
			synctest.Wait()
			s.elect(2)
		}()
		if m, err := WaitLeader(t.Context(), s, wait); err != nil || m.ID != 2 {
			t.Errorf("got %v, %v, want member 2", m, err)
		}
	})
}

func TestLearnerPromotionInterruptedByLeaderChangeReportsActualOutcome(t *testing.T) {
	interrupted := servererrors.ErrLeaderChanged
	for name, tc := range map[string]struct {
		id            types.ID
		committed     bool
		forward, want error
	}{
		"committed":             {3, true, interrupted, nil},
		"not committed":         {3, false, interrupted, interrupted},
		"was a voter before":    {2, false, interrupted, interrupted},
		"no member":             {9, false, interrupted, interrupted},
		"promoted by another":   {3, true, membership.ErrMemberNotLearner, membership.ErrMemberNotLearner},
		"refused by the leader": {3, false, servererrors.ErrLearnerNotReady, servererrors.ErrLearnerNotReady},
	} {
		s, reads := newForwarder(), 0
		read := func(context.Context) error {
			if reads++; reads == 1 {
				return servererrors.ErrLeaderChanged
			}
			s.promoted = tc.committed
			return nil
		}
		members, err := Promotion(t.Context(), s, tc.id, read, func() ([]*membership.Member, error) { return nil, tc.forward })
		if !errors.Is(err, tc.want) || (err == nil) != (len(members) == 3) {
			t.Errorf("%s: got %d members and %v, want %v", name, len(members), err, tc.want)
		}
	}
}
