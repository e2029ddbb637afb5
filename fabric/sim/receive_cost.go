package sim

// hostWork is a batch of frames, or a row, that a receiving host is processing before delivery. The
// zero value means none.
type hostWork struct {
	frames int
	lane   int
	row    bool
	done   bool // the processing time has elapsed
}

// charge makes the receiving host spend Medium.ReceiveCost of CPU time on each item in c. It
// reports whether the delivery must wait for that time to pass.
func (n *Network) charge(l *link, c hostWork) bool {
	cost := int64(n.cfg.Medium.ReceiveCost)
	if cost == 0 || l.work.done {
		return false
	}

	// All links of a member share its CPU.
	p := l.to
	p.hostFree = max(p.hostFree, n.now) + cost*int64(c.frames)
	l.busyUntil = p.hostFree
	l.work = c
	return true
}

// deliverProcessed delivers the work whose processing time has elapsed.
func (n *Network) deliverProcessed(l *link) bool {
	c := l.work
	l.work.done = true // Do not charge for it again.

	done := false
	if c.row {
		done = n.deliverRow(l)
	} else {
		done = n.deliverLane(l, &l.lanes[c.lane], c.lane, c.frames)
	}

	l.work = hostWork{}
	return done
}
