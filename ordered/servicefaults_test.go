//go:build !race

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
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/ordertest"
)

// effectiveSeeds is a number of seeds that exercises every service and every kind of fault.
const effectiveSeeds = 8

var stormSeed = flag.Uint64("storm", 1, "first seed of the randomized tests")

var serviceSeeds = flag.Uint64("seeds", sweep.Size[uint64](effectiveSeeds, 20),
	"number of seeds in the tests of services and of durable groups under random faults")

// volatileMode returns one of the modes without a log.
func volatileMode(seed uint64) mode {
	if seed%4 == 0 {
		return modeStateless
	}
	return modeVolatile
}

// runServiceFaults runs queries and small, large and keyed messages under random faults, and then lets
// the group recover. The seed also determines the size of the group and of its history.
func runServiceFaults(t testing.TB, seed uint64, mode mode, plant func(*serviceSim)) *serviceSim {
	r := rand.New(rand.NewPCG(seed, 0))
	cfg := ordertest.Storm(seed, r)
	faster := time.Duration(4 << r.IntN(3)) // Frequent restarts make transfers overlap.
	cfg.Faults.KillEvery /= faster
	cfg.Faults.KillFor /= faster
	cfg.Faults.PauseFor /= 4
	cfg.Faults.StallFor /= 4

	w := newServiceSim(t, 2+r.IntN(6), cfg, mode)
	w.cfg.maxHistory = 4 * entryOverhead << r.IntN(8)
	w.faultRate = 0.15
	w.stateSize = r.IntN(12 << 10)
	if plant != nil {
		plant(w)
	}

	w.start(w.voters()...)
	var keys []*simKey
	isComplete := func() bool { return w.operator.grow(w.voters()...) }
	w.until(4*time.Second, isComplete)

	for end := w.net.Now() + 4*time.Second; w.net.Now() < end && w.err == nil; {
		w.net.Advance(w.delay(3 * time.Millisecond))
		if id := fabric.MemberID(1 + r.IntN(len(w.hosts))); r.IntN(300) == 0 {
			w.net.Pause(id) // After a short pause, a member can usually catch up.
			w.net.After(w.delay(150*time.Millisecond), func() { w.net.Resume(id) })
		}
		if mode == modeDurable {
			w.randomDiskFault()
		}
		if all := w.running(); len(all) > 0 {
			h := all[r.IntN(len(all))]
			h.later(0, func() { keys = h.randomStep(keys) })
			if w.operator.recycles {
				h.later(0, func() { w.operator.randomChange(h) })
			}
		}
	}

	w.faultRate = 0
	w.start(w.net.Heal()...)
	w.net.Advance(time.Millisecond) // Paused members take their remaining steps.
	for _, h := range w.running() {
		h.stuck = false
		h.perSync = time.Millisecond
		w.operator.cancel(h)
	}

	// A canceled removal can still be decided.
	if !w.until(time.Minute, func() bool { return isComplete() && w.settled() }) {
		w.failStuck()
	}
	w.finish()
	return w
}

// randomDiskFault sometimes cuts the power of all members, slows a disk down, or destroys one.
func (w *serviceSim) randomDiskFault() {
	id := fabric.MemberID(1 + w.rand.IntN(len(w.hosts)))
	switch p := w.rand.IntN(1000); {
	case p < 3:
		w.cutPower(10 * time.Millisecond << w.rand.IntN(6))
	case p < 20 && w.hosts[id-1] != nil:
		w.hosts[id-1].perSync = 200 * time.Microsecond << w.rand.IntN(10)
	case p < 22 && w.mayLoseDisk():
		w.counts["lost disks"]++
		w.destroyDisk(id)
	}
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
			h.uploader.abort(id, context.Canceled)
		}
	case p < 20 && len(h.sending) == 0:
		h.sendRandom(w.rand.IntN(128 << w.rand.IntN(8)))
	case p < 50 && h.view != nil:
		return append(keys, w.addKey(Key{
			Name:      w.unique(),
			View:      h.view.Number,
			Producers: someVoters(1),
			Consumers: someVoters(0),
		}))
	case p < 70:
		h.sendQuery()
	case p < 600 && len(keys) > 0:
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
			if !w.until(limit, func() bool { return !errors.Is(h.produceNext(w.keys[name], true), ErrBusy) }) {
				w.fail(errStuck, h, "cannot seal %s", name)
			}
		}
	}

	since := w.net.Now()
	staysSettled := func() bool {
		if !w.settled() {
			since = w.net.Now()
		}
		return w.net.Now()-since > 200*time.Millisecond
	}
	if w.until(limit, staysSettled) {
		w.checkEnd(w.running())
		return
	}
	w.failStuck()
}

