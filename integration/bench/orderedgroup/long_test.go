//go:build long

package orderedgroup

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/measure"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/testenv"
)

func must[T any](t *testing.T) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// Three members with the default settings and a state of 64 MiB are connected at 100 Mbit/s, so a state
// transfer would take 5.4 s. Two of them pause in turn while the first sends, and then the first crashes.
func TestGroupSurvivesTwoPausesAndACrashOnLimitedLinks(t *testing.T) {
	testenv.Require(t, append(testenv.Bridges(), testenv.Programs("tc")...)...)
	network := must[*netns.Network](t)(netns.New(t.Context(), 3))
	defer network.Close()
	if err := network.LimitRate(t.Context(), 100e6); err != nil {
		t.Fatal(err)
	}

	c := Default()
	c.Command = []string{os.Args[0], memberArg}
	c.Dir = t.TempDir()
	for _, pause := range []time.Duration{300 * time.Millisecond, 500 * time.Millisecond} {
		n, err := c.withGroup(t.Context(), 3, network, func(g group) (measure.Numbers, error) { return pauseTwiceAndCrash(g, pause) })
		if err != nil {
			t.Fatal(err)
		}

		t.Logf("pauses of %v: %v", pause, n)
		if n["restores"] != 0 || n["catch_ups"] < 2 {
			t.Errorf("pauses of %v cost %v restores and %v catch-ups, want 0 and at least 2", pause, n["restores"], n["catch_ups"])
		}
	}
}

func pauseTwiceAndCrash(g group, pause time.Duration) (measure.Numbers, error) {
	// The time between the faults is far too short for a state transfer.
	const between = time.Second

	if err := g.openWithState(64 << 20); err != nil {
		return nil, err
	}
	if _, err := g[:1].do(joinLoad); err != nil {
		return nil, err
	}

	survivors := g[1:]
	for _, p := range survivors {
		time.Sleep(between)
		if err := p.Signal(syscall.SIGSTOP); err != nil {
			return nil, err
		}
		time.Sleep(pause)
		if err := p.Signal(syscall.SIGCONT); err != nil {
			return nil, err
		}
	}
	time.Sleep(between)
	g[0].Kill()

	// Each survivor sends a message, and waits until it has applied it.
	crash := time.Now()
	sizes, err := survivors.do(step{Op: opConnect, Members: 2}, step{Op: opSize})
	if err != nil {
		return nil, err
	}
	outage := time.Since(crash)

	end, err := survivors.do(step{Op: opDigest, Size: int(sizes.Of("size").Stat("max"))})
	if err != nil {
		return nil, err
	}
	return measure.Numbers{
		"outage_ms": measure.Millis(outage),
		"restores":  end.Of("restores").Stat("sum"),
		"catch_ups": end.Of("catch_ups").Stat("sum"),
	}, checkDigests(end)
}

func TestDurableRowMeasuresBothExamples(t *testing.T) {
	testenv.Require(t, testenv.SlowDisks()...)
	r := runSmall(t, Durable, "tcp")
	for _, n := range []measure.Numbers{r.Ours, r.Base} {
		if n["writes_per_s"] == 0 || n["p50_ms"] < 1 {
			t.Errorf("got %v, want writes that take at least one write to the disk", n)
		}
	}
}
