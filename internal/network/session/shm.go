package session

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

type shmPort struct {
	*shm.Port
	cfg  Config
	mine bootstrap.Offer
}

// OpenShm opens the shared-memory fabric, which connects members that run on the same host as the
// same user.
//
// The fabric is used even if the peer URLs use TLS. The memory is anonymous and is passed only to
// the process that proves knowledge of the session key, so only a process that can already read the
// members' memory can read it.
func OpenShm(cfg Config, h fabric.Handler) (Port, error) {
	host := shm.HostID()
	if host == "" {
		return nil, shm.ErrUnsupported
	}

	options := shm.Options{
		Self:          cfg.Self,
		Incarnation:   cfg.Incarnation,
		TicketTimeout: cfg.TicketTimeout,
		Spin:          cfg.Spin,
		RowInterval:   cfg.RowInterval,
	}
	port, err := shm.New(shm.Config{Dir: cfg.ShmDir, Options: options}, h)
	if err != nil {
		return nil, err
	}

	mine := bootstrap.Offer{
		Addr:     port.Socket(),
		Host:     host,
		User:     os.Getuid(),
		MaxFrame: port.Capabilities().MaxFrame,
	}
	return &shmPort{Port: port, cfg: cfg, mine: mine}, nil
}

func (s *shmPort) Address() string { return s.Socket() }

func (s *shmPort) Offer() bootstrap.Offer { return s.mine }

func (s *shmPort) Connect(_ context.Context, peer fabric.MemberID, with bootstrap.Session) error {
	theirs := with.Offer
	switch {
	case theirs.Host != s.mine.Host:
		return ErrOtherHost
	case theirs.User != s.mine.User:
		return fmt.Errorf("cannot share memory: the peer runs as user %d, this member as user %d: "+
			"run both as one user, or remove shm from %s", theirs.User, s.mine.User, s.cfg.setting("Fabrics"))
	case filepath.Dir(theirs.Addr) != filepath.Dir(s.mine.Addr):
		// Accept only a socket in the configured directory, so that a peer cannot direct this
		// member to arbitrary sockets.
		return fmt.Errorf("the peer uses the shm directory %q, this member uses %q: give both the same %s",
			filepath.Dir(theirs.Addr), filepath.Dir(s.mine.Addr), s.cfg.setting("ShmDir"))
	case theirs.MaxFrame < s.mine.MaxFrame:
		return fmt.Errorf("the peer accepts frames of at most %d bytes, but this member sends up to %d",
			theirs.MaxFrame, s.mine.MaxFrame)
	}

	key := s.cfg.sharedKey(peer, with.Keys)
	return s.Port.Connect(peer, shm.Session{PeerIncarnation: with.Incarnation, Address: theirs.Addr, Key: key})
}
