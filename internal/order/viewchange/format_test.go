package viewchange

import (
	"bytes"
	"encoding/hex"
	"os"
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
	checkEncoding(t, saved, want)
}

func checkEncoding(t *testing.T, saved []byte, want *state) {
	t.Helper()
	if got, err := parseState(saved); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("parseState() = %+v, %v, want %+v", got, err, want)
	}
	if got := appendState(want); !bytes.Equal(got, saved) {
		t.Errorf("the state is now encoded as\n%x, want\n%x", got, saved)
	}
}

// The sample is from a cluster of three, whose member with the lowest ID has restarted.
func TestReleasedViewFileStaysReadable(t *testing.T) {
	ids := []fabric.MemberID{0x209acc6edf1fc656, 0xa4d8e7fb5e2e223a, 0xc086ff8299a736b8}
	members := func(firstIncarnation uint64) []Instance {
		return []Instance{
			{Member: ids[0], Incarnation: firstIncarnation, Generation: 1},
			{Member: ids[1], Incarnation: 1799216819412304, Generation: 1},
			{Member: ids[2], Incarnation: 1799216819413080, Generation: 1},
		}
	}
	config := Config{Epoch: 6, Voters: ids}
	initial := initialView(config).ID()

	want := &state{
		view: &View{
			Origin:       6,
			Number:       3,
			PreviousHash: 0x027981202315a6e0,
			Config:       config,
			Members:      members(1799216826855895),
			Since:        []uint64{3, 1, 1},
			Cuts:         []uint64{0, 8},
			Floor:        fabric.Timestamp{Time: 1799216825709768267, Logical: 1<<20 - 1},
		},
		initialVotes: votes{
			view:     initial,
			promised: ballot{round: 1, owner: ids[0]},
			accepted: ballot{round: 1, owner: ids[0]},
			value: &View{
				Origin:       6,
				Number:       1,
				PreviousHash: initial.Hash,
				Config:       config,
				Members:      members(1799216819366068),
				Since:        []uint64{1, 1, 1},
			},
		},
		reservedUntil: 1799216886965853580,
	}

	saved, err := os.ReadFile("testdata/dv-view")
	if err != nil {
		t.Fatal(err)
	}
	checkEncoding(t, saved, want)
}
