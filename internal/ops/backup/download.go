package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/dbdiff"
	"github.com/raftdv/dv/internal/ops/survey"
)

const (
	// silenceTimeouts is for how many of the client's timeouts a download may stall. A member must first sync its
	// database, and starting anew elsewhere wastes what has been received.
	silenceTimeouts = 6
	// rereadInterval is the pause before a read is repeated that an election has ended.
	rereadInterval = 50 * time.Millisecond
)

var (
	errNoQuorum = errors.New("no quorum has confirmed that it is current")
	errNotRoot  = errors.New("pass a --user with the role root")
)

// download replaces the content of dest with a verified snapshot from the endpoint of m.
func (j *job) download(ctx context.Context, m *survey.Member, dest *backupfile.File) (*Result, error) {
	conn, err := j.client.Dial(j.endpointOf(m))
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	token, header, err := j.prepare(ctx, conn)
	if err != nil {
		return nil, err
	}
	if m, err = j.sender(header); err != nil {
		return nil, err
	}

	if err := dest.Reset(); err != nil {
		return nil, err
	}
	size, err := j.receive(adminclient.WithToken(ctx, token), conn, m, dest)
	if err != nil {
		return nil, err
	}

	if err := dest.Close(); err != nil {
		return nil, err
	}

	// A proxy may have passed the read to one member, and the download to another.
	file, err := dbdiff.Describe(dest.PartialPath())
	if err != nil {
		return nil, err
	}
	if file.Revision < header.GetRevision() {
		return nil, fmt.Errorf("its snapshot ends at revision %d, although it has reported revision %d: "+
			"pass the members' own URLs, not that of a proxy", file.Revision, header.GetRevision())
	}
	return &Result{Cluster: j.cluster.Cluster, Member: m.Member, Name: m.Label(), Revision: file.Revision, Size: size}, nil
}

// prepare logs in, and waits until the member has applied all acknowledged writes, unless it is a survivor. It returns the
// header of that read.
func (j *job) prepare(ctx context.Context, conn *grpc.ClientConn) (token string, _ *pb.ResponseHeader, err error) {
	ctx, cancel := context.WithTimeout(ctx, j.client.Timeout)
	defer cancel()

	if token, err = j.client.Login(ctx, conn); err != nil {
		return "", nil, explain(err)
	}
	ctx = adminclient.WithToken(ctx, token)

	request := &pb.RangeRequest{Key: []byte{0}, CountOnly: true, Serializable: j.Survivor}
	for {
		response, err := pb.NewKVClient(conn).Range(ctx, request)
		if !isElection(err) || !chans.Await(ctx, time.After(rereadInterval)) {
			return token, response.GetHeader(), explain(err)
		}
	}
}

func isElection(err error) bool {
	err = rpctypes.Error(err)
	return errors.Is(err, rpctypes.ErrLeaderChanged) || errors.Is(err, rpctypes.ErrNoLeader)
}

// explain converts an error of a login or a read.
func explain(err error) error {
	timedOut := grpcstatus.Code(err) == codes.DeadlineExceeded || errors.Is(rpctypes.Error(err), rpctypes.ErrTimeout)
	if timedOut || isElection(err) {
		return errNoQuorum
	}
	return plain(err)
}

// plain removes the code from an error of gRPC.
func plain(err error) error {
	s, ok := grpcstatus.FromError(err)
	switch {
	case err == nil || !ok:
		return err
	case s.Code() == codes.PermissionDenied, errors.Is(rpctypes.Error(err), rpctypes.ErrUserEmpty):
		return fmt.Errorf("%s: %w", s.Message(), errNotRoot)
	}
	return errors.New(s.Message())
}

// sender returns the member that has answered. Behind a load balancer, that need not be the one that was surveyed there.
func (j *job) sender(h *pb.ResponseHeader) (*survey.Member, error) {
	m := j.cluster.Member(fabric.MemberID(h.GetMemberId()))
	if m == nil || strconv.FormatUint(h.GetClusterId(), 16) != j.cluster.Cluster {
		return nil, fmt.Errorf("member %x of cluster %x has answered: %w", h.GetMemberId(), h.GetClusterId(), survey.ErrOtherCluster)
	}
	return m, j.damageOf(m)
}

// receive copies a snapshot to w, and returns its size. The last part is the SHA-256 of the others.
func (j *job) receive(ctx context.Context, conn *grpc.ClientConn, m *survey.Member, w io.Writer) (size int64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	limit := silenceTimeouts * j.client.Timeout
	silence := time.AfterFunc(limit, func() { cancel(fmt.Errorf("it has sent nothing for %v", limit)) })
	defer silence.Stop()

	stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return 0, cmp.Or(context.Cause(ctx), plain(err))
	}

	hash := sha256.New()
	var last []byte
	for {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return 0, cmp.Or(context.Cause(ctx), plain(err))
		}

		silence.Stop() // A slow destination is not the member's fault.
		hash.Write(last)
		last = part.GetBlob()
		if _, err := w.Write(last); err != nil {
			return 0, err
		}
		size += int64(len(last))
		if j.Progress != nil {
			j.Progress(m.Label(), uint64(size), uint64(size)+part.GetRemainingBytes())
		}
		silence.Reset(limit)
	}

	if !bytes.Equal(hash.Sum(nil), last) {
		return 0, errors.New("its snapshot does not match its SHA-256: check the memory of both machines, and any proxy")
	}
	return size, nil
}
