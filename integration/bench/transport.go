package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/integration/measure"
)

const (
	defaultWindow = 256
	defaultSpin   = 200 * time.Microsecond
	// rttShare is the part of Duration that round trips are measured for.
	rttShare = 0.5
	// openTime is what opening and closing one cell's groups takes, for the
	// estimate.
	openTime = 800 * time.Millisecond
)

// TransportConfig says what RunTransport measures.
type TransportConfig struct {
	Config
	// Window bounds the entries in flight.
	Window int
	// Acks: followers answer with MsgAppResps, and these move the window. Else it moves
	// with what was handed to Process.
	Acks bool
	// Spin is how long the transport's receivers poll in the spinning
	// measurement.
	Spin time.Duration
}

// DefaultTransport has usual values.
func DefaultTransport() TransportConfig {
	return TransportConfig{Config: defaults(BothSchemes, 400*time.Millisecond), Window: defaultWindow, Spin: defaultSpin}
}

// Validate returns all faults at once.
func (c TransportConfig) Validate() error {
	errs := c.validate(minSize, math.MaxInt32)
	if c.Window < 2 {
		errs = append(errs, fmt.Errorf("a window of %d cannot be halved: use 2 or more", c.Window))
	}
	if c.Spin <= 0 {
		errs = append(errs, fmt.Errorf("spinning for %v is none: use a positive time", c.Spin))
	}
	return errors.Join(errs...)
}

// Estimate is about how long RunTransport takes.
func (c TransportConfig) Estimate() time.Duration {
	const roundTripRuns = 3 // rafthttp, the port, and the port with polling receivers
	pair := 2*c.Duration + time.Duration(roundTripRuns*rttShare*float64(c.Duration))
	return time.Duration(len(c.cells(0))) * (time.Duration(c.Pairs)*pair + c.Duration/2 + openTime)
}

func (c TransportConfig) load() load { return load{c.Size, uint64(c.Window), c.Acks} }

// TransportMetrics are the numbers of RunTransport.
var TransportMetrics = []measure.Metric{
	{Name: "deliveries_per_s", Title: "Deliveries per second"},
	{Name: "cpu_us", Title: "CPU time of a delivery", Less: true},
	{Name: "allocs_per_delivery"},
	{Name: "rtt_block_us", Title: "Round trip", Less: true},
	{Name: "rtt_block_p99_us"},
	{Name: "rtt_spin_us", Title: "Round trip with receivers that poll", Less: true},
	{Name: "rtt_spin_p99_us"},
	{Name: "sent", Stat: "sum"},
}

// RunTransport measures and calls report for each port, number of members and
// scheme, as soon as it is known.
func RunTransport(ctx context.Context, cfg TransportConfig, report func(measure.Result)) error {
	if err := cfg.Validate(); err != nil {
		return err
	}
	return cfg.each(ctx, cfg.cells(0), cfg.Estimate(), report, func(c cell, certs *transport.TLSInfo) (measure.Result, error) {
		return runCell(ctx, cfg, c, certs)
	})
}

// transportSystem is a group that is measured. Groups that are open and idle cost a
// little, the same on both systems.
type transportSystem struct {
	*group
	into *measure.System
	rtt  string // how its round trips are called
}

func (s *transportSystem) String() string { return s.sys.name }

func runCell(ctx context.Context, cfg TransportConfig, c cell, certs *transport.TLSInfo) (r measure.Result, err error) {
	null, err := measureHarness(ctx, cfg, c)
	if err != nil {
		return r, err
	}
	ours, base := &measure.System{Name: "port"}, &measure.System{Name: PortRafthttp}
	for range cfg.Pairs {
		ours.Pairs, base.Pairs = append(ours.Pairs, measure.Numbers{}), append(base.Pairs, measure.Numbers{})
	}
	var systems []*transportSystem
	defer func() {
		for _, s := range systems {
			s.close()
		}
	}()
	open := func(sys *system, into *measure.System, rtt string) error {
		g, err := openGroup(ctx, sys, c.members, certs)
		if err == nil {
			systems = append(systems, &transportSystem{g, into, rtt})
		}
		return err
	}
	if err := errors.Join(open(stockSystem(PortRafthttp), base, "rtt_block"), open(c.port.make(0), ours, "rtt_block")); err != nil {
		return r, err
	}
	err = measure.InTurn(cfg.Pairs, systems, func(pair int, s *transportSystem) error {
		f, err := runFlood(ctx, s.group, cfg.load(), cfg.Duration)
		n := s.into.Pairs[pair]
		n["deliveries_per_s"], n["cpu_us"], n["allocs_per_delivery"] = f.perSecond, f.cpu, max(0, f.allocs-null.allocs)
		n["sent"] = float64(f.sent)
		return err
	})
	if err == nil {
		err = open(c.port.make(cfg.Spin), ours, "rtt_spin")
	}
	if err != nil {
		return r, err
	}
	err = measure.InTurn(cfg.Pairs, systems, func(pair int, s *transportSystem) error {
		t, err := runPingpong(ctx, s.group, cfg.Size, time.Duration(rttShare*float64(cfg.Duration)))
		n := s.into.Pairs[pair]
		n[s.rtt+"_us"], n[s.rtt+"_p99_us"] = t.p50, t.p99
		n["sent"] += float64(t.sent)
		if s.into == base { // it has nothing that spins: it is compared as it is
			n["rtt_spin_us"] = t.p50
		}
		return err
	})
	r.Bench, r.Setting = "transport", map[string]any{
		"window": cfg.Window, "acks": cfg.Acks,
		"harness": measure.Numbers{"deliveries_per_s": measure.Round(null.perSecond), "cpu_us": measure.Round(null.cpu), "allocs_per_delivery": measure.Round(null.allocs)},
	}
	r.Compare(TransportMetrics, ours, base)
	return r, err
}

// measureHarness measures what a transport that does nothing costs.
func measureHarness(ctx context.Context, cfg TransportConfig, c cell) (floodResult, error) {
	g, err := openGroup(ctx, nullSystem(), c.members, nil)
	if err != nil {
		return floodResult{}, err
	}
	defer g.close()
	return runFlood(ctx, g, cfg.load(), cfg.Duration/2)
}
