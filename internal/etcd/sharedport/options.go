package sharedport

import (
	"context"
	"errors"
	"math"
	"net"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
)

const (
	// minWindowBytes is the flow-control window that net/http grants a stream. A client may have used it before
	// its connection moves.
	minWindowBytes = 1 << 20
	// maxHeaderListBytes is net/http's limit on the headers of a request, which allows for the overhead of ten fields.
	maxHeaderListBytes = http.DefaultMaxHeaderBytes + 10*32
)

// ServerOptions returns the options that make gRPC's server treat a connection as net/http does. They must follow
// all other options, and do not affect [grpc.Server.ServeHTTP]. windowBytes is the fixed flow-control window of a
// stream, and is raised to net/http's 1 MiB if it is smaller.
func ServerOptions(windowBytes int32) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.Creds(established{}),
		grpc.MaxHeaderListSize(maxHeaderListBytes),
		grpc.HeaderTableSize(headerTableBytes),
		grpc.StaticStreamWindowSize(max(windowBytes, minWindowBytes)),

		// net/http sends no pings, and accepts any number. A MinTime of zero would select five minutes.
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: math.MaxInt64}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: -1, PermitWithoutStream: true}),
	}
}

// established are the credentials of connections whose TLS handshake is already complete.
type established struct{}

func (established) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	moved, ok := c.(*grpcConn)
	if !ok {
		return nil, nil, errors.New("the server accepts only the connections of its shared port")
	}

	// etcd's authentication asserts this type.
	info := credentials.TLSInfo{State: moved.state}
	info.SecurityLevel = credentials.PrivacyAndIntegrity
	return c, info, nil
}

func (established) ClientHandshake(context.Context, string, net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.ErrUnsupported
}

func (established) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (e established) Clone() credentials.TransportCredentials { return e }

func (established) OverrideServerName(string) error { return nil }
