package viewchange

import (
	"encoding/hex"
	"reflect"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// releasedState is a state as version 0.1.0 saves it. Never change it, because users have such files.
const releasedState = "6456620201f403075802000000000000a00f0000000000001bf6030301000000000000000200000000000000" +
	"030000000000000000000202000000000000002c01000000000000040503000000000000002d010000000000" +
	"000107021a16090200000000000000080300000000000000f403075802000000000000a00f0000000000001b" +
	"f6030301000000000000000200000000000000030000000000000000000202000000000000002c0100000000" +
	"0000040503000000000000002d010000000000000107021a160a0b0c000000000000000d0100000000000000" +
	"0000000000000000000e0f10000000000000008813000000000000fd626db5"

func TestReleasedStateStaysReadable(t *testing.T) {
	view := &View{
		Origin:       500,
		Number:       7,
		PreviousHash: 600,
		Config:       Config{Epoch: 502, Voters: []fabric.MemberID{1, 2, 3}},
		Members: []Instance{
			{Member: 2, Incarnation: 300, Generation: 4},
			{Member: 3, Incarnation: 301, Generation: 1},
		},
		Since: []uint64{5, 7},
		Cuts:  []uint64{26, 22},
		Floor: fabric.Timestamp{Time: 4000, Logical: 27},
	}
	want := &state{
		view:          view,
		votes:         votes{promised: ballot{round: 9, owner: 2}, accepted: ballot{round: 8, owner: 3}, value: view},
		initialVotes:  votes{view: ViewID{Origin: 10, Number: 11, Hash: 12}, promised: ballot{round: 13, owner: 1}},
		abandoned:     ViewID{Origin: 14, Number: 15, Hash: 16},
		reservedUntil: 5000,
		votesLost:     true,
	}

	saved, err := hex.DecodeString(releasedState)
	if err != nil {
		t.Fatal(err)
	}
	if got, err := parseState(saved); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("parseState() = %+v, %v, want %+v", got, err, want)
	}
}
