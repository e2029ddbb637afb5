package dbcheck

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// A memberSpec describes a member of a testCluster.
type memberSpec struct {
	// data has one character for each revision, which is the value of a new key.
	data string
	// otherLog makes the member's log differ from that of the members without it.
	otherLog bool

	restored, rolledBack, stock, down bool
}

// A testMember is a Server with a real database. It has applied the only entry of its log.
type testMember struct {
	memberSpec
	id      types.ID
	cluster *testCluster
	backend backend.Backend
	kv      mvcc.WatchableKV
	log     *raft.MemoryStorage
	checker *Checker

	exited, reports atomic.Bool
}

// A testCluster connects checkers without a network. Its last member is the leader.
type testCluster struct {
	members    []*testMember
	membership *membership.RaftCluster
	requests   atomic.Int64
}

func newCluster(t testing.TB, specs ...memberSpec) *testCluster {
	c := new(testCluster)
	var voters []*membership.Member
	for i, spec := range specs {
		m := &testMember{memberSpec: spec, id: types.ID(i + 1), cluster: c}
		m.open(t)
		c.members = append(c.members, m)

		voter := &membership.Member{ID: m.id}
		voter.PeerURLs = []string{fmt.Sprint("http://", i)}
		voters = append(voters, voter)
	}
	c.membership = membership.NewClusterFromMembers(zap.NewNop(), 1, voters)
	return c
}

func (m *testMember) open(t testing.TB) {
	m.kv, m.backend = newEmptyStore(t)
	m.put(m.data)

	m.log = raft.NewMemoryStorage()
	if err := m.log.Append([]*raftpb.Entry{{Index: new(uint64(1)), Data: fmt.Append(nil, m.otherLog)}}); err != nil {
		t.Fatal(err)
	}

	marker := filepath.Join(t.TempDir(), "marker")
	if m.restored {
		if err := os.WriteFile(marker, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	m.checker = New(Config{
		Logger:        zap.NewNop(),
		SuspectFile:   marker,
		RolledBack:    func() bool { return m.rolledBack },
		SetUnverified: func(bool) {},
		SetDifference: func(text string) { m.reports.Store(text != "") },
		Diverged:      func(string) { m.exited.Store(true) },
	}, m)
	m.checker.Stored(1)
	m.checker.Ready()
}

// put writes each character of data to a new key.
func (m *testMember) put(data string) {
	for _, value := range []byte(data) {
		m.kv.Put(fmt.Append(nil, m.kv.Rev()), []byte{value}, lease.NoLease)
	}
}

// run starts the member's checker, and lets it work for a minute of virtual time.
func (m *testMember) run(t *testing.T) {
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() { m.checker.Run(t.Context()) })
	time.Sleep(time.Minute)
}

// at returns the member with the given host or URL.
func (c *testCluster) at(address string) *testMember {
	i, _ := strconv.Atoi(address[len(address)-1:])
	return c.members[i]
}

func (c *testCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	c.requests.Add(1)
	w := httptest.NewRecorder()
	switch m := c.at(r.URL.Host); {
	case m.down:
		return nil, syscall.ECONNREFUSED
	case r.URL.Path == downgradePath:
	case m.stock:
		http.NotFound(w, r)
	default:
		m.checker.ServeHTTP(w, r)
	}
	return w.Result(), nil
}

type noAuth struct{ auth.AuthStore }

func (noAuth) Revision() uint64 { return 1 }

func (m *testMember) MemberID() types.ID                    { return m.id }
func (m *testMember) Leader() types.ID                      { return types.ID(len(m.cluster.members)) }
func (m *testMember) Cluster() api.Cluster                  { return m.cluster.membership }
func (m *testMember) AppliedIndex() uint64                  { return 1 }
func (m *testMember) KV() mvcc.WatchableKV                  { return m.kv }
func (m *testMember) AuthStore() auth.AuthStore             { return noAuth{} }
func (m *testMember) IsIDRemoved(uint64) bool               { return false }
func (m *testMember) GoAttach(f func())                     { go f() }
func (m *testMember) StoppingNotify() <-chan struct{}       { return nil }
func (m *testMember) DVConsistentIndex() uint64             { return 1 }
func (m *testMember) DVLog() raft.Storage                   { return m.log }
func (m *testMember) DVWithBackend(f func(backend.Backend)) { f(m.backend) }
func (m *testMember) DVPeerClient() *http.Client            { return &http.Client{Transport: m.cluster} }

func (m *testMember) DVPeerHashKV(_ context.Context, _ *http.Client, url string, at int64) (*pb.HashKVResponse, error) {
	hash, current, err := m.cluster.at(url).kv.HashStorage().HashByRev(at)
	return &pb.HashKVResponse{
		Header:          &pb.ResponseHeader{Revision: current},
		Hash:            hash.Hash,
		CompactRevision: hash.CompactRevision,
	}, err
}
