package session

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

type udpPort struct {
	*udp.Port
	cfg Config
}

// A udp link that goes down loses its frames. A silent link therefore stays up for as long as a frame may
// wait for its acknowledgment, within these bounds. The upper one is the idle timeout of the stream fabric.
const (
	minIdleTimeout = 2 * time.Second
	maxIdleTimeout = 5 * time.Second
)

// OpenUDP opens the udp fabric on the configured address, or by default on the address of a peer
// listener.
func OpenUDP(cfg Config, h fabric.Handler) (Port, error) {
	addr, err := cfg.listenAddress()
	if err != nil {
		return nil, err
	}

	port, err := udp.New(udp.Config{
		Self:          cfg.Self,
		Listen:        addr,
		Priority:      cfg.Priority,
		TicketTimeout: cfg.TicketTimeout,
		IdleTimeout:   min(max(cfg.TicketTimeout, minIdleTimeout), maxIdleTimeout),
		Spin:          max(cfg.Spin, 0), // For udp, 0 already disables polling.
		RowInterval:   cfg.RowInterval,
	}, h)
	switch {
	case errors.Is(err, udp.ErrFIPS):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("bind udp %s: %w: set %s to a free address of this host",
			addr, err, cfg.setting("ListenUDP"))
	}
	return &udpPort{Port: port, cfg: cfg}, nil
}

func (s *udpPort) Address() string { return s.LocalAddr().String() }

func (s *udpPort) Offer() bootstrap.Offer {
	offer := s.cfg.addressOffer(s.LocalAddr())
	offer.Wire = udp.WireVersion
	return offer
}

func (s *udpPort) Connect(ctx context.Context, peer fabric.MemberID, with bootstrap.Session) error {
	if with.Offer.Wire != udp.WireVersion {
		return fmt.Errorf("the peer uses udp wire version %d, this member version %d: "+
			"the stream fabric is used until both run the same release", with.Offer.Wire, udp.WireVersion)
	}

	addr, err := s.cfg.resolve(ctx, s.LocalAddr().Addr(), with)
	if err != nil {
		return err
	}

	return s.Port.Connect(peer, udp.Session{
		Addr:            addr,
		PeerIncarnation: with.Incarnation,
		SendKey:         with.Send,
		RecvKey:         with.Recv,
		SendIndex:       with.SendIndex,
		RecvIndex:       with.RecvIndex,
	})
}
