package mesh

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/url"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/network"
)

// The names of the fabrics, for Config.Fabrics and in reports of routes.
const (
	// FabricShm shares memory between members on one host. It requires Config.ShmDir.
	FabricShm = "shm"
	// FabricVerbs uses RDMA. It requires a binary that was built with the tag verbs.
	FabricVerbs = "verbs"
	// FabricUDP carries encrypted datagrams.
	FabricUDP = "udp"
	// FabricStream uses the control streams, which are the connections to the members' URLs.
	FabricStream = "stream"
	// FabricRelay is the route to a peer through other members. It cannot be listed in
	// Config.Fabrics.
	FabricRelay = "relay"
	// FabricBulk consists of further TCP connections. If Config.Priority is set, they lack it and carry the bulk
	// lane. Otherwise only raftdv.Node and etcd-dv have them, for large entries. It is never a route, and cannot
	// be listed in Config.Fabrics.
	FabricBulk = "bulk"
)

// Config describes how a member reaches the other members of its cluster. Only Peers is required.
// The zero value of every other field selects its default.
//
// Peers is not an access list, and ClusterID is not a secret. Keep others out with mutual TLS from a
// CA that certifies only members, or with the program's own authentication in Listener and Dial.
type Config struct {
	// ClusterID identifies the cluster. Members with different values refuse each other.
	ClusterID uint64
	// Peers maps member IDs to URLs such as "http://10.0.0.1:2380". It must include this member.
	// The scheme is "https" if TLS is set, and "http" otherwise.
	Peers map[fabric.MemberID]string

	// Listener accepts the connections of the other members, and must not add TLS. It is closed when
	// the member stops or fails to start. By default, the member listens on the host and port of its
	// own URL.
	Listener net.Listener
	// Dial opens a connection to addr, the host and port of another member's URL. As with net.Dialer,
	// ctx limits only the dial. Dial must be safe for concurrent use. The default is TCP.
	//
	// Return an error that matches syscall.ECONNREFUSED if, and only if, no member listens at addr.
	// The failure of that member is then detected at once. After any other error, it is detected by
	// the member's silence.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS is used both to accept and to open connections, including relayed ones. To authenticate the
	// members, set Certificates, RootCAs and ClientCAs, and set ClientAuth to
	// tls.RequireAndVerifyClientCert. A member's certificate must be valid for the host of its URL.
	// If TLS is nil, members are not authenticated and the stream fabric is not encrypted.
	// docs/library/network.md says which weaker settings are refused, and how to renew certificates.
	TLS *tls.Config
	// Verify, if not nil, returns an error unless the certificate at the other end of a connection
	// belongs to the given member. It is called concurrently, for dialed and accepted connections, and
	// requires TLS. Set it if host names do not tell the members apart, for example because they share
	// a host, or because TLS sets ServerName or InsecureSkipVerify.
	Verify func(member fabric.MemberID, state tls.ConnectionState) error

	// Fabrics lists the ways to carry frames, in order of preference. Each peer is reached over the
	// first one that works. The default is shm if ShmDir is set, then udp unless Dial is set, and
	// then stream. The names are [FabricShm], [FabricVerbs], [FabricUDP] and [FabricStream].
	Fabrics []string
	// ShmDir is the directory in which members on one host find each other to share memory. It must
	// be an absolute path on a local file system, and all these members must use the same directory
	// and run as the same user. It is created with mode 0700.
	ShmDir string
	// RDMA selects and configures the device of the verbs fabric, which is experimental.
	RDMA verbs.Device
	// ListenUDP is the host:port that the udp fabric binds. The default is the listener's address.
	// If the member's URL has another port than the listener, peers connect through a proxy that may
	// not forward UDP, so udp is then used only if ListenUDP or AdvertiseUDP is set.
	ListenUDP string
	// AdvertiseUDP is the host:port to which peers send datagrams. The default is the host of the
	// member's URL with the port that the udp fabric has bound.
	AdvertiseUDP string
	// Priority is the socket priority (SO_PRIORITY) of the udp fabric, the control streams and the relay
	// connections, by which a queueing discipline such as taprio can schedule them. Snapshots and other
	// frames in the bulk lane then use [FabricBulk], if the peer has a priority too and needs no relay.
	// Large frames wait in the process, so that urgent ones find only a short queue in the kernel.
	// Priorities need Linux, and those from 7 to 15 need CAP_NET_ADMIN. The default of 0 marks nothing.
	// Time-triggered networks are experimental; see docs/operators/time-triggered.md.
	Priority int
	// Spin is how long the receivers of udp, shm and verbs busy-poll before they block. A negative
	// value disables polling. By default udp does not poll, and shm polls for 20µs where that helps.
	Spin time.Duration

	// DisableRelays prevents this member from using relays and from acting as one. By default, two
	// members that cannot reach each other communicate through members that can, in a cluster of up
	// to 32 members.
	DisableRelays bool
	// ControlTimeout is how long the control stream from a peer may be silent before udp, shm and
	// verbs are no longer used with that peer. The default is 1s.
	ControlTimeout time.Duration
	// AckTimeout is how long a frame may remain unacknowledged before it is reported lost. The
	// default is 2s. A silent udp link goes down after the same time, but within 2s to 5s.
	AckTimeout time.Duration
	// RetryInterval is the delay before an incompatible peer is dialed again, and before a failed
	// DNS lookup is repeated. The default is 2s.
	RetryInterval time.Duration

	// Logger receives the log of the mesh and of the package that runs on it. By default, the mesh
	// logs nothing, and warnings about TLS go to slog.Default.
	Logger *slog.Logger
}

// WithDefaults returns c with the defaults of Fabrics, Logger and the timeouts filled in.
func (c Config) WithDefaults() Config { return Config(network.Config(c).WithDefaults()) }

// Validate returns an error that lists every problem of c and how to fix it. It accesses neither
// the network nor the file system.
func (c Config) Validate() error { return network.Config(c).Validate() }

// ParseURL parses the URL of a member. It returns an error unless the URL could be listed in Peers.
func (c Config) ParseURL(text string) (url.URL, error) { return network.Config(c).ParseURL(text) }
