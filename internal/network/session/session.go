package session

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

// A Port is this member's endpoint for udp, shared memory or RDMA. These fabrics need a session
// with each peer, whose keys and addresses are negotiated over the control streams.
// A Port is safe for concurrent use.
type Port interface {
	fabric.Port
	// Address returns the port's local address, for display.
	Address() string
	// Offer returns the parameters that are advertised to peers.
	Offer() bootstrap.Offer
	// Connect sets up a session with a peer, replacing any session that has different keys.
	// Canceling ctx aborts the call.
	Connect(ctx context.Context, peer fabric.MemberID, s bootstrap.Session) error
	Disconnect(fabric.MemberID)
	// SetGate enables or disables the use of the session with a peer.
	SetGate(id fabric.MemberID, open bool)
}

// Config holds the settings of the udp, shm and verbs fabrics. Some fields apply to only one of
// them.
type Config struct {
	Self          fabric.MemberID
	Incarnation   uint64
	TicketTimeout time.Duration
	Spin          time.Duration
	RowInterval   time.Duration

	// ShmDir is the directory of the sockets through which members on one host set up shared
	// memory.
	ShmDir string

	// RDMA selects the device that verbs uses.
	RDMA verbs.Device

	// ListenUDP and AdvertiseUDP are empty unless they were configured.
	ListenUDP    string
	AdvertiseUDP string
	// PeerListeners holds the host:port of each TCP listener for peers. It is nil if they are unknown.
	PeerListeners []string
	URLs          bootstrap.URLs
	// Priority is the socket priority of outgoing datagrams. Zero leaves it unset.
	Priority int
	// Lookup resolves a host name to IP addresses.
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// SettingNames maps the fields of mesh.Config to the names that errors use instead. It may be nil.
	SettingNames map[string]string
}

// setting returns the name by which the user knows a field of mesh.Config.
func (cfg *Config) setting(field string) string { return cmp.Or(cfg.SettingNames[field], field) }

// sharedKey returns the key of a shm or verbs session. Both members need the same one, and take that
// of the direction from the lower ID to the higher.
func (cfg *Config) sharedKey(peer fabric.MemberID, keys bootstrap.Keys) []byte {
	if cfg.Self < peer {
		return keys.Send
	}
	return keys.Recv
}

// ErrOtherHost means that shared memory is unavailable because the peer runs on another host. It
// does not indicate a fault.
var ErrOtherHost = errors.New("the peer runs on another host")

// A TemporaryError wraps an error that may go away without intervention, so the caller should
// retry.
type TemporaryError struct{ error }

func (e TemporaryError) Unwrap() error { return e.error }
