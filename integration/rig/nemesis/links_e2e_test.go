//go:build e2e

package nemesis

import (
	"errors"
	"net"
	"testing"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func TestImpairmentFailsUnlessMembersUseTheNetwork(t *testing.T) {
	s, _ := idleScene()
	network, err := netns.NewEmulated(t.Context(), s.size)
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.TUN()...)
	}
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	s.site.Emulated = network
	s.site.Config.Needs |= site.EmulatedLinks

	delay := timeline.Step{Fault: timeline.Delay, Target: "m1<->m2", Delay: ms}
	in := mustInject(t.Context(), t, s, delay)
	conn, err := netns.Inside(network.Path(0), func() (net.Conn, error) {
		return net.Dial("udp", net.JoinHostPort(netns.Host(1), "9"))
	})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := in.Heal(); !errors.Is(err, errNoTraffic) {
		t.Errorf("without traffic, Heal() = %v, want %v", err, errNoTraffic)
	}

	in = mustInject(t.Context(), t, s, delay)
	if _, err := conn.Write([]byte("packet")); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the packet has entered the network", func() bool { return network.Packets() > 0 })
	if _, err := in.Heal(); err != nil {
		t.Errorf("with traffic, Heal() = %v", err)
	}
}