func (w *serviceSim) failStuck() {
	dump := fmt.Appendf(nil, "the latest view is %+v", w.operator.latest)
	for _, h := range w.running() {
		dump = fmt.Appendf(dump, "\n%v in %v: %+v, %d uploads, %d downloads, %d events, backlog %d, suspects %v",
			h.self, h.endpoint.ViewChange().ViewID(), *h.roster,
			len(h.uploader.uploads), len(h.downloader.downloads), len(h.queue), h.backlog.bytes, h.endpoint.Suspects())
		dump = fmt.Appendf(dump, "\n\t%+v, change %+v", h.membership.own.standing, h.changer.current)
	}
	w.fail(errStuck, w.running()[0], "%s", dump)
}

func TestServicesKeepInvariantsUnderRandomFaults(t *testing.T) {
	runSeeds(t, "TestServicesKeepInvariants", volatileMode, nil,
		"large messages", "failed large sends", "restores", "catch-ups", "failed snapshots",
		"recoveries", "backlog files", "keys", "keys with missing producers", "queries", "queries with members that left")
}

func TestDurableGroupsKeepInvariantsUnderRandomFaults(t *testing.T) {
	runSeeds(t, "TestDurableGroupsKeepInvariants", func(uint64) mode { return modeDurable }, nil,
		"power cuts", "lost writes", "lost disks",
		"snapshots of logs", "restores", "catch-ups", "large messages", "queries")
}

// withChanges makes a simulation change its voters at random.
func withChanges(w *serviceSim) { w.operator.recycles = true }

func TestChangesOfVotersKeepInvariantsUnderRandomFaults(t *testing.T) {
	mostlyDurable := func(seed uint64) mode {
		if seed%5 == 0 {
			return volatileMode(seed)
		}
		return modeDurable
	}
	runSeeds(t, "TestChangesOfVoters", mostlyDurable, withChanges, "power cuts", "additions", "removals",
		"refused changes", "conflicting changes", "members told of their removal", "destroyed disks of removed members")
}

// runSeeds runs the seeds that the flags select, and checks that everything in expected has happened.
func runSeeds(t *testing.T, test string, modeOf func(seed uint64) mode, setup func(*serviceSim), expected ...string) {
	total := map[string]int{}
	for seed := *stormSeed; seed < *stormSeed+*serviceSeeds; seed++ {
		w := runServiceFaults(t, seed, modeOf(seed), setup)
		if w.err != nil {
			t.Errorf("%v\nreplay: go test ./ordered -run %s -storm=%d -seeds=1", w.err, test, seed)
		}

		for name, n := range w.counts {
			total[name] += n
		}
		total["acknowledged"] += len(w.acknowledged)
		for _, h := range w.running() {
			total["catch-ups"] += int(h.replica.catchUps)
		}
	}

	t.Logf("%d seeds: %v", *serviceSeeds, total)
	for _, name := range expected {
		if total[name] == 0 && *serviceSeeds >= effectiveSeeds {
			t.Errorf("the test is ineffective: no %s", name)
		}
	}
}

func TestServiceSimulationIsDeterministic(t *testing.T) {
	for _, mode := range []mode{modeVolatile, modeDurable} {
		first := runServiceFaults(t, 3, mode, nil).net.Hash()
		if second := runServiceFaults(t, 3, mode, nil).net.Hash(); first != second {
			t.Errorf("two runs of one seed with %v have the hashes %x and %x", mode, first, second)
		}
	}
}
