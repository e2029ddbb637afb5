package inherit

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/dev/testlog"
)

const (
	electionTimeout = time.Second
	requestTimeout  = 7 * time.Second

	leaseID = lease.LeaseID(7)
	ttl     = time.Hour
)

// A oneLease stands for etcd's lessor with the single lease leaseID.
type oneLease struct {
	lease.FakeLessor
	beforeRenewal func() // runs between the check of the role and the renewal

	mu      sync.Mutex
	revoked bool
	expiry  time.Time
	demotes int
}

func (o *oneLease) DVEnable() {}

func (o *oneLease) DVUpdateExpiries(update func(lease.LeaseID, time.Time) time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.expiry = update(leaseID, o.expiry)
}

func (o *oneLease) expireIn(d time.Duration) {
	o.DVUpdateExpiries(func(lease.LeaseID, time.Time) time.Time { return time.Now().Add(d) })
}

func (o *oneLease) expiresAt() time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.expiry
}

func (o *oneLease) Promote(extend time.Duration) { o.expireIn(ttl + extend) }
func (o *oneLease) Demote()                      { o.demotes++ }

func (o *oneLease) Lookup(id lease.LeaseID) *lease.Lease {
	if o.revoked {
		return nil
	}
	return &lease.Lease{ID: id}
}

func (o *oneLease) Grant(id lease.LeaseID, _ int64) (*lease.Lease, error) {
	o.expireIn(ttl)
	return &lease.Lease{ID: id}, nil
}

func (o *oneLease) Renew(lease.LeaseID) (int64, error) {
	if o.beforeRenewal != nil {
		o.beforeRenewal()
	}
	o.expireIn(ttl)
	return int64(ttl.Seconds()), nil
}

// A testMember is a Lessor together with the server, the raft node and the network around it.
type testMember struct {
	*Lessor
	cluster *testCluster
	id      types.ID
	etcd    oneLease

	leads         bool
	leaderless    atomic.Bool // it has stepped down, and knows no leader
	last          Position
	previous      Position // the result of BeginsTerm, or zero
	pendingGrants []lease.LeaseID
	interruptedAt time.Time // the result of Interruption, or zero
	silentUntil   time.Time
	crashed       bool
}

func (m *testMember) Leads() bool    { return m.leads }
func (m *testMember) Follows() bool  { return !m.leaderless.Load() }
func (m *testMember) Confirms() bool { return !m.cluster.mixed }

func (m *testMember) BeginsTerm() (Position, bool) { return m.previous, m.previous != Position{} }

func (m *testMember) Unapplied() (Position, []lease.LeaseID, bool) {
	return m.last, m.pendingGrants, true
}

func (m *testMember) interruption(uint64) (time.Time, bool) {
	return m.interruptedAt, !m.interruptedAt.IsZero()
}

func (m *testMember) RoundTrip(r *http.Request) (*http.Response, error) {
	to := m.cluster.members[r.URL.Host]
	if to.crashed {
		return nil, errors.New("the member is down")
	}
	if !chans.Await(r.Context(), time.After(time.Until(to.silentUntil))) {
		return nil, r.Context().Err()
	}

	w := httptest.NewRecorder()
	r.RemoteAddr = m.id.String()
	to.Handler(nil).ServeHTTP(w, r)
	time.Sleep(m.cluster.delay)
	return w.Result(), nil
}

func (m *testMember) send(kind raftpb.MessageType, to *testMember, term uint64) {
	m.Sending([]*raftpb.Message{{Type: kind.Enum(), To: new(uint64(to.id)), Term: &term}})
}

// campaignAgainst answers a last heartbeat of the leader, and campaigns.
func (m *testMember) campaignAgainst(leader *testMember) {
	m.send(raftpb.MsgHeartbeatResp, leader, leader.last.Term)
	m.send(raftpb.MsgVote, leader, leader.last.Term+1)
}

// lead begins a term whose first entry follows the entry previous.
func (m *testMember) lead(previous Position) {
	m.leads = true
	m.last = Position{Term: previous.Term + 1, Index: previous.Index + 1}
	m.previous = previous
	m.Promote(electionTimeout)
	m.previous = Position{}
	synctest.Wait()
}

// pause makes the leader m silent for d, and lets successor campaign because of that.
func (m *testMember) pause(d time.Duration, successor *testMember) {
	m.silentUntil = time.Now().Add(d)
	successor.interruptedAt = time.Now()
	successor.campaignAgainst(m)
}

// stepDown waits for the end of m's silence, demotes it, and lets its successor finish.
func (m *testMember) stepDown() {
	time.Sleep(time.Until(m.silentUntil))
	m.leads = false
	m.Demote()
	time.Sleep(2 * m.cluster.delay)
	synctest.Wait()
}

// transfer asks m's raft for a transfer, which successor obeys.
func (m *testMember) transfer(successor *testMember) {
	m.TransferRequested(m.last.Term)
	m.handOver(successor)
}

// handOver is a transfer that the transport has decided on.
func (m *testMember) handOver(successor *testMember) {
	m.send(raftpb.MsgTimeoutNow, successor, m.last.Term)
	successor.campaignAgainst(m)
}

// A testCluster has three members. At first m1 leads, and the lease has half of its TTL left.
type testCluster struct {
	*testing.T
	m1, m2, m3 *testMember
	members    map[string]*testMember
	original   time.Time // when the lease expires at m1

	mixed bool
	delay time.Duration // of each response
}

func inCluster(t *testing.T, test func(*testCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &testCluster{T: t, members: map[string]*testMember{}}
		c.m1 = c.add(1)
		c.m2 = c.add(2)
		c.m3 = c.add(3)

		c.m1.lead(Position{Term: 1, Index: 3})
		time.Sleep(ttl / 2)
		c.original = c.m1.etcd.expiresAt()

		test(c)
		time.Sleep(keepTimeouts * electionTimeout) // Requests that are still open end meanwhile.
	})
}

func (c *testCluster) add(id types.ID) *testMember {
	m := &testMember{cluster: c, id: id}
	m.Lessor = New(&m.etcd, m, Config{
		ElectionTimeout: electionTimeout,
		RequestTimeout:  requestTimeout,
		Peers:           m,
		PeerURLs:        c.peerURLs,
		Interruption:    m.interruption,
		Logger:          testlog.New(c.T, zap.InfoLevel),
	})
	c.members[id.String()] = m
	return m
}

func (c *testCluster) peerURLs(id types.ID) []string {
	if c.members[id.String()] == nil {
		return nil
	}
	return []string{"http://" + id.String()}
}

func (c *testCluster) expectExpiry(m *testMember, want time.Time) {
	c.Helper()
	if got := m.etcd.expiresAt(); !got.Equal(want) {
		c.Errorf("the lease has %v left at member %v, want %v", time.Until(got), m.id, time.Until(want))
	}
}
