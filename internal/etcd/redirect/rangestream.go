package redirect

import (
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// serveRangeStream serves a call of RangeStream, unless the member is unfit or the call reads a damaged record.
//
// clientv3 repeats no RangeStream, whatever its status. After Unimplemented, however, a Kubernetes API server
// makes its lists with Range for ten minutes, and clientv3 does repeat that at another member. Other clients
// get Unavailable, as for a Range.
func serveRangeStream(f Fitness, srv any, ss grpc.ServerStream, handler grpc.StreamHandler) error {
	stream := &rangeStream{ServerStream: ss}

	// The server would refuse the call too, but a linearizable one only after a majority has answered.
	err := ErrUnfit
	if !f.Unfit() {
		err = handler(srv, stream)
	}

	// An API server that started over after some chunks would give its watchers their keys twice.
	message := status.Convert(err).Message()
	wrongData := message == ErrUnfit.Error() || message == ErrDamagedRecord.Error()
	if wrongData && !stream.begun && IsClientv3(ss.Context()) {
		return status.Error(codes.Unimplemented, message+", or Range instead of RangeStream")
	}
	return redirectIfWrongData(ss.Context(), pb.KV_RangeStream_FullMethodName, err)
}

// A rangeStream records whether the client may have received a chunk.
type rangeStream struct {
	grpc.ServerStream
	begun bool
}

func (s *rangeStream) SendMsg(m any) error {
	s.begun = true
	return s.ServerStream.SendMsg(m)
}
