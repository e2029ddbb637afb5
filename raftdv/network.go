package raftdv

import (
	"context"
	"crypto/tls"
	"net"

	"go.uber.org/zap"
)

// Network describes how a member reaches the other members of its cluster, and where the transport
// keeps its state.
//
// Peers is not an access list. As with etcd's rafthttp, whoever can connect to the listener can send
// raft messages, and can thereby read and replace the replicated data. ClusterID is not a secret. Keep
// others out with mutual TLS from a CA that certifies only members, or with the program's own
// authentication in Listener and Dial. A removed member is refused under its own ID while the cluster
// has a leader, but can claim another one for as long as its credentials are valid.
//
// A [Node] that has missed a configuration change must hear from a leader that it does not know. It
// therefore accepts up to 16 unknown members, and dials the URLs that they announce. They take no
// part in relays or in the audit, and are dropped within 5s if they do not respond. A host of
// package multiraft accepts no unknown hosts. SECURITY.md has the details.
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
	// for concurrent use. If it is nil, TCP is used. addr may have been announced by an unknown
	// member; return an error to refuse it.
	//
	// Return an error that matches syscall.ECONNREFUSED if, and only if, no member listens at addr.
	// The failure of that member is then detected at once. After any other error, it is detected by
	// the member's silence.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS is used both to accept and to open connections. To authenticate the members, set
	// Certificates, RootCAs, ClientCAs and ClientAuth. ClientAuth must then be
	// tls.RequireAndVerifyClientCert. If TLS is nil, members are not authenticated and their
	// connections are not encrypted.
	//
	// The audit verifies the signing keys that a member forwards for another one with RootCAs. It
	// accepts a key only from its owner if RootCAs is nil or verification is customized.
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
