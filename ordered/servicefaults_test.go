package ordered

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// effectiveSeeds is a number of seeds that exercises every service and every kind of fault.
const effectiveSeeds = 20

var serviceSeeds = flag.Uint64("seeds", effectiveSeeds,
	"number of seeds in TestServicesKeepInvariantsUnderRandomFaults")

// runServiceFaults runs small, large and keyed messages under random faults, and then lets the group
// recover. The seed also determines the size of the group and whether it has state transfer.
func runServiceFaults(t testing.TB, seed uint64, plant func(*serviceSim)) *serviceSim {
	r := rand.New(rand.NewPCG(seed, 0))
	cfg := stormOf(seed, r)
	faster := time.Duration(4 << r.IntN(3)) // Frequent restarts make transfers overlap.
	cfg.Faults.KillEvery, cfg.Faults.KillFor = cfg.Faults.KillEvery/faster, cfg.Faults.KillFor/faster
	cfg.Faults.PauseFor, cfg.Faults.StallFor = cfg.Faults.PauseFor/4, cfg.Faults.StallFor/4
	w := newServiceSim(t, 2+r.IntN(6), cfg, seed%4 != 0)
	w.faultRate, w.stateSize = 0.15, r.IntN(12<<10)
	if plant != nil {
		plant(w)
	}
	w.start(w.voters()...)
	var keys []*simKey
	for w.net.Now() < 4*time.Second && w.err == nil {
		w.net.Advance(w.delay(3 * time.Millisecond))
		if all := w.running(); len(all) > 0 {
			h := all[r.IntN(len(all))]
			h.later(0, func() { keys = h.randomStep(keys) })
		}
	}
	w.faultRate = 0
	w.start(w.net.Heal()...)
	w.net.Advance(time.Millisecond) // Paused members take their remaining steps.
	for _, h := range w.running() {
		h.stuck = false
	}
	w.finish()
	return w
}

// randomStep lets the application do one thing, and returns the updated list of keys.
func (h *host) randomStep(keys []*simKey) []*simKey {
	w := h.sim
	someVoters := func(least int) []fabric.MemberID {
		ids := w.voters()
		w.rand.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
		return ids[:least+w.rand.IntN(len(ids))]
	}
	switch p := w.rand.IntN(1000); {
	case p < 3:
		h.stuck = true
		h.later(w.delay(500*time.Millisecond), func() { h.stuck = false })
	case p < 6:
		for id := range h.sending { // There is at most one.
			h.abort(id, context.Canceled)
		}
	case p < 20 && len(h.sending) == 0:
		h.sendRandom(w.rand.IntN(128 << w.rand.IntN(8)))
	case p < 50 && h.view != nil:
		return append(keys, w.addKey(Key{Name: w.unique(), View: h.view.Number, Producers: someVoters(1), Consumers: someVoters(0)}))
	case p < 800 && len(keys) > 0:
		h.produceNext(keys[max(len(keys)-1-w.rand.IntN(3), 0)], w.rand.IntN(4) == 0)
	default:
		h.sendSmall()
	}
	return keys
}

// finish seals all keys, waits until the group has been settled for a while, and checks the result.
func (w *serviceSim) finish() {
	const limit = time.Minute
	for _, name := range slices.Sorted(maps.Keys(w.keys)) {
		for _, h := range w.running() {
			if !w.until(limit, func() bool { return !errors.Is(h.produceNext(w.keys[name], true), ErrWindowFull) }) {
				w.fail(errStuck, h, "cannot seal %s", name)
			}
		}
	}
	since := w.net.Now()
	if w.until(limit, func() bool {
		if !w.settled() {
			since = w.net.Now()
		}
		return w.net.Now()-since > 200*time.Millisecond
	}) {
		w.checkEnd(w.running())
		return
	}
	var dump []byte
	for _, h := range w.running() {
		dump = fmt.Appendf(dump, "\n%v in %v: %+v, %d uploads, %d downloads, %d events, backlog %d, suspects %v",
			h.self, h.endpoint.core.viewID, h.state, len(h.uploads), len(h.downloads), len(h.queue), h.backlog.bytes, h.endpoint.suspects)
	}
	w.fail(errStuck, w.running()[0], "%s", dump)
}

func TestServicesKeepInvariantsUnderRandomFaults(t *testing.T) {
	total := map[string]int{}
	for seed := *stormSeed; seed < *stormSeed+*serviceSeeds; seed++ {
		w := runServiceFaults(t, seed, nil)
		if w.err != nil {
			t.Errorf("%v\nreplay: go test ./ordered -run TestServicesKeepInvariants -storm=%d -seeds=1", w.err, seed)
		}
		for name, n := range w.counts {
			total[name] += n
		}
	}
	t.Logf("%d seeds: %v", *serviceSeeds, total)
	for _, name := range []string{"large messages", "failed large sends", "restores", "failed snapshots", "recoveries", "backlog files", "keys", "keys with missing producers"} {
		if total[name] == 0 && *serviceSeeds >= effectiveSeeds {
			t.Errorf("the test is ineffective: no %s", name)
		}
	}
}

func TestServiceSimulationIsDeterministic(t *testing.T) {
	if a, b := runServiceFaults(t, 3, nil).net.Hash(), runServiceFaults(t, 3, nil).net.Hash(); a != b {
		t.Errorf("two runs of one seed have the hashes %x and %x", a, b)
	}
}
