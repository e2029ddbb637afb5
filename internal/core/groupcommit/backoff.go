package groupcommit

// maxDoublings limits a suspension to 256 occasions. A measure that never pays is tried twice in between.
const maxDoublings = 8

// A backoff suspends a measure that fails twice in a row, for exponentially more occasions if it rarely pays.
type backoff struct {
	excess  int  // of the suspensions over the successes, from 0 to maxDoublings
	failing bool // the last try has failed, and no suspension has followed
	skip    int  // the remaining occasions of the suspension
}

// allows reports whether the measure may be tried on this occasion.
func (b *backoff) allows() bool {
	if b.skip > 0 {
		b.skip--
		return false
	}
	return true
}

// record records whether a try has paid. It ignores results during a suspension.
func (b *backoff) record(paid bool) {
	switch {
	case b.skip > 0:
	case paid:
		b.excess = max(b.excess-1, 0)
		b.failing = false
	case !b.failing:
		// One failure proves little. After a suspension, the followers are still busy with earlier writes.
		b.failing = true
	default:
		b.skip = 1 << b.excess
		b.excess = min(b.excess+1, maxDoublings)
		b.failing = false
	}
}
