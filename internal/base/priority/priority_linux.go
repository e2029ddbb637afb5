package priority

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// Set sets the priority of the socket fd. Setting IP_TOS afterwards overwrites it.
func Set(fd uintptr, priority int) error {
	if err := unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY, priority); err != nil {
		return fmt.Errorf("%w: use 1 to 6, or grant the process CAP_NET_ADMIN", err)
	}
	return nil
}

// Check returns an error if this process may not use the priority.
func Check(priority int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open a socket: %w", err)
	}
	defer unix.Close(fd)

	return Set(uintptr(fd), priority)
}
