package simulate

// bounded checks that the unacknowledged bytes at a sender stay within the configured queue limit,
// for each destination and traffic class (invariant F3). ledger.held applies the same limit to the
// bytes that the receiver has acknowledged but not delivered. The receiver may hold one more frame
// to fill a gap.
func (l *ledger) bounded(p *sentFrame, b *laneState) {
	if limit := l.c.checks.queue; b.openBytes > limit {
		l.c.fail("F3", "%s has %d bytes in flight to %s in %v, the bound is %d",
			p.from.id, b.openBytes, p.to.id, p.lane, limit)
	}
	l.c.report.MaxQueued = max(l.c.report.MaxQueued, b.openBytes)
}

func (l *ledger) held(p *sentFrame, b *laneState) {
	if limit := l.c.checks.queue + maxFrame + frameOverhead; b.ackedBytes > limit {
		l.c.fail("F3", "%s holds %d undelivered bytes from %s in lane %v, the bound is %d",
			p.to.id, b.ackedBytes, p.from.id, p.lane, limit)
	}
}
