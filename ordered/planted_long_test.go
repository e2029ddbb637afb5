//go:build long && !race

package ordered

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
)

var plantedServiceBugs = []struct {
	name    string
	want    error
	durable bool
	before  func(*host)
	after   func(*host, *serviceOutput)
}{
	{name: "the snapshot is taken one message late", want: errG1, before: func(h *host) {
		if q := h.queue; len(q) > 1 && q[0].callback != nil && q[0].callback.kind == callSnapshotForDonor &&
			q[1].Class >= fabric.ClassAgreed {
			h.sim.checkEvent(h, &q[1])
			h.queue = slices.Delete(q, 1, 2)
		}
	}},
	{name: "a rejoining member keeps its old state", want: errG1, after: func(h *host, out *serviceOutput) {
		for _, e := range out.ready {
			if e.callback != nil && e.callback.kind == callRestore && h.app.count > 0 {
				e.callback.snapshot.file.size = 0
			}
		}
	}},
	{name: "a joiner drops messages during the transfer", want: errO1, before: func(h *host) {
		if b := h.backlog; openSegment(b.held) != nil {
			b.held = b.held[:len(b.held)-1]
		}
	}},
	{name: "a joiner replays messages from before the second donor's snapshot", want: errG1, before: func(h *host) {
		if b := h.backlog; len(b.held) > 0 && len(h.downloader.downloads) == 0 {
			b.held[0].mark = h.roster.position
		}
	}},
	{name: "delayed messages are reported as passed", want: errB2, after: func(h *host, _ *serviceOutput) {
		h.backlog.passed = h.endpoint.DeliveredUpTo()
	}},
	{name: "a failed donor is not replaced", want: errStuck, before: func(h *host) {
		for _, t := range h.uploader.uploads {
			t.ending = t.ending || t.isArchive() && t.err != nil
		}
	}},
	{name: "a large message ignores members that joined meanwhile", want: errStopped, before: func(h *host) {
		for _, t := range h.uploader.uploads {
			for _, m := range h.uploader.lacking(t) {
				if t.flow != nil && !slices.Contains(t.flow.receivers, m) {
					t.stored = append(t.stored, m)
				}
			}
		}
	}},
	{name: "one member skips large messages", want: errO1, after: func(h *host, out *serviceOutput) {
		h.sim.stateful = false // Leave the detection to the comparison of deliveries.
		out.ready = slices.DeleteFunc(out.ready, func(e event) bool { return h.id == 2 && e.Large != nil })
	}},
	{name: "digests are not verified", want: errG2, before: func(h *host) {
		for _, t := range h.downloader.downloads {
			if t.err == errDigest && t.at == (position{}) {
				t.err, t.verified = nil, true
			}
		}
	}},
	{name: "a sender reads its file without limit", want: errO5, before: func(h *host) {
		for _, t := range h.uploader.uploads {
			if t.flow != nil && !t.reading {
				t.flow.write(h.files[t.file.name][t.offset:])
				t.offset = t.file.size
			}
		}
	}},
	{name: "files are not removed", want: errLeak, after: func(_ *host, out *serviceOutput) {
		out.disk = slices.DeleteFunc(out.disk, func(op *diskOp) bool { return op.kind == diskRemove })
	}},
	{name: "lost blocks are not retransmitted", want: errStuck, before: func(h *host) {
		for _, c := range h.channels.all {
			c.out.deadline = never
		}
	}},
	{name: "keyed messages are delivered twice", want: errG3, after: func(_ *host, out *serviceOutput) {
		if n := len(out.ready); n > 1 && out.ready[n-1].Key != nil && out.ready[n-1].Sealed == nil {
			out.ready = append(out.ready, out.ready[n-1])
		}
	}},
	{name: "a key ends at its first seal", want: errG4, after: func(h *host, out *serviceOutput) {
		for _, id := range slices.Sorted(maps.Keys(h.consumer.open)) {
			if k := h.consumer.open[id]; len(k.waiting)+len(k.missing) < len(k.key.Producers) {
				k.waiting = nil
				h.consumer.completeKey(id, k)
			}
		}
		out.ready = append(out.ready, h.out.ready...)
	}},
	{name: "leaving counts as sealing", want: errG4, after: func(_ *host, out *serviceOutput) {
		for _, e := range out.ready {
			if e.Sealed != nil {
				e.Sealed.Missing = nil
			}
		}
	}},
	{name: "all producers are reported missing", want: errG4, after: func(_ *host, out *serviceOutput) {
		for _, e := range out.ready {
			if e.Sealed != nil {
				e.Sealed.Missing = e.Key.Producers
			}
		}
	}},
	{name: "a returning member skips the views that it missed", want: errO1, after: func(h *host, out *serviceOutput) {
		out.ready = slices.DeleteFunc(out.ready, func(e event) bool {
			return h.sim.stateful && e.View != nil && !e.Notice && !e.View.Member
		})
	}},
	{name: "losses are not reported", want: errG6, after: func(_ *host, out *serviceOutput) {
		for i := range out.ready {
			out.ready[i].Recovered = false
		}
	}},
	{name: "a query overtakes a message", want: errG7, before: func(h *host) {
		if q := h.queue; len(q) > 2 && q[2].query != nil {
			q[1], q[2] = q[2], q[1]
		}
	}},
	{name: "entries are reported before they are synced", want: errG5, durable: true, before: func(h *host) {
		h.replica.log.synced = h.replica.history.last().version.at
	}},
	{name: "entries are delivered when the local member has synced them", want: errG5, durable: true, before: func(h *host) {
		if h.roster.checkCurrent() == nil {
			h.commits.upTo = h.last.at
		}
	}},
	{name: "a restart ignores which log is the newest", want: errG5, durable: true, before: func(h *host) {
		for id, a := range h.state.announcements {
			a.last = position{}
			h.state.announcements[id] = a
		}
	}},
	{name: "a restarted member applies its uncommitted entries", want: errG5, durable: true, before: func(h *host) {
		if h.roster.position.isZero() {
			h.replica.log.committed = h.replica.log.synced
		}
	}},
	{name: "received files are not synced", want: errG5, durable: true, after: func(_ *host, out *serviceOutput) {
		for _, op := range out.disk {
			op.sync = false
		}
	}},
	{name: "files are removed before the log has dropped them", want: errG5, durable: true, before: func(h *host) {
		if w := h.replica.log.writing; w != nil {
			h.service.files.release(w.obsolete...)
			w.obsolete = nil
		}
	}},
	{name: "indexes start again after a snapshot", want: errG8, before: func(h *host) {
		for _, t := range h.downloader.downloads {
			if t.index != nil {
				t.index.startIndex = 0
			}
		}
	}},
	{name: "the log does not store its first index", want: errG8, durable: true, before: func(h *host) {
		if w := h.replica.log.writing; w != nil {
			w.header.baseIndex = 0
		}
	}},
	{name: "direct reports are not awaited", want: errG5, durable: true, before: func(h *host) {
		for id := range h.commits.direct {
			h.commits.direct[id] = h.last.at
		}
	}},
	{name: "the log is never trimmed", want: errO5, durable: true, before: func(h *host) {
		h.replica.log.limit = 1 << 40
	}},
}

