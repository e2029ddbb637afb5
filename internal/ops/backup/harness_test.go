package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// revision is that of a fakeCluster. It also serves as the applied index.
const revision = 100

// A fakeCluster has the stock members m1, which leads, m2 and m3.
type fakeCluster struct {
	*testing.T
	members []*fakeMember
	dir     string // for the backups
	user    string // of the client

	snapshots atomic.Int32 // counts the downloads
}

// A fakeMember serves the calls that a backup makes. A test sets its fields before the first one.
type fakeMember struct {
	pb.UnimplementedKVServer
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	pb.UnimplementedAuthServer
	adminpb.UnimplementedAdminServer
	c   *fakeCluster
	url string

	advertised  string // if it differs from url
	id, cluster uint64
	version     string
	revision    uint64
	applied     uint64
	committed   uint64 // if it is above applied
	alarms      []string
	readErrors  chan error // for the next linearizable reads
	parts       [][]byte   // of its snapshot
	streamErr   error      // ends the snapshot
	loginErr    error

	// These fields make it a member of etcd-dv.
	check atomic.Pointer[status.DataCheck]
	space *status.Space

	// route, unless it is nil, makes it a balancer, and returns the member that serves a call.
	route func(call string) *fakeMember
}

func newFakeCluster(t *testing.T) *fakeCluster {
	c := &fakeCluster{T: t, dir: t.TempDir()}
	for id := range uint64(3) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		m := &fakeMember{c: c, url: "http://" + l.Addr().String(), id: id + 1, cluster: 0xc1, readErrors: make(chan error, 1)}
		c.members = append(c.members, m)

		server := grpc.NewServer()
		pb.RegisterKVServer(server, m)
		pb.RegisterClusterServer(server, m)
		pb.RegisterMaintenanceServer(server, m)
		pb.RegisterAuthServer(server, m)
		adminpb.RegisterAdminServer(server, m)
		t.Cleanup(server.Stop)
		go func() { _ = server.Serve(l) }()
	}

	for _, m := range c.members {
		m.setRevision(revision)
	}
	return c
}

// setRevision gives the member a database that ends at a revision, and at the same index.
func (m *fakeMember) setRevision(revision uint64) { m.setDatabase(revision, revision) }

func (m *fakeMember) setDatabase(revision, index uint64) {
	path := filepath.Join(m.c.TempDir(), "db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true})
	must(m.c.T, err)
	must(m.c.T, db.Update(func(tx *bolt.Tx) error {
		members, _ := tx.CreateBucket([]byte("members"))
		for _, p := range m.c.members {
			must(m.c.T, members.Put(fmt.Append(nil, p.id), fmt.Appendf(nil, `{"clientURLs":[%q]}`, p.url)))
		}
		meta, _ := tx.CreateBucket([]byte("meta"))
		must(m.c.T, meta.Put([]byte("consistent_index"), binary.BigEndian.AppendUint64(nil, index)))
		keys, _ := tx.CreateBucket([]byte("key"))
		return keys.Put(binary.BigEndian.AppendUint64(nil, revision), nil)
	}))
	must(m.c.T, db.Close())

	content, err := os.ReadFile(path)
	must(m.c.T, err)
	sum := sha256.Sum256(content)
	m.parts = append(slices.Collect(slices.Chunk(content, 4096)), sum[:])
	m.revision = revision
	m.applied = index
}

func (m *fakeMember) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: m.cluster, MemberId: m.id, Revision: int64(m.revision)}
}

func (m *fakeMember) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	m = m.server("Status")
	return &pb.StatusResponse{
		Header:           m.header(),
		Version:          m.version,
		Leader:           1,
		RaftTerm:         2,
		RaftIndex:        max(m.applied, m.committed),
		RaftAppliedIndex: m.applied,
		Errors:           m.alarms,
	}, nil
}

func (m *fakeMember) server(call string) *fakeMember {
	if m.route == nil {
		return m
	}
	return m.route(call)
}

func (m *fakeMember) State(context.Context, *adminpb.StateRequest) (*adminpb.StateResponse, error) {
	state := status.Member{Member: fabric.MemberID(m.id), DataCheck: m.check.Load(), Space: m.space}
	if state.DataCheck == nil && state.Space == nil {
		return nil, errors.ErrUnsupported
	}

	state.Health = &status.Health{Leader: 1}
	for _, p := range m.c.members {
		state.Health.Members = append(state.Health.Members, status.MemberHealth{Member: fabric.MemberID(p.id)})
	}
	text, err := json.Marshal(state)
	return &adminpb.StateResponse{MemberJson: string(text)}, err
}

func (m *fakeMember) Authenticate(context.Context, *pb.AuthenticateRequest) (*pb.AuthenticateResponse, error) {
	return &pb.AuthenticateResponse{Token: "token"}, m.loginErr
}

func (m *fakeMember) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	list := &pb.MemberListResponse{Header: m.header()}
	for _, p := range m.c.members {
		urls := []string{cmp.Or(p.advertised, p.url)}
		list.Members = append(list.Members, &pb.Member{ID: p.id, Name: fmt.Sprint("m", p.id), ClientURLs: urls})
	}
	return list, nil
}

func (m *fakeMember) Range(_ context.Context, r *pb.RangeRequest) (*pb.RangeResponse, error) {
	m = m.server("Range")
	if !r.Serializable && len(m.readErrors) > 0 {
		return nil, <-m.readErrors
	}
	return &pb.RangeResponse{Header: m.header()}, nil
}

func (m *fakeMember) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	m = m.server("Snapshot")
	m.c.snapshots.Add(1)
	for _, part := range m.parts {
		if err := stream.Send(&pb.SnapshotResponse{Blob: part}); err != nil {
			return err
		}
	}
	return m.streamErr
}

// client returns a client with the endpoints of the members that have the IDs.
func (c *fakeCluster) client(ids ...int) *adminclient.Client {
	cfg := adminclient.Config{Timeout: time.Minute, User: c.user}
	for _, id := range ids {
		cfg.Endpoints = append(cfg.Endpoints, c.members[id-1].url)
	}
	client, err := adminclient.New(cfg)
	must(c.T, err)
	c.Cleanup(func() { client.Close() })
	return client
}

// save calls Save with such a client. The default of opts.Path is backup.db.
func (c *fakeCluster) save(ctx context.Context, opts Options, ids ...int) (*Result, error) {
	if opts.Path == "" {
		opts.Path = filepath.Join(c.dir, "backup.db")
	}
	return Save(ctx, c.client(ids...), opts)
}

func (c *fakeCluster) wantFiles(want ...string) {
	c.Helper()
	paths, _ := filepath.Glob(filepath.Join(c.dir, "*"))
	for i := range paths {
		paths[i] = filepath.Base(paths[i])
	}
	if !slices.Equal(paths, slices.Sorted(slices.Values(want))) {
		c.Errorf("the directory has the files %q, want %q", paths, want)
	}
}

func wantText(t *testing.T, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("got %q, want it to say %q", fmt.Sprint(got), want)
	}
}
