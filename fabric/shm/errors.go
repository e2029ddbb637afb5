package shm

import (
	"errors"
	"fmt"

	"github.com/raftdv/dv/fabric/internal/onesided"
)

// Reasons for which a port cannot be opened or a peer is not met, beside those of package onesided.
var (
	// ErrUnsupported: this system has no sealed shared memory or no eventfd.
	ErrUnsupported = fmt.Errorf("shared memory between processes needs Linux; use the stream or udp fabric: %w", errors.ErrUnsupported)
	// ErrDirectory: the directory where members meet cannot be trusted or used.
	ErrDirectory = errors.New("directory where members meet cannot be used")
	// ErrInUse: another process is this member already.
	ErrInUse = errors.New("another process is this member in this directory; stop it first")
	// ErrForeignUser: the process at the other end runs as another user.
	ErrForeignUser = errors.New("process of another user")
	// ErrBadMemory: a file descriptor that is not sealed memory of the size stated,
	// or no event.
	ErrBadMemory = fmt.Errorf("%w: memory is not what was stated", onesided.ErrProtocol)
)
