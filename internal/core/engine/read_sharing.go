package engine

import (
	"cmp"
	"time"
)

const (
	// questionsAtOnce is the maximum number of questions that are asked per round trip.
	questionsAtOnce = 8
	// maxGatherTime is how long a question waits for the caller that gathers reads. A busy member has an earlier
	// deadline anyway, whereas a shorter time would set off its timer for questions that have long been asked.
	maxGatherTime = 10 * time.Millisecond
)

// A sharing decides which reads share a question, and when that is asked. Reads uses it for the questions of quorum
// reads, and SharedReads for its requests. Questions are numbered from 1, and an answer also holds for all earlier ones.
type sharing struct {
	// last is the newest question, and lastSent is true once anyone may have begun to answer it.
	//
	// Invariant: a read waits for a question that had not been sent when the read began. That is
	// last or, while nextAt is set, last+1.
	last     uint64
	lastSent bool
	lastAt   time.Duration // when it was asked
	nextAt   time.Duration // when the next question is due, or 0 if no read waits for it
	answered uint64        // the newest question that has an answer; never decreases

	// shared is true if the last read has joined another read's question.
	shared bool

	roundTrip time.Duration // smoothed time until an answer, at most maxQuorumWait
	timed     uint64        // the question whose round trip is being measured, or 0
	timedAt   time.Duration
}

// A joinAction says when the question that a read has joined must be asked.
type joinAction uint8

const (
	// askNothing means that the question has been asked, or will be at the deadline.
	askNothing joinAction = iota
	askNow
	// askAfterGathering means that the reads that are ready to begin should do so first.
	askAfterGathering
)

// join returns the question that a new read must wait for.
func (s *sharing) join(now time.Duration) (question uint64, _ joinAction) {
	open := s.last != s.answered
	earliest := s.lastAt + s.roundTrip/questionsAtOnce
	busy := open || s.shared
	s.shared = false

	// A read must not share a question that has been sent, even if it is still open. Suppose that m2
	// answers with index 7. While the answer travels, m1 and m2 commit entry 8, and the client that wrote
	// it begins a read here, at m3, whose log also ends at 7. The answer would complete a majority for
	// index 7, and the read would miss the write (invariants Q1 and Q2).
	switch {
	case s.isUnsent():
		// No peer has seen the question, so all its answers will be younger than this read.
		s.shared = true
		return s.last, askNothing
	case s.nextAt != 0:
		s.shared = true
		return s.last + 1, askNothing
	case open && now < earliest:
		s.nextAt = earliest
		return s.last + 1, askNothing
	case busy:
		// Requests arrive in bursts. If the first of a burst asked at once, the others would need another question.
		s.nextAt = now + maxGatherTime
		return s.last + 1, askAfterGathering
	}
	return s.last + 1, askNow
}

// isAsked reports whether a question that join has returned has been asked.
func (s *sharing) isAsked(question uint64) bool { return question <= s.last }

// isUnsent reports whether the last question is open, and has yet to be sent.
func (s *sharing) isUnsent() bool { return s.last != s.answered && !s.lastSent }

// deadline returns when the next question must be asked.
func (s *sharing) deadline() time.Duration { return cmp.Or(s.nextAt, never) }

// ask records that the next question is asked. Reads join it until lastSent is set.
func (s *sharing) ask(now time.Duration) {
	s.last++
	s.lastSent = false
	s.lastAt = now
	s.nextAt = 0

	if s.timed == 0 {
		s.timed = s.last
		s.timedAt = now
	}
}

// answer records the answer to a question, and reports whether the next one must be asked now.
func (s *sharing) answer(now time.Duration, question uint64) (askNext bool) {
	if question <= s.answered {
		return false
	}
	s.answered = question
	s.measureRoundTrip(now)

	// If no question is in flight, the next one need not wait for the rate limit.
	return s.nextAt != 0 && question == s.last
}

func (s *sharing) measureRoundTrip(now time.Duration) {
	if s.timed == 0 || s.answered < s.timed {
		return
	}
	s.timed = 0

	// Limit the sample, because the answer may have been delayed by a link outage.
	took := min(now-s.timedAt, maxQuorumWait)
	if s.roundTrip == 0 {
		s.roundTrip = took
	}
	s.roundTrip += (took - s.roundTrip) / 8
}
