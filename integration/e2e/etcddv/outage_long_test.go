//go:build long

package etcddv

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// outageLength exceeds the control timeout, but not the idle timeout of udp.
	outageLength = 1200 * time.Millisecond
	// udpSuspended is the logged reason why udp is not used while the peer's URL is silent.
	udpSuspended = "UDP link is disabled because the peer is not responding"
)

// countLogged returns how often the members have logged the given text.
func (c *testCluster) countLogged(text string) (n int) {
	c.t.Helper()
	for _, m := range c.Members() {
		log, err := os.ReadFile(m.LogPath())
		c.check(err)
		n += strings.Count(string(log), text)
	}
	return n
}

// This test needs an idle machine, on which an outage lasts no longer than intended.
func TestUDPOutlastsOutageUnlessTCPStaysBlocked(t *testing.T) {
	const size = 3
	network, err := netns.New(t.Context(), size)
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.Bridges()...)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { network.Close() })

	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Placement: network.Placement})
	for name, links := range map[string][]netns.Link{
		"both directions": netns.Around(0, size),
		"one direction":   netns.OneWay([]int{0}, []int{1, 2}),
	} {
		c.awaitUDP()
		before := c.countLogged(udpSuspended)

		c.check(network.Only(links))
		task.Sleep(t.Context(), outageLength)
		c.check(network.Only(nil))

		task.Sleep(t.Context(), 2*outageLength)
		if n := c.countLogged(udpSuspended) - before; n > 0 {
			t.Errorf("a cut in %s suspended udp %d times", name, n)
		}
	}

	// TCP stays blocked after the next outage. Its connections time out only after 5 s, which would also
	// suspend udp.
	c.awaitUDP()
	before := c.countLogged(udpSuspended)
	closed := c.countLogged("lost control stream")

	c.check(network.Only(netns.Around(0, size)))
	c.check(network.Run(t.Context(), 0, "ip rule add ipproto tcp blackhole"))
	task.Sleep(t.Context(), outageLength/2)
	c.check(network.Only(nil))

	poll.Until(t, "udp is suspended", func() bool { return c.countLogged(udpSuspended) > before })
	if c.countLogged("lost control stream") > closed {
		t.Error("udp was suspended only when a control stream had closed")
	}
}
