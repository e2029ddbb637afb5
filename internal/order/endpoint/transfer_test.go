package endpoint

import (
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// A slowTransfer is a frame of the first of three members that does not arrive at some of the others.
type slowTransfer struct {
	c      *cluster
	sender *member
	e      *Endpoint
	frame  *Send
	copies int // how many copies have been kept from their receivers
}

func beginTransfer(t *testing.T, slow ...fabric.MemberID) *slowTransfer {
	c := idleWithTurns(t, 3, Config{})
	s := &slowTransfer{c: c, sender: c.members[0], e: c.members[0].driver.endpoint}
	s.sender.openTurn(t)

	c.drop = func(from, to fabric.MemberID, f *fabric.Frame) bool {
		dropped := from == s.sender.id && dropTo(slow...)(from, to, f)
		if dropped {
			s.frame = &Send{Class: f.Class, Stream: f.Stream, Timestamp: f.Timestamp, Body: []byte(string(f.Body))}
			s.copies++
		}
		return dropped
	}
	s.sender.mustSend(t)
	c.pass(time.Millisecond)
	return s
}

// progress lets time pass while the port receives acks from the given members.
func (s *slowTransfer) progress(d time.Duration, acking ...fabric.MemberID) {
	const interval = 50 * time.Millisecond
	for range d / interval {
		now := s.sender.now()
		for _, id := range acking {
			s.e.Transferring(now, id, now.Mono)
		}
		s.c.pass(interval)
	}
}

func TestFrameInTransitCausesNoStallOrRetransmissionUpToMaxTransfer(t *testing.T) {
	s := beginTransfer(t, 2, 3)

	s.progress(MaxTransfer, 2, 3)
	if s.e.Stalled() {
		t.Error("Stalled() = true while the frame is in transit")
	}
	if len(s.e.suspects) > 0 {
		t.Errorf("the members %v are suspected, want none", s.e.suspects)
	}
	if s.copies != 2 {
		t.Errorf("the frame was sent %d times, want once to each peer", s.copies)
	}

	s.progress(s.e.cfg.StallAfter*3/4, 2, 3)
	if !s.e.Stalled() {
		t.Error("Stalled() = false after MaxTransfer")
	}
}

func TestFrameThatPortHasDeliveredIsNotInTransit(t *testing.T) {
	s := beginTransfer(t, 2, 3)
	s.e.Acked(2, s.frame)
	s.e.Acked(3, s.frame)

	s.progress(s.e.cfg.StallAfter*3/4, 2, 3)
	if !s.e.Stalled() {
		t.Error("Stalled() = false although both peers have dropped the frame")
	}
}

func TestMemberThatIsSlowerThanMajorityGetsNoMoreTime(t *testing.T) {
	s := beginTransfer(t, 3)

	s.progress(s.e.cfg.StallAfter+viewChangeTime, 3)
	s.sender.awaitView(t, viewChangeTime, 1, 2)
}

func TestMemberThatDoesNotAcknowledgeIsSuspectedDuringTransferToOthers(t *testing.T) {
	s := beginTransfer(t, 2, 3)

	s.progress(s.e.cfg.StallAfter*5/4, 2)
	now := s.sender.now().Mono
	if s.e.peer(2).stall.suspected(now) {
		t.Error("member 2 is suspected although it is receiving the frame")
	}
	if !s.e.peer(3).stall.suspected(now) {
		t.Error("member 3 is not suspected although it acknowledges nothing")
	}
}
