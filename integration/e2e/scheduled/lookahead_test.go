//go:build long

package scheduled

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	roundTrip = 4 * time.Millisecond
	pairs     = 5
	warmUp    = time.Second
	measured  = 100 // messages measured per run
	// maxRatio bounds the delivery latency with lookahead as a fraction of the latency without it.
	// Lookahead means that idle members announce in advance that they will not send. A message can
	// then be delivered in total order after half a round trip instead of a full one, so the ideal
	// ratio is 0.5.
	maxRatio = 0.7
)

// times holds latencies from the call of Send until Receive returns.
type times struct{ others, sender []time.Duration }

func (t *times) add(more times) {
	t.others, t.sender = append(t.others, more.others...), append(t.sender, more.sender...)
}

func median(all []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(all))[len(all)/2].Round(time.Microsecond)
}

// compare returns the ratio of the receivers' median latencies, and a description of all medians.
func compare(with, without times) (ratio float64, text string) {
	a, b := median(with.others), median(without.others)
	ratio = float64(a) / float64(b)
	return ratio, fmt.Sprintf("receivers: %v with lookahead, %v without, ratio %.2f; sender: %v and %v",
		a, b, ratio, median(with.sender), median(without.sender))
}

// With lookahead, idle members promise in advance not to send. Receivers must then deliver a single
// sender's message on arrival, without waiting to hear from each other.
func TestAnnouncingIdlenessInAdvanceReducesOrderedDeliveryLatency(t *testing.T) {
	network, err := netns.NewEmulated(t.Context(), members)
	if errors.Is(err, guard.ErrUnavailable) {
		testenv.SkipOrFail(t, err.Error(), testenv.TUN()...)
	}
	check(t, err)
	t.Cleanup(func() { network.Close() })
	network.Set(netns.Shape{Delay: roundTrip / 2})

	var with, without times
	for pair := range pairs {
		run := map[bool]times{}
		for _, ahead := range []bool{pair%2 == 0, pair%2 != 0} {
			run[ahead] = measure(t, network, ahead)
		}
		_, text := compare(run[true], run[false])
		t.Logf("pair %d: %s", pair+1, text)
		with.add(run[true])
		without.add(run[false])
	}
	ratio, text := compare(with, without)
	t.Logf("medians of %d messages each, round trip %v: %s", len(with.sender), roundTrip, text)
	if ratio > maxRatio {
		t.Errorf("the ratio of the delivery latencies with and without lookahead is %.2f, want at most %v", ratio, maxRatio)
	}
}

// measure opens a new group and returns the latencies of messages from its first member.
func measure(t *testing.T, network *netns.Emulated, ahead bool) (all times) {
	g := open(t, ahead, func(i int, cfg udp.Config, h fabric.Handler) (*udp.Port, error) {
		cfg.Listen = netns.Host(i) + ":0"
		return netns.Inside(network.Path(i), func() (*udp.Port, error) { return udp.New(cfg, h) })
	})
	defer g.close()
	for begin := time.Now(); time.Since(begin) < warmUp; {
		g.send(0)
	}
	for range measured {
		took := g.send(0)
		all.add(times{others: took[1:], sender: took[:1]})
	}
	return all
}
