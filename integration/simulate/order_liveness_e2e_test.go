//go:build e2e

package simulate

import (
	"flag"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/minority"
)

var minoritySeeds = flag.Uint64("minority-seeds", sweep.Size[uint64](3, 20),
	"number of seeds in TestOrderedDeliveryContinuesWhileMajorityIsHealthy")

// rejoinLimit covers the longest expulsion and a view change.
const rejoinLimit = 40 * time.Second

// A minorityRun is a cluster with ordered delivery in which only a minority of the members has faults. It checks
// invariant V3.
type minorityRun struct {
	*cluster
	faults   []minority.Fault
	length   time.Duration
	injector *minority.Injector
	progress *minority.Progress
}

// newMinorityRun returns a cluster whose first view is complete. The caller must have seeded the entropy.
func newMinorityRun(seed uint64) (*minorityRun, error) {
	rng := stream(seed, streamSchedule)
	cfg := Config{Seed: seed, Members: []int{3, 3, 4, 5, 5}[rng.IntN(5)], Options: engine.Defaults()}
	cfg.Ordered = true
	cfg.Audit = false // Its signatures would take most of the time.
	cfg.Strict = false

	r := &minorityRun{
		faults: minority.RandomFaults(rng, cfg.Members),
		length: []time.Duration{25, 25, 25, 70}[rng.IntN(4)] * time.Second,
	}

	// Raft keeps a leader whose heartbeats arrive, so a thin uplink would set the pace whatever the order does.
	for i := range r.faults {
		if f := &r.faults[i]; f.Kind == minority.ThinLink {
			f.From = slices.Concat(f.From, f.To)
			f.To = nil
		}
	}

	cfg.hooks.noSynthetic = true
	cfg.hooks.mute = map[string]bool{"E1": true} // Its checker does not know of these faults.
	cfg.hooks.orderEvent = r.observe
	cfg.hooks.handler = func(_ *cluster, _ fabric.MemberID, h fabric.Handler) fabric.Handler {
		return frameFaults{watchedHandler: h.(*watchedHandler), run: r}
	}

	var err error
	r.cluster, err = newCluster(cfg)
	if err != nil {
		return nil, err
	}

	// The healthy members are near each other.
	r.wideArea = false
	r.relink()

	r.net.Advance(4 * time.Second)
	return r, nil
}

// frameFaults delays or drops the frames that a port has acknowledged.
type frameFaults struct {
	*watchedHandler
	run *minorityRun
}

func (h frameFaults) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	n := h.n
	for i := range frames {
		n.c.checks.ledger.delivered(n, from, &frames[i])
	}
	h.run.injector.Pass(from, n.sim, frames, func(frames []fabric.Frame) { n.Deliver(from, frames) })
}

// observe records a view, or a frame with raft's messages. Those that bypass the order cause no event.
func (r *minorityRun) observe(n *node, e *endpoint.Event) bool {
	if r.progress == nil {
		return true
	}

	var scattering wire.Scattering
	if e.View != nil {
		r.progress.Installed(r.net.Now(), e.View.View.Number)
	} else if scattering.Parse(e.From.Member, e.Body) == nil && len(scattering.Messages) > 0 {
		r.progress.Delivered(r.net.Now(), n.m.id)
	}
	return true
}

func (r *minorityRun) injectFaults() {
	r.injector = &minority.Injector{Net: r.net, Members: len(r.members), Link: r.base, Progress: r.progress}
	r.injector.SetCrashed = func(id fabric.MemberID, crashed bool) {
		if crashed {
			r.member(id).kill()
		} else {
			r.member(id).start()
		}
	}
	r.injector.SetCut = func(from, to fabric.MemberID, cut bool) {
		link := [2]*member{r.member(from), r.member(to)}
		if cut {
			r.net.Cut(from, to)
			r.cut[link]++
		} else {
			r.net.Restore(from, to)
			r.cut[link]--
		}
	}
	r.injector.Inject(r.faults)
}

// run injects the faults, and then lets the cluster recover.
func (r *minorityRun) run() error {
	var voters []fabric.MemberID
	for _, m := range r.members {
		voters = append(voters, m.id)
	}
	faulty := len(voters) - len(minority.Healthy(len(voters), r.faults))

	r.progress = minority.NewProgress(r.net.Now(), r.cfg.electionTimeout(), faulty)
	r.progress.Installed(r.net.Now(), r.members[0].node.eng.Endpoint().View().Number)
	r.injectFaults()

	for end := r.net.Now() + r.length; r.net.Now() < end && !r.report.Failed(); {
		r.proposeAtLeader()
		r.net.Advance(100 * time.Millisecond)
		r.checks.look()
		if err := r.progress.Check(r.net.Now(), voters, len(voters)/2+1); err != nil {
			return fmt.Errorf("at %v: %w", r.net.Now(), err)
		}
	}

	r.injector.Heal()
	for end := r.net.Now() + rejoinLimit; !r.viewIsComplete() && !r.report.Failed(); {
		if r.net.Now() >= end {
			return fmt.Errorf("not all members are in the view %v after the faults", rejoinLimit)
		}
		r.net.Advance(100 * time.Millisecond)
	}

	if r.report.Failed() {
		return fmt.Errorf("checks failed: %v", r.report.Failures)
	}
	return nil
}

func (r *minorityRun) proposeAtLeader() {
	if m := r.leader(); m != nil {
		_ = m.node.rn.Propose(nil) // Raft drops a proposal during a transfer of leadership.
		m.node.settle()
	}
}

func (r *minorityRun) viewIsComplete() bool {
	for _, m := range r.members {
		view := m.node.bypasses.view
		if view == nil || len(view.Members) < len(r.members) {
			return false
		}
	}
	return true
}

func runMinority(t *testing.T, seed uint64) (*minorityRun, error) {
	defer seedEntropy(stream(seed, streamRaft))()
	r, err := newMinorityRun(seed)
	if err != nil {
		t.Fatal(err)
	}
	return r, r.run()
}

func TestOrderedDeliveryContinuesWhileMajorityIsHealthy(t *testing.T) {
	var longest time.Duration
	mostViews := 0
	for seed := *firstSeed; seed < *firstSeed+*minoritySeeds; seed++ {
		r, err := runMinority(t, seed)
		if err != nil {
			t.Errorf("%v\n%+v\nreplay: go test -tags e2e ./simulate -run %s -first-seed=%d -minority-seeds=1",
				err, r.faults, t.Name(), seed)
		}

		longest = max(longest, r.progress.LongestWait)
		mostViews = max(mostViews, r.progress.MostViews)
	}
	t.Logf("%d seeds: the longest wait was %v, and a minute had at most %d views", *minoritySeeds, longest, mostViews)
}
