package simulate

// bounded checks that a sender's queue stays within its configured limit (invariant F3). For each
// destination and lane, the limit applies to unacknowledged bytes at the sender and, in
// ledger.held, to acknowledged but undelivered bytes at the receiver. The receiver may hold one
// more frame to fill a gap.

func (l *ledger) bounded(p *sentFrame, b *laneState) {
	if limit := l.c.checks.queue; b.openBytes > limit {
		l.c.fail("F3", "%s has %d bytes in flight to %s in %v, the bound is %d", p.from.id, b.openBytes, p.to.id, p.lane, limit)
	}
	l.c.report.MaxQueued = max(l.c.report.MaxQueued, b.openBytes)
}

func (l *ledger) held(p *sentFrame, b *laneState) {
	if limit := l.c.checks.queue + maxFrame + frameOverhead; b.ackedBytes > limit {
		l.c.fail("F3", "%s holds %d undelivered bytes from %s in lane %v, the bound is %d", p.to.id, b.ackedBytes, p.from.id, p.lane, limit)
	}
}
