package groupcommit

import "time"

const (
	// MaxAwait limits how long proposals wait for a commit. They wait no longer than a write takes, either.
	MaxAwait = 5 * time.Millisecond
	// MaxGather limits how long they then wait for other proposals. So does half the duration of a write.
	MaxGather = time.Millisecond
	// MaxBytes is the size above which a write is not worth delaying, and is not awaited. Its duration then
	// depends on the disk's bandwidth, which any wait would waste.
	MaxBytes = 256 << 10

	// minSync is the duration below which a sync costs no more than the additional Ready that would avoid it.
	minSync = 150 * time.Microsecond
	// fewEntries is the most entries of a write whose duration is taken for that of a sync.
	fewEntries = 4
	// maxIdleYields is the number of yields without a new proposal after which gathering ends. They take some
	// tens of microseconds.
	maxIdleYields = 128
)

// An Action tells a leader what to do with its waiting proposals.
type Action uint8

const (
	// Append means that they enter raft now.
	Append Action = iota
	// Hold means that the leader takes a Ready without them. If there is none, it waits for an input, but not
	// beyond Pacer.Deadline.
	Hold
	// Yield means that the leader lets other goroutines run, and asks again.
	Yield
)

// A Backlog is the proposals that wait to enter raft.
type Backlog struct {
	Count int
	Bytes uint64
}

// A Ready describes one of raft's Readys.
type Ready struct {
	// MayHold is set if the member leads, and expects to go on leading.
	MayHold bool
	// Took is the time for which the program had the Ready.
	Took time.Duration
	// Entries is the number of its Entries. LastIndex and Bytes are their last index and their size.
	Entries          int
	LastIndex, Bytes uint64
	// Committed is the number of its CommittedEntries.
	Committed int
	// Commit is the index of the last committed entry in this Ready or an earlier one.
	Commit uint64
	// Held is the number of proposals that were kept out of it.
	Held int
}

// A Pacer paces the writes of one member. Times are offsets on any monotonic clock. The zero value is ready for use.
type Pacer struct {
	write time.Duration // the smoothed duration of a write
	sync  time.Duration // the part of it that does not depend on the number of entries
	entry time.Duration // what each entry adds to a write of many

	splits, awaits, gathers backoff

	last      write     // the last write, while its commit is of interest
	gathering gathering // the zero value unless the last commit has released callers
	returning bool      // the last gathering has paid
	settled   bool      // the member has written since it may hold
}

// A write is a Ready with entries.
type write struct {
	index   uint64
	ended   time.Duration
	holding bool // the proposals stay out of the next Ready
	awaited bool // they stay out until index is committed
}

// isAwaitedCommit reports whether w is awaited, and committed by rd.
func (w write) isAwaitedCommit(rd Ready) bool { return w.awaited && rd.Commit >= w.index }

// A gathering is the wait for the callers that a commit has released.
type gathering struct {
	held     int // the proposals that waited before the commit
	released int
	until    time.Duration
	seen     int // the size of the backlog at the last yield
	idle     int // the yields since it last grew
}

// Advanced records that the program has finished rd.
func (p *Pacer) Advanced(now time.Duration, rd Ready) {
	if !rd.MayHold {
		p.last = write{}
		p.gathering = gathering{}
		p.returning = false
		p.settled = false
		return
	}

	if rd.Committed > 0 {
		p.committed(now, rd)
	}
	if rd.Entries > 0 {
		p.wrote(now, rd)
	}
}

