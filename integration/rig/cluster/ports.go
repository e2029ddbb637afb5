package cluster

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"sync"
)

const (
	// Ports are chosen below the kernel's ephemeral range, so that an outgoing connection cannot
	// take the port of a member that is temporarily down.
	lowPort, highPort = 11000, 31000
	portTries         = 2000
)

// reservations holds an io.Closer for each port that this process has reserved.
var reservations sync.Map

// FreePort reserves and returns a port on 127.0.0.1 that is free for TCP and UDP. No other caller gets
// it, in this or another process, even while nothing listens on it.
func FreePort() (int, error) {
	for range portTries {
		// use only even ports, so that the following odd port stays free for the member's sidecar
		p := lowPort + 2*rand.IntN((highPort-lowPort)/2)
		reservation, err := reservePort(p)
		if err != nil {
			continue
		}

		if bindable(p) && bindable(p+1) {
			reservations.Store(p, reservation)
			return p, nil
		}
		reservation.Close()
	}
	return 0, fmt.Errorf("no free port of 127.0.0.1 in %d-%d after %d tries", lowPort, highPort, portTries)
}

// reservePort fails if any process has reserved the port. The reservation is an abstract Unix socket, which
// belongs to the network namespace as the port does, and ends with its process.
func reservePort(p int) (io.Closer, error) {
	return net.ListenPacket("unixgram", fmt.Sprint("@raftdv-port-", p))
}

func releasePort(p int) {
	if reservation, ok := reservations.LoadAndDelete(p); ok {
		reservation.(io.Closer).Close()
	}
}

func bindable(port int) bool {
	addr := fmt.Sprintf("127.0.0.1:%d", port)
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	l.Close()
	c, err := net.ListenPacket("udp", addr)
	if err != nil {
		return false
	}
	c.Close()
	return true
}
