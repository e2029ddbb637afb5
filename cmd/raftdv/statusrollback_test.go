package main

import (
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

func TestDetailsSayWhomARolledBackMemberWaitsForAndHowToGoOn(t *testing.T) {
	s := &status.Member{Rollbacks: []status.Rollback{{Member: 2, WaitsFor: []fabric.MemberID{7}}}}
	got := strings.Join(rollbackText(s, time.Time{}), "\n")
	for _, want := range []string{"all entries of member 7.", "--dv-disable=rollback-detection"} {
		if !strings.Contains(got, want) {
			t.Errorf("the details are %q, want them to contain %q", got, want)
		}
	}
}
