//go:build !race

package ordered

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/logstore"
)

// A simDisk is the directory of a simulated member. Every end of a process is a loss of power, which
// leaves only what was synced.
type simDisk struct {
	votes   []byte
	log     logstore.Contents
	highest logstore.Key // of all records that the member has stored, also on earlier disks
	files   map[string][]byte
	synced  map[string]bool
}

func newSimDisk() *simDisk {
	return &simDisk{files: map[string][]byte{}, synced: map[string]bool{}}
}

// apply does what logstore.Store.Write does, and also leaves an obsolete record behind.
func (d *simDisk) apply(u logstore.Update) {
	records := slices.DeleteFunc(d.log.Records, func(r logstore.Record) bool {
		return bytes.Compare(r.Key[:], u.Obsolete[:]) < 0 || bytes.Compare(r.Key[:], u.After[:]) > 0
	})
	d.log.Header = u.Header
	d.log.Records = append(records, u.Records...)
	if u.Summary != nil {
		d.log.Summary = u.Summary
	}

	for _, r := range u.Records {
		if bytes.Compare(r.Key[:], d.highest[:]) > 0 {
			d.highest = r.Key
		}
	}
}

func (d *simDisk) readLog() (*storedLog, error) {
	stored := &storedLog{}
	if d.log.Header == nil {
		return stored, nil
	}
	return stored, new(memberDir).parseLog(&d.log, stored)
}

// reboot reads the disk as Open does.
func (h *host) reboot() *storedLog {
	d := h.disk
	stored, err := d.readLog()
	if err != nil {
		h.sim.fail(errG5, h, "%v", err)
	}

	kept := map[string][]byte{}
	for _, f := range stored.files() {
		data, exists := d.files[f.name]
		if !exists || !d.synced[f.name] {
			h.sim.fail(errG5, h, "the log refers to the file %s, which the loss of power has destroyed", f.name)
		}
		kept[f.name] = data
	}

	d.files = kept
	maps.DeleteFunc(d.synced, func(name string, _ bool) bool { return kept[name] == nil })
	h.files = kept
	return stored
}

// writeLog stores a write after a delay, and reports it after another. A crash can fall in between.
func (h *host) writeLog(write *logWrite) {
	w := h.sim
	h.later(w.delay(h.perSync/2), func() {
		if h.logErr == nil {
			h.disk.apply(new(memberDir).encodeWrite(write))
		}
		h.later(w.delay(h.perSync/2), func() { h.replica.logWritten(h.logErr) })
	})
}

// isLogging reports whether a durable member has unfinished work.
func (h *host) isLogging() bool {
	l := h.replica.log
	return l != nil && (!l.isDrained() || l.writing != nil || l.snapshotting || len(l.obsolete) > 0)
}

// cutPower ends all processes at once, and restarts each after a random delay with the given mean.
func (w *serviceSim) cutPower(mean time.Duration) {
	w.counts["power cuts"]++
	for _, h := range w.running() {
		if h.replica.log != nil && h.replica.log.synced != h.replica.history.last().version.at {
			w.counts["lost writes"]++
		}
	}

	for _, id := range w.voters() {
		w.stopFor(id, w.delay(mean))
	}
}

// stopFor ends the process of a member, and starts the next one after d unless another has started.
func (w *serviceSim) stopFor(id fabric.MemberID, d time.Duration) {
	port := w.net.Port(id)
	w.kill(id)
	w.net.After(d, func() {
		if w.net.Port(id) == port {
			w.start(id)
		}
	})
}

// destroyDisk restarts a member with an empty directory.
func (w *serviceSim) destroyDisk(id fabric.MemberID) {
	w.stopFor(id, w.delay(50*time.Millisecond))
	empty := newSimDisk()
	empty.highest = w.disks[id-1].highest
	w.disks[id-1] = empty
}

// mayLoseDisk reports whether the group survives the loss of one disk, because all are complete.
func (w *serviceSim) mayLoseDisk() bool {
	cfg := &w.operator.latest.Config
	if len(cfg.Voters) < 3 || slices.ContainsFunc(w.voters(), w.operator.isChanging) {
		return false
	}

	return !slices.ContainsFunc(cfg.Voters, func(id fabric.MemberID) bool {
		h := w.hosts[id-1]
		if h == nil || h.service == nil {
			return true
		}
		own := &h.membership.own
		return !own.hasState || !own.isIntact || own.savedEpoch != cfg.Epoch
	})
}