func TestServiceSimulationDetectsPlantedBugs(t *testing.T) {
	const seeds = 60
	for _, b := range plantedServiceBugs {
		t.Run(b.name, func(t *testing.T) {
			for seed := range uint64(seeds) {
				mode := volatileMode(1 + seed)
				if b.durable {
					mode = modeDurable
				}

				w := runServiceFaults(t, 1+seed, mode, func(w *serviceSim) { w.before, w.after = b.before, b.after })
				if errors.Is(w.err, b.want) {
					t.Logf("seed %d: %.150v", 1+seed, w.err)
					return
				}
			}
			t.Errorf("none of %d seeds failed with %q", seeds, b.want)
		})
	}
}

var plantedMembershipBugs = []struct {
	name   string
	want   error
	before func(*host)
}{
	{name: "a change returns before the new voters have saved it", want: errUnsaved, before: func(h *host) {
		h.membership.settledEpoch = h.endpoint.View().Config.Epoch
	}},
	{name: "a change trusts an outdated view", want: errG9, before: func(h *host) {
		if c := h.changer.current; c != nil && c.epoch == 0 {
			c.epoch = h.endpoint.View().Config.Epoch
		}
	}},
	{name: "a newcomer does not count toward a restart", want: errStuck, before: func(h *host) {
		if h.roster.joining && h.replica.history.last().version.isZero() {
			h.replica.log.intact = false
		}
	}},
	{name: "a change waits neither for a commit nor for the state", want: errG5, before: func(h *host) {
		h.commits.config = h.endpoint.View().Config
		for _, b := range h.membership.heard {
			b.hasState = true
		}
	}},
}

func TestServiceSimulationDetectsPlantedBugsOfMembership(t *testing.T) {
	const seeds = 300
	for _, b := range plantedMembershipBugs {
		t.Run(b.name, func(t *testing.T) {
			for seed := uint64(1); seed <= seeds; seed++ {
				w := runServiceFaults(t, seed, modeDurable, func(w *serviceSim) {
					withChanges(w)
					w.before = b.before
				})
				if errors.Is(w.err, b.want) {
					t.Logf("seed %d: %.150v", seed, w.err)
					return
				}
			}
			t.Errorf("none of %d seeds failed with %q", seeds, b.want)
		})
	}
}
