package shm

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric/internal/onesided"
)

// These errors explain why a port could not be opened or a handshake failed. Test for them with
// errors.Is.
var (
	// ErrUnsupported means that the operating system lacks sealed shared memory or eventfd.
	ErrUnsupported = fmt.Errorf("the shm fabric requires Linux; use the stream or udp fabric: %w",
		errors.ErrUnsupported)
	// ErrDirectory means that Config.Dir is inaccessible or insecure.
	ErrDirectory = errors.New("cannot use the shared-memory socket directory")
	// ErrInUse means that another process has opened a port with the same member ID and directory.
	ErrInUse = errors.New("another process is using this member ID in this directory; stop it first")
	// errForeignUser means that the peer process runs as a different user.
	errForeignUser = errors.New("peer process belongs to another user")
	// errBadMemory means that a peer sent a file descriptor that is not an eventfd or a sealed
	// memfd of the declared size.
	errBadMemory = fmt.Errorf("%w: invalid shared-memory descriptor", onesided.ErrProtocol)
)
