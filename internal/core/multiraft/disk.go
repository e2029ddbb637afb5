package multiraft

import (
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
	"github.com/raftdv/dv/internal/core/health"
)

// A host judges its disk by the batches that the program must sync, with the thresholds of package
// health. A disk is slow only by comparison: a peer must have been several times faster for a while, and
// must have completed a write at the end of that time. A host takes the most favorable view of its own
// writes, and reports the least favorable one. Disks that slow down or recover together are therefore
// never found slow, although the hosts notice the change at different times.

// A diskWatch follows the host's writes, which are the batches with MustSync.
type diskWatch struct {
	writing bool // the outstanding batch is a write
	writes  uint64
	wroteAt time.Duration
	// samples holds the durations of the latest writes, newest first. Missing ones are zero.
	samples [health.SyncSamples]time.Duration
	median  time.Duration

	outpaced      bool // a peer has been much faster at every write since outpacedSince
	outpacedSince time.Duration
	// slowMedian is the median with which the disk was found slow, or zero if it is not slow.
	slowMedian time.Duration
}

func (w *diskWatch) slow() bool { return w.slowMedian != 0 }

// best returns the most favorable estimate of a write's duration.
func (w *diskWatch) best() time.Duration { return min(w.median, w.samples[0]) }

// SlowDisk reports whether the host gives up leadership because its disk is slow.
func (c *Core) SlowDisk() bool { return c.disk.slow() }

// writeTime returns the least favorable estimate of a write's duration, or zero if the host has not
// written for a while.
func (c *Core) writeTime() (d time.Duration) {
	w := &c.disk
	if c.now < w.wroteAt+writeMemory {
		d = max(w.median, w.samples[0])
	}
	if w.writing && d > 0 {
		d = max(d, c.now-c.batchSince)
	}
	return d
}

// measureWrite judges the disk anew if the batch that has just ended was a write.
func (c *Core) measureWrite() {
	w := &c.disk
	if !w.writing {
		return
	}
	w.writing = false
	w.writes++
	w.wroteAt = c.now

	copy(w.samples[1:], w.samples[:])
	w.samples[0] = max(c.now-c.batchSince, time.Microsecond)
	sorted := w.samples
	slices.Sort(sorted[:])
	w.median = sorted[len(sorted)/2]

	if w.slow() {
		c.judgeSlowDisk()
	} else {
		c.judgeHealthyDisk()
	}
}

func (c *Core) judgeHealthyDisk() {
	w := &c.disk
	muchFaster := func(p *peer) bool { return p.outpaces(w.best(), health.SlowFactor) }
	if w.best() < health.SlowSync || !slices.ContainsFunc(c.peers, muchFaster) {
		w.outpaced = false
		return
	}

	if !w.outpaced {
		w.outpaced = true
		w.outpacedSince = c.now
	}

	proves := func(p *peer) bool { return muchFaster(p) && p.fitness.wroteAt >= w.outpacedSince+slowAfter }
	if slices.ContainsFunc(c.peers, proves) {
		w.outpaced = false
		w.slowMedian = w.median
	}
}

// judgeSlowDisk ends the verdict if the disk has improved. It is not enough that the others have become
// slow too, because leadership would then move for nothing.
func (c *Core) judgeSlowDisk() {
	w := &c.disk
	faster := func(p *peer) bool { return p.outpaces(w.median, clearFactor) }
	caughtUp := clearFactor*w.median <= w.slowMedian && !slices.ContainsFunc(c.peers, faster)
	if w.median < health.SlowSync || caughtUp {
		w.slowMedian = 0
	}
}

// outpaces reports whether the peer has recently written at least factor times as fast as d.
func (p *peer) outpaces(d, factor time.Duration) bool {
	t := p.fitness.writeTime
	return p.fitness.fit && t > 0 && t <= d/factor
}

// A hostReport tells a peer whether the sender is fit to lead. It accompanies the heartbeats of a host
// that balances leaders.
type hostReport struct {
	writes    uint64
	writeTime time.Duration // see Core.writeTime
	slow      bool
	reaches   []fabric.MemberID
}

// append appends the fields as uvarints, with writeTime in microseconds.
func (h *hostReport) append(b []byte) []byte {
	var slow uint64
	if h.slow {
		slow = 1
	}

	b = appendUvarints(b, h.writes, uint64(h.writeTime.Microseconds()), slow, uint64(len(h.reaches)))
	for _, id := range h.reaches {
		b = appendUvarints(b, uint64(id))
	}
	return b
}

func readHostReport(r *decode.Reader) hostReport {
	h := hostReport{
		writes:    r.Uvarint(),
		writeTime: time.Duration(r.Uvarint()) * time.Microsecond,
		slow:      r.Uvarint() != 0,
	}
	for n := r.Uvarint(); n > 0 && !r.Failed(); n-- {
		h.reaches = append(h.reaches, fabric.MemberID(r.Uvarint()))
	}
	return h
}

// sendHostReports queues the host's report for all peers.
func (c *Core) sendHostReports() {
	h := hostReport{writes: c.disk.writes, writeTime: c.writeTime(), slow: c.disk.slow()}
	for _, p := range c.peers {
		if p.reachable {
			h.reaches = append(h.reaches, p.id)
		}
	}

	payload := h.append(nil)
	for _, p := range c.peers {
		c.sendRecord(p, kindHost, 0, payload)
		c.stats.MessagesSent-- // The report is part of the heartbeat, and belongs to no group.
	}
}

// receiveHostReport processes the payload of a peer's report.
func (c *Core) receiveHostReport(p *peer, payload []byte) error {
	r := decode.NewReader(payload)
	h := readHostReport(&r)
	if r.Failed() {
		return errMalformed
	}

	f := &p.fitness
	if h.writes != f.writes {
		f.wroteAt = c.now
	}
	f.hostReport = h
	f.set(c.now, p.reachable && !h.slow)
	return nil
}
