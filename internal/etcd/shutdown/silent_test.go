package shutdown

import (
	"io"
	"net"
	"testing"
)

// A pipeListener accepts the same connection on every call.
type pipeListener struct {
	net.Listener
	conn net.Conn
}

func (l pipeListener) Accept() (net.Conn, error) { return l.conn, nil }

func TestConnectionReportsWhatItReceives(t *testing.T) {
	const size = 100 << 10

	client, server := net.Pipe()
	go func() {
		defer client.Close()
		_, _ = client.Write(make([]byte, size))
	}()

	received := 0
	conn, err := CloseSilent(pipeListener{conn: server}, func(n int) { received += n }).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	if _, err := io.ReadAll(conn); err != nil || received != size {
		t.Errorf("the connection reported %d bytes, with error %v; want %d", received, err, size)
	}
}
