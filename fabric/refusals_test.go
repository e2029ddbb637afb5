package fabric

import (
	"errors"
	"testing"
)

func TestEachRefusedFrameAndDestinationIsReportedOnce(t *testing.T) {
	caps := Capabilities{MaxFrame: 10}
	batch := []Outgoing{
		{To: []MemberID{1, 2}, Ticket: 7, Class: ClassFIFO, Lane: LaneAppend, Body: []byte("fits")},
		{To: []MemberID{1, 3}, Ticket: 8, Class: ClassFIFO, Lane: LaneAppend, Body: make([]byte, 11)},
		{Class: ClassFIFO, Lane: LaneAppend},
	}
	var none Refusals
	if n := none.Check(batch[:1], &caps, false); n != 2 || none.Skip(0) {
		t.Errorf("Check() = %d and Skip(0) = %v, want 2 and false", n, none.Skip(0))
	}
	if err := none.Err(); err != nil { // This comparison also catches a nil *SendError stored in a non-nil error.
		t.Errorf("Err() = %v, want nil", err)
	}

	var r Refusals
	if n := r.Check(batch, &caps, false); n != 2 {
		t.Errorf("Check() = %d, want 2", n)
	}
	if r.Skip(0) || !r.Skip(1) || !r.Skip(2) {
		t.Errorf("Skip() = %v %v %v, want false true true", r.Skip(0), r.Skip(1), r.Skip(2))
	}
	// Member 3 is unknown too, but Check has already refused its frame.
	r.AddUnknown(batch, func(id MemberID) bool { return id == 1 })
	wantRefused(t, r.Err(), []Refusal{
		{Index: 1, To: 1, Ticket: 8, Err: ErrTooLarge},
		{Index: 1, To: 3, Ticket: 8, Err: ErrTooLarge},
		{Index: 2, Err: ErrBadFrame},
		{Index: 0, To: 2, Ticket: 7, Err: ErrUnknownPeer},
	})

	var closed Refusals
	if n := closed.Check(batch[:2], &caps, true); n != 0 {
		t.Errorf("Check() on a closed port = %d, want 0", n)
	}
	wantRefused(t, closed.Err(), []Refusal{
		{Index: 0, To: 1, Ticket: 7, Err: ErrClosed},
		{Index: 0, To: 2, Ticket: 7, Err: ErrClosed},
		{Index: 1, To: 1, Ticket: 8, Err: ErrClosed},
		{Index: 1, To: 3, Ticket: 8, Err: ErrClosed},
	})
}

func wantRefused(t *testing.T, err error, want []Refusal) {
	t.Helper()
	refused, ok := errors.AsType[*SendError](err)
	if !ok || len(refused.Refused) != len(want) {
		t.Fatalf("Err() = %v, want a SendError with %d refusals", err, len(want))
	}
	for i, w := range want {
		g := refused.Refused[i]
		if g.Index != w.Index {
			t.Errorf("refusal %d: Index = %v, want %v", i, g.Index, w.Index)
		}
		if g.To != w.To {
			t.Errorf("refusal %d: To = %v, want %v", i, g.To, w.To)
		}
		if g.Ticket != w.Ticket {
			t.Errorf("refusal %d: Ticket = %v, want %v", i, g.Ticket, w.Ticket)
		}
		if !errors.Is(g.Err, w.Err) {
			t.Errorf("refusal %d: Err = %v, want %v", i, g.Err, w.Err)
		}
	}
}
