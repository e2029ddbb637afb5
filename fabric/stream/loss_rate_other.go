//go:build !linux

package stream

import "net"

// newLossMeter returns a meter that counts nothing, because this platform has no TCP_INFO.
func newLossMeter(_, _ net.Conn) lossMeter { return lossMeter{} }
