package fabric_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/raftdv/dv/fabric"
)

var caps = fabric.Capabilities{Name: "test", MaxFrame: 2000}

func to(ids ...fabric.MemberID) []fabric.MemberID { return ids }

func TestCheckOutgoingAcceptsValidFrames(t *testing.T) {
	for name, o := range map[string]fabric.Outgoing{
		"empty body":   {To: to(1)},
		"largest body": {To: to(1), Body: make([]byte, caps.MaxFrame)},
		"largest prefix": {
			To:     to(1, 2),
			Prefix: [][]byte{make([]byte, fabric.MaxPrefix), nil},
			Body:   make([]byte, caps.MaxFrame-fabric.MaxPrefix),
		},
		"highest lane and class":       {To: to(1), Lane: fabric.Lanes - 1, Class: fabric.ClassSafe},
		"data":                         {To: to(1), Kind: fabric.KindData},
		"trailer":                      {To: to(1<<64 - 1), Kind: fabric.KindTrailer},
		"void":                         {To: to(1), Kind: fabric.KindVoid, Body: fabric.VoidBody()},
		"empty prefixes":               {To: to(1, 2), Prefix: [][]byte{{}, nil}},
		"timestamp, ticket and stream": {To: to(1), Timestamp: fabric.Timestamp{Time: -1}, Ticket: 1, Stream: 1},
	} {
		if err := fabric.CheckOutgoing(&o, &caps); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCheckOutgoingRejectsInvalidFrames(t *testing.T) {
	small := fabric.Capabilities{Name: "test", MaxFrame: 10}
	for name, c := range map[string]struct {
		o    fabric.Outgoing
		caps *fabric.Capabilities
		want error
	}{
		"no destination":         {fabric.Outgoing{}, &caps, fabric.ErrBadFrame},
		"destination 0":          {fabric.Outgoing{To: to(1, 0)}, &caps, fabric.ErrBadFrame},
		"destination twice":      {fabric.Outgoing{To: to(1, 2, 1)}, &caps, fabric.ErrBadFrame},
		"fewer prefixes":         {fabric.Outgoing{To: to(1, 2), Prefix: make([][]byte, 1)}, &caps, fabric.ErrBadFrame},
		"more prefixes":          {fabric.Outgoing{To: to(1), Prefix: make([][]byte, 2)}, &caps, fabric.ErrBadFrame},
		"empty prefix list":      {fabric.Outgoing{To: to(1), Prefix: [][]byte{}}, &caps, fabric.ErrBadFrame},
		"lane":                   {fabric.Outgoing{To: to(1), Lane: fabric.Lanes}, &caps, fabric.ErrBadFrame},
		"lane overflows 4 bits":  {fabric.Outgoing{To: to(1), Lane: 16}, &caps, fabric.ErrBadFrame},
		"class":                  {fabric.Outgoing{To: to(1), Class: fabric.ClassSafe + 1}, &caps, fabric.ErrBadFrame},
		"class overflows 4 bits": {fabric.Outgoing{To: to(1), Class: 16}, &caps, fabric.ErrBadFrame},
		"row":                    {fabric.Outgoing{To: to(1), Kind: fabric.KindRow}, &caps, fabric.ErrBadFrame},
		"ack":                    {fabric.Outgoing{To: to(1), Kind: fabric.KindAck}, &caps, fabric.ErrBadFrame},
		"keep-alive":             {fabric.Outgoing{To: to(1), Kind: fabric.KindKeepalive}, &caps, fabric.ErrBadFrame},
		"credit":                 {fabric.Outgoing{To: to(1), Kind: fabric.KindCredit}, &caps, fabric.ErrBadFrame},
		"unknown kind":           {fabric.Outgoing{To: to(1), Kind: fabric.KindTrailer + 1}, &caps, fabric.ErrBadFrame},
		"void without a count":   {fabric.Outgoing{To: to(1), Kind: fabric.KindVoid}, &caps, fabric.ErrBadFrame},
		"void with count 2": {
			fabric.Outgoing{To: to(1), Kind: fabric.KindVoid, Body: []byte{2, 0, 0, 0, 0, 0, 0, 0}},
			&caps,
			fabric.ErrBadFrame,
		},
		"void with prefixes": {
			fabric.Outgoing{To: to(1), Kind: fabric.KindVoid, Body: fabric.VoidBody(), Prefix: make([][]byte, 1)},
			&caps,
			fabric.ErrBadFrame,
		},
		"large body": {fabric.Outgoing{To: to(1), Body: make([]byte, caps.MaxFrame+1)}, &caps, fabric.ErrTooLarge},
		"large prefix": {
			fabric.Outgoing{To: to(1, 2), Prefix: [][]byte{nil, make([]byte, fabric.MaxPrefix+1)}},
			&caps,
			fabric.ErrTooLarge,
		},
		"prefix and body": {
			fabric.Outgoing{To: to(1, 2), Prefix: [][]byte{nil, {1}}, Body: make([]byte, caps.MaxFrame)},
			&caps,
			fabric.ErrTooLarge,
		},
		"body above a small limit":   {fabric.Outgoing{To: to(1), Body: make([]byte, 11)}, &small, fabric.ErrTooLarge},
		"prefix above a small limit": {fabric.Outgoing{To: to(1), Prefix: [][]byte{make([]byte, 11)}}, &small, fabric.ErrTooLarge},
	} {
		err := fabric.CheckOutgoing(&c.o, c.caps)
		if !errors.Is(err, c.want) {
			t.Errorf("%s: CheckOutgoing() = %v, want %v", name, err, c.want)
		}
	}
}

// A frame that passes CheckOutgoing can be encoded for each of its destinations.
func TestFrameAcceptedByCheckOutgoingCanBeEncoded(t *testing.T) {
	o := fabric.Outgoing{
		To:     to(1, 2),
		Prefix: [][]byte{make([]byte, fabric.MaxPrefix), nil},
		Lane:   fabric.Lanes - 1,
		Class:  fabric.ClassSafe,
		Kind:   fabric.KindTrailer,
	}
	if err := fabric.CheckOutgoing(&o, &caps); err != nil {
		t.Fatal(err)
	}
	for _, p := range o.Prefix {
		f := fabric.Frame{Header: fabric.Header{Kind: o.Kind, Class: o.Class, Lane: o.Lane}, Prefix: p}
		got := mustParse(t, encode(&f))
		if got.Kind != o.Kind {
			t.Errorf("decoded Kind = %v, want %v", got.Kind, o.Kind)
		}
		if got.Class != o.Class {
			t.Errorf("decoded Class = %v, want %v", got.Class, o.Class)
		}
		if got.Lane != o.Lane {
			t.Errorf("decoded Lane = %v, want %v", got.Lane, o.Lane)
		}
		if len(got.Prefix) != len(p) {
			t.Errorf("the decoded prefix has %d bytes, want %d", len(got.Prefix), len(p))
		}
	}
}

func TestModifyingVoidBodyResultDoesNotAffectLaterCalls(t *testing.T) {
	fabric.VoidBody()[0] = 9
	if fabric.VoidBody()[0] != 1 {
		t.Error("modifying the result of VoidBody changed later results")
	}
}

func TestSendErrorWrapsAndListsReasons(t *testing.T) {
	err := error(&fabric.SendError{Refused: []fabric.Refusal{
		{Index: 0, To: 0xa, Ticket: 1, Err: fmt.Errorf("%w: 3 frames queued", fabric.ErrNoCredit)},
		{Index: 1, To: 0xa, Ticket: 2, Err: fabric.ErrClosed},
		{Index: 1, To: 0xb, Ticket: 2, Err: fabric.ErrUnknownPeer},
	}})
	for _, want := range []error{fabric.ErrNoCredit, fabric.ErrClosed, fabric.ErrUnknownPeer} {
		if !errors.Is(err, want) {
			t.Errorf("errors.Is(err, %v) = false, want true", want)
		}
	}
	for _, other := range []error{fabric.ErrLost, fabric.ErrLinkDown, nil} {
		if errors.Is(err, other) {
			t.Errorf("errors.Is(err, %v) = true, want false", other)
		}
	}
	want := "frames refused (3): to 10: no flow-control credit for the destination: 3 frames queued; to 11: unknown peer"
	if err.Error() != want {
		t.Errorf("Error() = %q, want %q", err, want)
	}
	sent, ok := errors.AsType[*fabric.SendError](fmt.Errorf("wrapped: %w", err))
	if !ok || len(sent.Refused) != 3 {
		t.Error("errors.AsType did not find the wrapped SendError")
	}
}

func TestLostFrameErrorWrapsItsReason(t *testing.T) {
	reason := fmt.Errorf("connection reset: %w", fabric.ErrLinkDown)
	err := fabric.Lost(reason)
	for _, want := range []error{fabric.ErrLost, reason, fabric.ErrLinkDown} {
		if !errors.Is(err, want) {
			t.Errorf("errors.Is(err, %v) = false, want true", want)
		}
	}
	if errors.Is(err, fabric.ErrTimeout) {
		t.Error("errors.Is(err, ErrTimeout) = true, want false")
	}
	if want := "frame lost: connection reset: link is down"; err.Error() != want {
		t.Errorf("Error() = %q, want %q", err, want)
	}
	if unknown := fabric.Lost(nil); !errors.Is(unknown, fabric.ErrLost) || unknown.Error() == "" {
		t.Errorf("Lost(nil) = %v, want ErrLost", unknown)
	}
	if (fabric.Resolution{Err: err}).Acked() || !(fabric.Resolution{}).Acked() {
		t.Error("Acked() must be true exactly when Err is nil")
	}
}

func TestStringMethodsAndTimestampIsZero(t *testing.T) {
	for got, want := range map[string]string{
		fabric.MemberID(0x8e9e05c52164694d).String(): "8e9e05c52164694d",
		fabric.LaneControl.String():                  "control", fabric.LaneAppend.String(): "append", fabric.LaneBulk.String(): "bulk",
		fabric.Lane(fabric.Lanes).String(): "lane(3)",
		fabric.ClassUnordered.String():     "unordered", fabric.ClassFIFO.String(): "fifo", fabric.ClassAgreed.String(): "agreed",
		fabric.ClassSafe.String(): "safe", (fabric.ClassSafe + 1).String(): "class(4)",
	} {
		if got != want {
			t.Errorf("String() = %q, want %q", got, want)
		}
	}
	if !(fabric.Timestamp{}).IsZero() || (fabric.Timestamp{Time: -1}).IsZero() || (fabric.Timestamp{Logical: 1}).IsZero() {
		t.Error("IsZero() must be true only for the zero Timestamp")
	}
}
