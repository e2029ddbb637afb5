//go:build !linux

package stream

import (
	"errors"
	"net"
)

// rawWriter is not supported on this platform, so the writer goroutine makes all writes.
type rawWriter struct{}

func newRawWriter(net.Conn) *rawWriter { return nil }

func (*rawWriter) write([]byte) (int, error) { return 0, errors.ErrUnsupported }

func limitSendQueue(net.Conn) {}
