package orderedgroup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/bench/hostproc"
	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/netns"
)

// probes are the small messages whose latency is measured during a large one.
var probes = step{Op: opLoad, Size: 64, Interval: 20 * time.Millisecond}

var largeMetrics = []measure.Metric{
	{Name: "seconds", Title: "Time until all receivers have a large message", Less: true},
	{Name: "tcp_in_turn_seconds"},
	{Name: "small_p50_ms", Of: "p50_ms"},
	{Name: "small_p99_ms", Of: "p99_ms"},
	{Name: "exclusions", Stat: "sum"},
}

func (c *Config) large(ctx context.Context) (r measure.Result, err error) {
	network, err := netns.New(ctx, 1+c.Receivers)
	if err != nil {
		return r, err
	}
	defer network.Close()
	if err := network.LimitRate(ctx, float64(c.RateMbit)*1e6); err != nil {
		return r, err
	}
	inTurn, begin := make([]float64, 1+c.Receivers), time.Now()
	for i := 1; i <= c.Receivers; i++ {
		if err := copyOverTCP(ctx, network, i, c.MessageMiB<<20); err != nil {
			return r, fmt.Errorf("send over plain TCP: %w", err)
		}
		inTurn[i] = time.Since(begin).Seconds()
	}
	name := fmt.Sprintf("%d MiB at %d Mbit/s (emulated)", c.MessageMiB, c.RateMbit)
	return c.compare(name, fmt.Sprint(c.Receivers, " receivers"), "1 receiver", largeMetrics, func(many bool) (measure.Numbers, error) {
		receivers := 1
		if many {
			receivers = c.Receivers
		}
		n, err := c.withGroup(ctx, 1+receivers, network, c.sendLarge)
		if err == nil {
			n["tcp_in_turn_seconds"] = inTurn[receivers]
		}
		return n, err
	})
}

// copyOverTCP sends size bytes from member 0 to member i, and waits until they have arrived.
func copyOverTCP(ctx context.Context, network *netns.Network, i, size int) error {
	ctx, cancel := context.WithTimeout(ctx, lifetime)
	defer cancel()
	l, err := hostproc.ListenIn(&network.Hosts, i)
	if err != nil {
		return err
	}
	defer l.Close()
	out, err := netns.Inside(network.Path(0), func() (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
	})
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { out.Close() })
	in, err := l.Accept()
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { in.Close() })
	go func() { _, _ = io.Copy(out, randomData(size)) }() // A failure makes the read fail too.
	_, err = io.CopyN(io.Discard, in, int64(size))
	return err
}

// sendLarge lets the first member send a large message, and small ones at the same time.
func (c *Config) sendLarge(g group) (measure.Numbers, error) {
	if _, err := g.open(); err != nil {
		return nil, err
	}
	if _, err := g[:1].do(probes); err != nil {
		return nil, err
	}
	begin := time.Now()
	all, err := g.do(step{Op: opLarge, Size: c.MessageMiB << 20})
	if err != nil {
		return nil, err
	}
	n := all[0]
	n["exclusions"] = all.Of("exclusions").Stat("sum")
	n["seconds"] = time.UnixMicro(int64(all.Of("delivered_at").Stat("max"))).Sub(begin).Seconds()
	return n, checkDigests(all)
}

func (m *member) large(s step) (measure.Numbers, error) {
	before := m.group.State().Exclusions
	if m.ID == 1 {
		m.background(func() error {
			_, err := m.group.SendLarge(m.ctx, fabric.ClassAgreed, randomData(s.Size))
			return err
		})
	}
	for {
		e, err := m.group.Receive(m.ctx)
		if err != nil {
			return nil, err
		}
		if e.Large == nil {
			continue
		}
		n, at, exclusions := measure.Numbers{}, time.Now(), m.group.State().Exclusions-before
		if m.ID == 1 {
			if n, err = m.endLoad(s); err != nil {
				return nil, err
			}
		}
		n["delivered_at"], n["exclusions"] = float64(at.UnixMicro()), float64(exclusions)
		n["digest"], err = digestOf(e.Large)
		return n, errors.Join(err, e.Large.Close())
	}
}
