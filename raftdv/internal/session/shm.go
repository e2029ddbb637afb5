package session

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
)

type shmPort struct {
	*shm.Port
	self fabric.MemberID
	mine bootstrap.Offer
}

// OpenShm opens shared memory, in which members of one host and user meet.
//
// It is used under TLS as well. The memory has no name, is handed to the one
// process that proves to know the key of the control streams, and can be read
// by nobody who could not read the members' own memory.
func OpenShm(cfg Config, h fabric.Handler) (Port, error) {
	host := shm.HostID()
	if host == "" {
		return nil, shm.ErrUnsupported
	}
	port, err := shm.New(shm.Config{Dir: cfg.ShmDir, Options: shm.Options{
		Self: cfg.Self, Incarnation: cfg.Incarnation, TicketTimeout: cfg.TicketTimeout, Spin: cfg.Spin, RowInterval: cfg.RowInterval,
	}}, h)
	if err != nil {
		return nil, err
	}
	return &shmPort{port, cfg.Self, bootstrap.Offer{
		Addr: port.Socket(), Host: host, User: os.Getuid(), MaxFrame: port.Capabilities().MaxFrame,
	}}, nil
}

func (s *shmPort) Address() string { return s.Socket() }

// Given: without a directory that was given there is no shared memory.
func (s *shmPort) Given() bool { return true }

func (s *shmPort) Offer() bootstrap.Offer { return s.mine }

func (s *shmPort) Connect(_ context.Context, peer fabric.MemberID, with bootstrap.Session) error {
	theirs := with.Offer
	switch {
	case theirs.Host != s.mine.Host:
		return ErrElsewhere
	case theirs.User != s.mine.User:
		return fmt.Errorf("the peer runs as user %d, this member as user %d: run both as one user, or leave shm out", theirs.User, s.mine.User)
	case filepath.Dir(theirs.Addr) != filepath.Dir(s.mine.Addr): // a peer does not send this member to sockets elsewhere
		return fmt.Errorf("the peer is met in %q, this member in %q: give both the same --dv-shm-dir", filepath.Dir(theirs.Addr), filepath.Dir(s.mine.Addr))
	case theirs.MaxFrame < s.mine.MaxFrame:
		return fmt.Errorf("the peer takes frames of at most %d bytes, this member sends up to %d", theirs.MaxFrame, s.mine.MaxFrame)
	}
	key := with.Recv
	if s.self < peer {
		key = with.Send
	}
	return s.Port.Connect(peer, shm.Session{PeerIncarnation: with.Incarnation, Address: theirs.Addr, Key: key})
}
