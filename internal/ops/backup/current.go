package backup

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/coreos/go-semver/semver"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	grpcstatus "google.golang.org/grpc/status"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/ops/dbdiff"
	"github.com/raftdv/dv/internal/ops/survey"
)

const (
	// rereadInterval is the pause before a read is repeated that an election has ended.
	rereadInterval = 50 * time.Millisecond
	// maxStatusCalls bounds the calls that try to reach the same member again through a balancer.
	maxStatusCalls = 64
	// balancerProbes is how many calls must reach the same member to show that no balancer spreads them.
	balancerProbes = 16

	proxyAdvice = "pass the members' own URLs, not that of a proxy"
)

var (
	errNoQuorum = errors.New("no quorum has confirmed that it is current")
	errNoLogin  = errors.New("no password works without a quorum")
	errNotRoot  = errors.New("pass a --user with the role root")
)

// A position is how far a member had come after the backup began. The file must reach it, because a balancer may pass
// the download to another member. Only the index shows changes of leases, users, roles and members.
type position struct {
	member   *survey.Member
	revision int64
	index    uint64
	// balanced is set if another member has answered on the same connection.
	balanced bool
}

// check returns an error unless a file reaches the position.
func (p position) check(file dbdiff.File) error {
	if file.Revision < p.revision {
		return fmt.Errorf("its snapshot ends at revision %d, although it has reported revision %d: %s",
			file.Revision, p.revision, proxyAdvice)
	}
	if file.Index < p.index {
		return fmt.Errorf("its snapshot ends at log index %d, although it has reported index %d: %s",
			file.Index, p.index, proxyAdvice)
	}
	return nil
}

// login returns a token, if one is needed.
func (j *job) login(ctx context.Context, conn *grpc.ClientConn) (token string, err error) {
	ctx, cancel := context.WithTimeout(ctx, j.client.Timeout)
	defer cancel()

	token, err = j.client.Login(ctx, conn)
	if err = explain(err); errors.Is(err, errNoQuorum) {
		return "", errNoLogin
	}
	return token, err
}

// await waits until the member at conn has applied all acknowledged changes, unless it is a survivor, and returns its
// position. The survey has found the candidate there.
func (j *job) await(ctx context.Context, conn *grpc.ClientConn, candidate *survey.Member) (p position, err error) {
	header, err := j.read(ctx, conn)
	if err != nil {
		return p, err
	}
	if p.member, err = j.sender(header); err != nil {
		return p, err
	}
	p.revision = header.GetRevision()

	status, err := j.askAgain(ctx, conn, &p)
	if err != nil {
		return p, err
	}
	p.index = max(status.GetRaftAppliedIndex(), candidate.Status.GetRaftAppliedIndex())

	switch {
	case savesStaleIndex(status.GetVersion()):
		p.index = 0
	case p.member.IsStock() && status.GetRaftIndex() > p.index && !j.Survivor:
		// Stock etcd reports too low an applied index after a snapshot. It has applied the committed one after a read.
		p.index = status.GetRaftIndex()
		_, err = j.read(ctx, conn)
	}
	return p, err
}

// savesStaleIndex reports whether a version of etcd stores the applied index only when it changes a key.
func savesStaleIndex(version string) bool {
	v, err := semver.NewVersion(version)
	return err == nil && v.LessThan(semver.Version{Major: 3, Minor: 5})
}

// read makes a read, which is linearizable unless a survivor is saved, and returns its header.
func (j *job) read(ctx context.Context, conn *grpc.ClientConn) (*pb.ResponseHeader, error) {
	ctx, cancel := context.WithTimeout(ctx, j.client.Timeout)
	defer cancel()

	request := &pb.RangeRequest{Key: []byte{0}, CountOnly: true, Serializable: j.Survivor}
	for {
		response, err := pb.NewKVClient(conn).Range(ctx, request)
		if !isElection(err) || !chans.Await(ctx, time.After(rereadInterval)) {
			return response.GetHeader(), explain(err)
		}
	}
}

// sender returns the member that has answered. Behind a load balancer, that need not be the one that was surveyed there.
func (j *job) sender(h *pb.ResponseHeader) (*survey.Member, error) {
	m := j.cluster.Member(fabric.MemberID(h.GetMemberId()))
	if m == nil || strconv.FormatUint(h.GetClusterId(), 16) != j.cluster.Cluster {
		return nil, fmt.Errorf("member %x of cluster %x has answered: %w", h.GetMemberId(), h.GetClusterId(), survey.ErrOtherCluster)
	}
	return m, j.data().objection(m)
}

// askAgain returns the status of p.member, and sets p.balanced. A snapshot does not name its sender, so askAgain
// looks harder for a balancer if the sender matters.
func (j *job) askAgain(ctx context.Context, conn *grpc.ClientConn, p *position) (own *pb.StatusResponse, _ error) {
	minCalls := 1
	if j.data().hasWorseSource(p.member) {
		minCalls = balancerProbes
	}

	for call := 1; call <= maxStatusCalls; call++ {
		ctx, cancel := context.WithTimeout(ctx, j.client.Timeout)
		status, err := pb.NewMaintenanceClient(conn).Status(ctx, &pb.StatusRequest{})
		cancel()

		switch {
		case err != nil:
			return nil, fmt.Errorf("it gives no status: %w", plain(err))
		case fabric.MemberID(status.GetHeader().GetMemberId()) != p.member.Member:
			p.balanced = true
		case own == nil:
			own = status
		}
		if own != nil && (call >= minCalls || p.balanced) {
			return own, nil
		}
	}
	return nil, errors.New("other members keep answering in its place: " + proxyAdvice)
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
