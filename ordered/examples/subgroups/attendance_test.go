package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/ordered"
)

func TestAttendanceJudgesMemberByItsAbsences(t *testing.T) {
	const (
		interval = time.Second
		period   = 2 * interval
	)

	// At each interval, joined has the view in which the member last joined, or 0 if it is absent. The verdict is
	// S for steady, F for failed, and a dot for neither.
	for _, tt := range []struct {
		name   string
		joined []uint64
		want   string
	}{
		{name: "crash", joined: []uint64{1, 1, 1, 0, 0, 0, 0}, want: "..S..FF"},
		{name: "never there", joined: []uint64{0, 0, 0}, want: "..F"},
		{name: "quick restarts far apart", joined: []uint64{1, 0, 3, 3, 3, 0, 5, 5, 5}, want: "....S...S"},
		{name: "repeated crashes", joined: []uint64{1, 0, 3, 0, 5, 0}, want: "...F.F"},
		{name: "repeated restarts between observations", joined: []uint64{1, 2, 3, 4}, want: "...F"},
		{name: "late return", joined: []uint64{0, 0, 0, 4, 4, 4}, want: "..F..S"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var a attendance
			got := ""
			for _, joined := range tt.joined {
				var view ordered.View
				if joined != 0 {
					view = ordered.View{Members: members{1}, Since: []uint64{joined}}
				}

				steady, failed := a.observe(view, members{1}, period)
				switch {
				case steady.has(1):
					got += "S"
				case failed.has(1):
					got += "F"
				default:
					got += "."
				}
				time.Sleep(interval)
			}

			if got != tt.want {
				t.Errorf("%s: verdicts = %s, want %s", tt.name, got, tt.want)
			}
		})
	}
}
