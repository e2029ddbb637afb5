//go:build long

package signals

import (
	"context"
	"flag"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

const (
	// warmUp is how long the clusters run before the fault. In their first seconds, etcd refuses all member changes,
	// and etcd-dv still runs rafthttp, whose signals it does not give later.
	warmUp = 12 * time.Second
	// faultTime is the least time for which stock etcd is observed. Its prober warns within 35 s.
	faultTime = 50 * time.Second
)

var pairs = flag.Int("pairs", 5, "number of faults that run at the same time, each with two clusters")

func TestEtcdDVGivesTheSignalsOfStockEtcd(t *testing.T) {
	requireMachine(t)
	stock := build(t, cluster.Etcd)
	dv := build(t, cluster.EtcdDV)

	runEach(t, scenarios, func(t *testing.T, sc scenario) {
		p := startPair(t, sc, stock, dv)
		for _, finding := range p.hidden() {
			t.Error(finding)
		}
		if sc.name == noFault {
			checkQuiet(t, p.dv.snapshot())
		}
		p.repair()
	})
}

// checkQuiet checks that a healthy cluster does not keep giving the signals that stand for a fault.
func checkQuiet(t *testing.T, healthy record) {
	ofFaults := []pattern{unhealthyPeers, inactivePeers}
	for _, d := range differences {
		if !served.matches(signal(d.replacement)) {
			ofFaults = append(ofFaults, d.replacement)
		}
	}

	for _, s := range healthy.sorted() {
		if matchesAny(ofFaults, s) && healthy.isSteady(s) {
			t.Errorf("etcd-dv keeps giving %q without a fault", s)
		}
	}
}

func requireMachine(t *testing.T) {
	testenv.Require(t, testenv.Bridges()...)
	testenv.Require(t, testenv.TUN()...)
	testenv.Require(t, testenv.Programs("nft", "mount")...)
	testenv.Require(t, testenv.Kernel(5, 8))
}

func build(t *testing.T, program cluster.Program) (path string) {
	t.Helper()
	path, err := cluster.Build(t.Context(), program)
	check(t, err)
	return path
}

// runEach runs a subtest for each scenario. The clusters mostly wait, so more run at once than t.Parallel would allow.
func runEach(t *testing.T, all []scenario, test func(*testing.T, scenario)) {
	slots := make(chan struct{}, max(*pairs, 1))
	var running sync.WaitGroup
	for _, sc := range all {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(sc.name, func(t *testing.T) { test(t, sc) })
		})
	}
	running.Wait()
}

// A pair is a stock cluster and an etcd-dv cluster that suffer the same fault.
type pair struct {
	t         *testing.T
	scenario  scenario
	stock, dv *observer
}

// startPair starts both clusters and injects the fault.
func startPair(t *testing.T, sc scenario, stockBinary, dvBinary string) *pair {
	p := &pair{
		t:        t,
		scenario: sc,
		stock:    observe(newSite(t, stockBinary, sc.setup)),
		dv:       observe(newSite(t, dvBinary, sc.setup)),
	}
	if sc.prepare != nil {
		sc.prepare(p.stock.site)
		sc.prepare(p.dv.site)
	}
	time.Sleep(warmUp)

	for _, o := range p.both() {
		o.site.moveLeader() // A busy machine may have caused an election.
		o.begin()
		sc.inject(o.site)
	}
	return p
}

func (p *pair) both() []*observer {
	return []*observer{p.stock, p.dv}
}

// hidden observes stock etcd, waits for etcd-dv to give the same signals, and describes those that it does not give.
func (p *pair) hidden() (findings []string) {
	time.Sleep(faultTime)
	p.awaitFromStock(p.scenario.caused, false)
	p.awaitFromStock(p.scenario.lasting, true)

	for _, c := range p.scenario.refused {
		p.stock.try(c)
		p.dv.try(c)
		p.awaitFromStock([]pattern{pattern(c.refusal())}, false)
	}
	time.Sleep(period) // Refusals also show in logs and metrics.

	stock := p.stock.snapshot()
	rules := comparison{
		fault:       p.scenario.name,
		caused:      p.scenario.caused,
		lasting:     p.scenario.lasting,
		incidental:  incidental,
		differences: differences,
	}

	var dv record
	poll.Within(poll.Timeout, func() bool {
		dv = p.dv.snapshot()
		findings = rules.hidden(stock, dv)
		return len(findings) == 0
	})
	p.t.Logf("The signals of stock etcd, with the periods of %v in which they were seen:\n%v", period, stock)
	p.t.Logf("The signals of etcd-dv:\n%v", dv)
	return findings
}

// awaitFromStock waits until stock etcd has given a signal for each pattern, which must last if lasting is true.
func (p *pair) awaitFromStock(patterns []pattern, lasting bool) {
	var missing []pattern
	given := poll.Within(poll.Timeout, func() bool {
		stock := p.stock.snapshot()
		missing = slices.DeleteFunc(slices.Clone(patterns), func(p pattern) bool { return stock.gives(p, lasting) })
		return len(missing) == 0
	})
	if !given {
		p.t.Errorf("the fault has not had its effect: stock etcd does not give %q", missing)
	}
}

// repair checks that both clusters accept the changes that end the fault.
func (p *pair) repair() {
	for _, c := range p.scenario.repair {
		for _, o := range p.both() {
			o.site.retry("it is allowed to "+c.name, func(ctx context.Context) error { return c.request(ctx, o.site) })
		}
	}
}
