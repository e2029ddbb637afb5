package session

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
)

// Port is a fabric whose sessions are what the two control streams of a pair of members agree on.
// All methods may be called concurrently.
type Port interface {
	fabric.Port
	// Address is where this member is reached, for people.
	Address() string
	// Given reports whether the address was given explicitly.
	Given() bool
	// Offer is what peers are told.
	Offer() bootstrap.Offer
	// Connect asks for a session with a peer, until ctx ends. It replaces one that was made of other keys.
	Connect(ctx context.Context, peer fabric.MemberID, s bootstrap.Session) error
	Disconnect(fabric.MemberID)
	// SetGate says whether the session may be used.
	SetGate(id fabric.MemberID, open bool)
}

// Config is what all fabrics need, and what one of them does.
type Config struct {
	Self          fabric.MemberID
	Incarnation   uint64
	TicketTimeout time.Duration
	Spin          time.Duration
	RowInterval   time.Duration

	// ShmDir is where members of one host meet.
	ShmDir string

	// RDMA says which device verbs uses.
	RDMA verbs.Device

	// ListenUDP and AdvertiseUDP are "" unless they were given. PeerListener is the address of the listener for
	// peers, "" if it is not known, and URLs are this member's peer URLs.
	ListenUDP, AdvertiseUDP, PeerListener string
	URLs                                  types.URLs
	// UDPPriority marks datagrams, 0 does not.
	UDPPriority int
	// Lookup asks the name service for the addresses of a host.
	Lookup func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// ErrElsewhere says that the peer runs on another host: there is no shared memory, and nothing is wrong.
var ErrElsewhere = errors.New("the peer runs on another host")

// PassingError wraps a reason that may pass by itself.
type PassingError struct{ error }

func (e PassingError) Unwrap() error { return e.error }
