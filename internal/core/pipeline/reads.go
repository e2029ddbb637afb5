package pipeline

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
)

// This file lets the read index requests of a leader overlap. etcd makes one request at a time, so
// a read that arrives during a request waits for up to two round trips. Here a new request, called
// a round, may begin while earlier ones are in flight. A read joins only a round that has not begun,
// which keeps it linearizable.

const (
	// roundsPerRoundTrip is the number of rounds that may begin within one round-trip time.
	roundsPerRoundTrip = 8
	// minRoundInterval is the shortest time between overlapping rounds. On a local network, rounds
	// therefore do not overlap, and each one serves many reads.
	minRoundInterval = 2 * time.Millisecond
	// maxRounds limits the rounds in flight. The oldest one is abandoned to make room for another.
	maxRounds = 2 * roundsPerRoundTrip
	// roundPrefix precedes the round's number in the context of its request. It makes the context
	// longer than the eight bytes that etcd's own requests use.
	roundPrefix = "pipeline"
)

// reads is the state of the rounds, which are numbered from 1.
type reads struct {
	begun    uint64          // number of the last round that has begun
	wanted   bool            // a read waits for the next round
	inFlight []time.Duration // start times of the unanswered rounds, the last of which is begun

	roundTrip time.Duration // moving average of the duration of a round
	results   []ReadIndex
}

// A ReadIndex is the result of all rounds up to Round that had none yet. Their reads may be served
// once Index is applied. Index is 0 if the rounds were abandoned, usually because this member is
// not the leader anymore; the reads must then be served in another way.
type ReadIndex struct {
	Round uint64
	Index uint64
}

// Read returns the number of the round that a new linearizable read at the leader must wait for.
// The round begins in a later call of Ready, after which ReadIndexes may report its result.
func (c *Core) Read() (round uint64) {
	c.reads.wanted = true
	return c.reads.begun + 1
}

// ReadIndexes returns the results of the rounds that have ended since the last call, oldest first.
func (c *Core) ReadIndexes() []ReadIndex {
	results := c.reads.results
	c.reads.results = nil
	return results
}

// Deadline returns the time at which Ready must be called to begin a round, or math.MaxInt64 if no
// round waits for the clock.
func (c *Core) Deadline() time.Duration {
	r := &c.reads
	switch {
	case !r.wanted || c.current.outstanding:
		// No round can begin before Advance, after which the caller asks for a Ready anyway.
		return math.MaxInt64
	case len(r.inFlight) == 0:
		return 0
	}

	interval := max(r.roundTrip/roundsPerRoundTrip, minRoundInterval)
	return r.inFlight[len(r.inFlight)-1] + interval
}

// beginReadRound begins the next round if a read waits for it and it is due.
func (c *Core) beginReadRound(now time.Duration) {
	if now < c.Deadline() {
		return
	}

	r := &c.reads
	if len(r.inFlight) == maxRounds {
		// The round-trip time is longer than estimated, or raft has dropped the request.
		r.roundTrip = max(r.roundTrip, now-r.inFlight[0])
		r.results = append(r.results, ReadIndex{Round: r.begun + 1 - maxRounds})
		r.inFlight = slices.Delete(r.inFlight, 0, 1)
	}

	r.begun++
	r.wanted = false
	r.inFlight = append(r.inFlight, now)

	// A former leader begins the round too, so that the reads that wait for it get a result.
	if c.Leader() != c.id {
		r.abandon()
		return
	}

	c.stats.ReadRounds++
	c.Raft().ReadIndex(binary.BigEndian.AppendUint64([]byte(roundPrefix), r.begun))
}

// answerReads removes the read states of rounds from rd, and records their results. It must be
// called before c.term is updated from rd.
func (c *Core) answerReads(now time.Duration, rd *raft.Ready) {
	r := &c.reads
	rd.ReadStates = slices.DeleteFunc(rd.ReadStates, func(s raft.ReadState) bool {
		number, ok := bytes.CutPrefix(s.RequestCtx, []byte(roundPrefix))
		if !ok || len(number) != 8 {
			return false // The request is the caller's own.
		}
		r.answer(now, binary.BigEndian.Uint64(number), s.Index)
		return true
	})

	// Raft forgets its unanswered requests when its role or term changes.
	if rd.SoftState != nil || rd.HardState.GetTerm() > c.term {
		r.abandon()
	}
}

// answer records the read index of a round. The index is also valid for all earlier rounds.
func (r *reads) answer(now time.Duration, round, index uint64) {
	later := r.begun - round
	if later >= uint64(len(r.inFlight)) {
		return // The round was abandoned.
	}

	i := len(r.inFlight) - 1 - int(later)
	took := now - r.inFlight[i]
	r.roundTrip += (took - r.roundTrip) / 8

	r.inFlight = slices.Delete(r.inFlight, 0, i+1)
	r.results = append(r.results, ReadIndex{Round: round, Index: index})
}

// abandon ends the rounds in flight without a read index.
func (r *reads) abandon() {
	if len(r.inFlight) > 0 {
		r.inFlight = r.inFlight[:0]
		r.results = append(r.results, ReadIndex{Round: r.begun})
	}
}
