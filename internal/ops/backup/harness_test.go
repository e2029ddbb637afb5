package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/raftdv/dv/internal/ops/adminclient"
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
}

// A fakeMember serves the calls that a backup makes. A test sets its fields before the first one.
type fakeMember struct {
	pb.UnimplementedKVServer
	pb.UnimplementedClusterServer
	pb.UnimplementedMaintenanceServer
	c   *fakeCluster
	url string

	advertised  string // if it differs from url
	id, cluster uint64
	applied     uint64
	alarms      []string
	readErrors  chan error // for the next linearizable reads
	parts       [][]byte   // of its snapshot
	streamErr   error      // ends the snapshot
}

func newFakeCluster(t *testing.T) *fakeCluster {
	c := &fakeCluster{T: t, dir: t.TempDir()}
	for id := range uint64(3) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		m := &fakeMember{c: c, url: "http://" + l.Addr().String(), id: id + 1, cluster: 0xc1, readErrors: make(chan error, 1)}
		m.setRevision(revision)
		c.members = append(c.members, m)

		server := grpc.NewServer()
		pb.RegisterKVServer(server, m)
		pb.RegisterClusterServer(server, m)
		pb.RegisterMaintenanceServer(server, m)
		t.Cleanup(server.Stop)
		go func() { _ = server.Serve(l) }()
	}
	return c
}

// setRevision gives the member a database that ends at a revision.
func (m *fakeMember) setRevision(revision uint64) {
	path := filepath.Join(m.c.TempDir(), "db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true})
	must(m.c.T, err)
	must(m.c.T, db.Update(func(tx *bolt.Tx) error {
		_, _ = tx.CreateBucket([]byte("meta"))
		keys, _ := tx.CreateBucket([]byte("key"))
		return keys.Put(binary.BigEndian.AppendUint64(nil, revision), nil)
	}))
	must(m.c.T, db.Close())

	content, err := os.ReadFile(path)
	must(m.c.T, err)
	sum := sha256.Sum256(content)
	m.parts = append(slices.Collect(slices.Chunk(content, 4096)), sum[:])
	m.applied = revision
}

func (m *fakeMember) header() *pb.ResponseHeader {
	return &pb.ResponseHeader{ClusterId: m.cluster, MemberId: m.id, Revision: int64(m.applied)}
}

func (m *fakeMember) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return &pb.StatusResponse{
		Header: m.header(), Leader: 1, RaftTerm: 2, RaftIndex: m.applied, RaftAppliedIndex: m.applied, Errors: m.alarms,
	}, nil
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
	if !r.Serializable && len(m.readErrors) > 0 {
		return nil, <-m.readErrors
	}
	return &pb.RangeResponse{Header: m.header()}, nil
}

func (m *fakeMember) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	for _, part := range m.parts {
		if err := stream.Send(&pb.SnapshotResponse{Blob: part}); err != nil {
			return err
		}
	}
	return m.streamErr
}

// save calls Save with the endpoints of the members that have the IDs. The default of opts.Path is backup.db.
func (c *fakeCluster) save(ctx context.Context, opts Options, ids ...int) (*Result, error) {
	cfg := adminclient.Config{Timeout: time.Minute}
	for _, id := range ids {
		cfg.Endpoints = append(cfg.Endpoints, c.members[id-1].url)
	}
	client, err := adminclient.New(cfg)
	must(c.T, err)
	defer client.Close()

	if opts.Path == "" {
		opts.Path = filepath.Join(c.dir, "backup.db")
	}
	return Save(ctx, client, opts)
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
