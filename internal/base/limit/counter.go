package limit

import (
	"fmt"
	"net/netip"
	"sync"
)

// A Counter limits the concurrent uses of a resource, in total and for each client, so that one
// client cannot lock out the others. It is safe for concurrent use.
type Counter struct {
	// Name is the plural noun by which errors refer to the uses.
	Name string
	// Total and PerClient are the limits.
	Total     int
	PerClient int

	mu       sync.Mutex // guards the fields below
	used     int
	byClient map[string]int // has no zero entries
}

// Acquire counts one use by client, or returns an error if a limit has been reached. It never waits.
func (c *Counter) Acquire(client string) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case c.byClient[client] >= c.PerClient:
		return fmt.Errorf("limit of %d %s per client reached for %s: close one of them", c.PerClient, c.Name, client)
	case c.used >= c.Total:
		return fmt.Errorf("limit of %d %s reached: close one of them", c.Total, c.Name)
	}

	if c.byClient == nil {
		c.byClient = map[string]int{}
	}
	c.used++
	c.byClient[client]++
	return nil
}

// Release ends a use that Acquire has counted.
func (c *Counter) Release(client string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.used--
	c.byClient[client]--
	if c.byClient[client] == 0 {
		delete(c.byClient, client)
	}
}

// InUse returns the current number of uses.
func (c *Counter) InUse() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.used
}

// Client returns the name under which a Counter should count a remote address of the form ip:port.
// IPv6 addresses are grouped by /64 network, because one host can use many of them. All addresses
// of other forms, such as those of Unix sockets, share one name.
func Client(remoteAddr string) string {
	from, err := netip.ParseAddrPort(remoteAddr)
	if err != nil {
		return "local"
	}

	addr := from.Addr().Unmap()
	if addr.Is4() {
		return addr.String()
	}

	const networkBits = 64
	network, _ := addr.Prefix(networkBits) // This cannot fail for an IPv6 address.
	return network.String()
}
