package placement

import "time"

// MaxTransfersPerHour is the bound that follows from the probations below (invariant E8).
const MaxTransfersPerHour = 33

// After a transfer, the next successor must first be better than the leader for a probation. That doubles from
// minProbation to MaxProbation, which it reaches with maxCounted transfers, so a member that keeps failing stops
// getting the leadership. The count starts again when forgetAfter has passed without a transfer.
const (
	minProbation = 15 * time.Second
	MaxProbation = minProbation << (maxCounted - 1)
	maxCounted   = 4
	forgetAfter  = time.Hour
)

// A budget counts the recent transfers of all members. Each member keeps a copy, because the next transfer is
// usually another member's, which may have restarted in between.
type budget struct {
	transfers int
	lastAt    time.Duration // when the latest began, possibly before this process started
}

// recent returns the number of transfers that are not forgotten yet.
func (b *budget) recent(now time.Duration) int {
	if now >= b.lastAt+forgetAfter {
		return 0
	}
	return b.transfers
}

func (b *budget) probation(now time.Duration) time.Duration {
	n := b.recent(now)
	if n == 0 {
		return 0
	}
	return minProbation << (n - 1)
}

// spend records that this member begins a transfer.
func (b *budget) spend(now time.Duration) {
	b.transfers = min(b.recent(now)+1, maxCounted)
	b.lastAt = now
}

// merge adopts a later transfer from a peer's report, which has arrived at the given time. A peer that lies
// can lengthen the probation, but cannot shorten it.
func (b *budget) merge(at time.Duration, r *Report) {
	if r.Transfers == 0 {
		return
	}

	// A report takes time to arrive, so a transfer that this member has passed on comes back a little later.
	theirs := at - r.LastTransfer
	if b.transfers == 0 || theirs > b.lastAt+minProbation/2 {
		b.transfers = b.recent(theirs)
		b.lastAt = theirs
	}
	if theirs > b.lastAt-minProbation/2 {
		b.transfers = max(b.transfers, min(r.Transfers, maxCounted))
	}
}

// describe fills in the fields of r that pass the budget on.
func (b *budget) describe(now time.Duration, r *Report) {
	r.Transfers = b.recent(now)
	r.LastTransfer = 0
	if r.Transfers > 0 {
		r.LastTransfer = (now - b.lastAt).Truncate(time.Second) + time.Second
	}
}
