package hooks

import (
	"io"
	"net"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/grpclog"

	"github.com/raftdv/dv/internal/etcd/grpcwarn"
	"github.com/raftdv/dv/internal/etcd/sharedport"
)

const (
	// maxWindowBytes is the largest flow-control window that gRPC's own estimation reaches. It is
	// the window of a connection, which gRPC replenishes on receipt and which thus limits no memory.
	maxWindowBytes = 16 << 20
	// minWindowBytes bounds the window of a stream from below, so that a low limit on the size of
	// requests does not slow down a distant client that sends many requests on one stream.
	minWindowBytes = 1 << 20
	// messageHeaderBytes is the size of the prefix that gRPC adds to each message.
	messageHeaderBytes = 5
	// streamWorkers is the number of goroutines that a gRPC server reuses, with the stacks that they have grown.
	// A call that finds none free gets a new goroutine.
	streamWorkers = 128
)

// grpcWarnings belongs to the process, as gRPC's logger does.
var grpcWarnings grpcwarn.Filter

// NewGRPCLogger is like [grpclog.NewLoggerV2], but omits the warning that a stream's connection has closed.
func NewGRPCLogger(infos, warnings, errors io.Writer) grpclog.LoggerV2 {
	return grpclog.NewLoggerV2(infos, grpcWarnings.Writer(warnings), errors)
}

// TuningOptions returns the options that etcdhook.GRPCTuning adds to a gRPC server for clients, or nil
// if it is off. maxRequestBytes is the size of the largest message that the server accepts.
//
// Fixed windows save the ping with which gRPC estimates the bandwidth-delay product whenever data
// arrives.
func (m *Member) TuningOptions(maxRequestBytes uint) []grpc.ServerOption {
	if !m.tunesGRPC() {
		return nil
	}
	return []grpc.ServerOption{
		grpc.StaticStreamWindowSize(streamWindow(maxRequestBytes)),
		grpc.StaticConnWindowSize(maxWindowBytes),
		grpc.NumStreamWorkers(streamWorkers),
	}
}

// SharedPortOptions returns the options that must follow all others in a gRPC server that is passed to
// SharedPortListener, or nil if etcdhook.GRPCTuning is off.
func (m *Member) SharedPortOptions(maxRequestBytes uint) []grpc.ServerOption {
	if !m.tunesGRPC() {
		return nil
	}
	return sharedport.ServerOptions(streamWindow(maxRequestBytes))
}

// SharedPortListener wraps the TLS listener of hs, so that the connections of grpc-go's clients move to gs.
// It returns l if etcdhook.GRPCTuning is off.
func (m *Member) SharedPortListener(l net.Listener, hs *http.Server, gs *grpc.Server) net.Listener {
	if !m.tunesGRPC() {
		return l
	}
	return sharedport.NewListener(l, hs, gs)
}

func (m *Member) tunesGRPC() bool { return !m.isZero() && m.settings.GRPCTuning }

// streamWindow returns a window that holds the largest request, up to 16 MiB, so that a distant client
// sends it without waiting. It is no larger, because it bounds the unread data of a stream.
func streamWindow(maxRequestBytes uint) int32 {
	largestMessage := min(maxRequestBytes, maxWindowBytes-messageHeaderBytes) + messageHeaderBytes
	return int32(max(minWindowBytes, largestMessage))
}
