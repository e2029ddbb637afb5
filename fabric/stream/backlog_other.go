//go:build !linux

package stream

import "net"

// kernelQueue returns nil, because this platform does not report the length of a socket's queue.
func kernelQueue(_, _ net.Conn) func() int { return nil }
