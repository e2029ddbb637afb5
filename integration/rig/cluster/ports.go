package cluster

import (
	"fmt"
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

var taken struct {
	sync.Mutex
	ports map[int]bool
}

// FreePort returns a port on 127.0.0.1 that is free for TCP and UDP and that this process has not
// already reserved.
func FreePort() (int, error) {
	taken.Lock()
	defer taken.Unlock()
	if taken.ports == nil {
		taken.ports = map[int]bool{}
	}
	for range portTries {
		// use only even ports, so that the following odd port stays free for the member's sidecar
		p := lowPort + 2*rand.IntN((highPort-lowPort)/2)
		if !taken.ports[p] && bindable(p) && bindable(p+1) {
			taken.ports[p] = true
			return p, nil
		}
	}
	return 0, fmt.Errorf("no free port of 127.0.0.1 in %d-%d after %d tries", lowPort, highPort, portTries)
}

func releasePort(p int) {
	taken.Lock()
	defer taken.Unlock()
	delete(taken.ports, p)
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
