package measure

import (
	"slices"
	"testing"
)

func TestOverlappingBandsGetALaneEach(t *testing.T) {
	bands := []Band{
		{Name: "cut", From: 1, To: 10},
		{Name: "swap", From: 3, To: 12},
		{Name: "stall", From: 7, To: 10},
		{Name: "a name that is longer than its bar", From: 15, To: 15.1},
		{Name: "kill", From: 16, To: 17},
	}
	if !overlap(bands) || overlap(bands[2:]) {
		t.Error("only the first three bands overlap")
	}

	bars, count := arrange(bands, newAxis(0, 20, Axis{}, plotLeft, timelineWidth))
	var lanes []int
	for _, bar := range bars {
		lanes = append(lanes, bar.lane)
	}
	if want := []int{0, 1, 2, 0, 1}; !slices.Equal(lanes, want) || count != 3 {
		t.Errorf("got the lanes %v of %d, want %v of 3", lanes, count, want)
	}
}
