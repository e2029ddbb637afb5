package hooks

import "google.golang.org/grpc"

const (
	// maxWindowBytes is the largest flow-control window that gRPC's own estimation reaches. It is
	// the window of a connection, which gRPC replenishes on receipt and which thus limits no memory.
	maxWindowBytes = 16 << 20
	// minWindowBytes bounds the window of a stream from below, so that a low limit on the size of
	// requests does not slow down a distant client that sends many requests on one stream.
	minWindowBytes = 1 << 20
	// messageHeaderBytes is the size of the prefix that gRPC adds to each message.
	messageHeaderBytes = 5
)

// TuningOptions returns the options that etcdhook.GRPCTuning adds to a gRPC server for clients, or nil
// if it is off. maxRequestBytes is the size of the largest message that the server accepts.
//
// Fixed windows save the ping with which gRPC estimates the bandwidth-delay product whenever data
// arrives. The window of a stream holds the largest request, up to 16 MiB, so that a distant client
// sends it without waiting. It is no larger, because it bounds the unread data of a stream.
func (m *Member) TuningOptions(maxRequestBytes uint) []grpc.ServerOption {
	if m.isZero() || !m.settings.GRPCTuning {
		return nil
	}

	largestMessage := min(maxRequestBytes, maxWindowBytes-messageHeaderBytes) + messageHeaderBytes
	window := max(minWindowBytes, largestMessage)
	return []grpc.ServerOption{
		grpc.StaticStreamWindowSize(int32(window)),
		grpc.StaticConnWindowSize(maxWindowBytes),
	}
}