func (p *Pacer) committed(now time.Duration, rd Ready) {
	if p.sync < minSync {
		return
	}

	// A program that syncs every Ready, or applies slowly, would pay for the additional Ready as for a write.
	if rd.Entries == 0 {
		p.splits.record(rd.Took < p.write/2)
	}

	// Let a write take w, and its commit another d. A proposal that arrives at a random time is then committed
	// after 1.5(w+d) if the leader waits, and after 2.5w if it does not, so waiting pays while d < 2w/3.
	// A leader that is always busy saves one sync by waiting, so d must be shorter than that too.
	near := false
	if p.last.isAwaitedCommit(rd) {
		delay := now - rd.Took - p.last.ended
		near = delay < min(p.write*2/3, p.sync)
		p.awaits.record(near)
	}
	if rd.Commit >= p.last.index {
		p.last = write{}
	}

	// If most of a write's time grows with its entries, small writes that overlap the round trip are faster.
	p.gathering = gathering{}
	p.returning = false
	pays := near || time.Duration(rd.Held+rd.Committed)*p.entry < p.sync
	if pays && p.gathers.allows() {
		p.gathering = gathering{held: rd.Held, released: rd.Committed, until: now + min(p.write/2, MaxGather)}
	}
}

func (p *Pacer) wrote(now time.Duration, rd Ready) {
	if p.last.awaited {
		p.awaits.record(false)
	}

	// A leader's first write is the empty entry of its term. While all later ones are large, the estimate of a sync
	// cannot rise, which errs on the side of not waiting.
	p.write = smooth(p.write, rd.Took)
	if (rd.Entries <= fewEntries && rd.Bytes <= MaxBytes) || p.sync == 0 {
		p.sync = smooth(p.sync, rd.Took)
	}
	p.sync = min(p.sync, p.write)
	if rd.Entries > fewEntries {
		p.entry = smooth(p.entry, max(rd.Took-p.sync, 0)/time.Duration(rd.Entries))
	}

	// No caller waits for the commit of that empty entry, but the proposals behind it have waited for an election.
	p.last = write{index: rd.LastIndex, ended: now}
	p.last.holding = p.settled && p.sync >= minSync && p.splits.allows()
	p.settled = true
	p.last.awaited = p.last.holding && rd.Bytes <= MaxBytes && p.awaits.allows()
}

// smooth returns the moving average after sample. One stall of the disk says little about the next write.
func smooth(average, sample time.Duration) time.Duration {
	if average == 0 {
		return sample
	}
	return average + (min(sample, 4*max(average, minSync))-average)/4
}

// Deadline returns the time at which the wait for a commit ends.
func (p *Pacer) Deadline() time.Duration { return p.last.ended + min(p.write, MaxAwait) }

// AppendFollows reports whether the leader expects to append proposals right after rd, which it has not advanced
// yet. That append can then announce the commits in rd, which saves each follower a message and a Ready.
func (p *Pacer) AppendFollows(rd Ready) bool {
	if !rd.MayHold || rd.Entries > 0 || !p.last.isAwaitedCommit(rd) {
		return false
	}

	// Proposals are waiting already, or the callers that rd releases are likely to return.
	return rd.Held > 0 || p.returning
}

// Next returns what to do with the backlog. hasReady reports whether raft has a Ready without it.
func (p *Pacer) Next(now time.Duration, backlog Backlog, hasReady bool) Action {
	if p.last.holding {
		if p.last.awaited && now < p.Deadline() && backlog.Bytes <= MaxBytes {
			return Hold
		}

		p.last.holding = false
		if hasReady {
			return Hold
		}
	}

	// A Ready that no proposal would join need not wait.
	if (backlog.Count > 0 || !hasReady) && p.gather(now, backlog) {
		return Yield
	}
	return Append
}

// gather reports whether more proposals are about to join the backlog.
func (p *Pacer) gather(now time.Duration, backlog Backlog) bool {
	g := &p.gathering
	if g.released == 0 {
		return false
	}

	returned := backlog.Count - g.held
	if backlog.Count > g.seen {
		g.seen = backlog.Count
		g.idle = 0
	}

	stillReturning := returned < g.released && g.idle < maxIdleYields
	mayWait := now < g.until && backlog.Bytes <= MaxBytes
	if stillReturning && mayWait {
		g.idle++
		return true
	}

	// A yield takes long if other work occupies all CPUs.
	p.returning = returned > g.released/2 && now < g.until+p.sync
	p.gathers.record(p.returning)
	*g = gathering{}
	return false
}
