package raftdv

import (
	"context"
	"crypto/tls"
	"net"

	"go.uber.org/zap"
)

// Network describes how a member reaches the other members of its cluster, and where the transport
// keeps its state.
type Network struct {
	// ClusterID identifies the cluster. Members with different values refuse each other's
	// connections.
	ClusterID uint64
	// Peers maps member IDs to URLs such as "http://10.0.0.1:2380". It must include this member.
	// The scheme is "https" if TLS is set, and "http" otherwise.
	Peers map[uint64]string
	// Listener accepts the connections of the other members. It is closed when the member stops. If
	// it is nil, the member listens on the host and port of its own URL.
	Listener net.Listener
	// Dial opens a connection to addr, the host and port of another member's URL. It must be safe
	// for concurrent use. If it is nil, TCP is used.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS is used both to accept and to open connections. To authenticate the members, set
	// Certificates, RootCAs, ClientCAs and ClientAuth. If it is nil, traffic is neither encrypted
	// nor authenticated.
	TLS *tls.Config
	// Fabrics lists the ways to carry messages, in order of preference. The default is "udp", then
	// "stream". If Dial is set, the default is "stream" alone, so that all traffic uses the
	// program's connections.
	Fabrics []string
	// Dir is the directory for all state files of the transport. It is created if necessary. It
	// belongs to one member, should be on the disk that holds raft's log, and must be kept for as
	// long as that log.
	Dir string
	// Logger receives the transport's log. If it is nil, nothing is logged.
	Logger *zap.Logger
}
