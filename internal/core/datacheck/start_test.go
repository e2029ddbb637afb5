package datacheck

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// startWith returns a voter that has caught up. Each description lists the properties of another voter.
func startWith(suspect bool, descriptions ...string) Start {
	s := Start{Voter: true, Suspect: suspect, Ready: true}
	for i, description := range descriptions {
		has := func(word string) bool { return strings.Contains(description, word) }
		w := Witness{Silent: has("silent"), Awaited: has("awaited")}
		w.ID = fabric.MemberID(i + 1)
		w.Reachable = !has("down") && !has("stopped")
		w.Publishes = !has("stock") && !has("down")
		w.Suspect = has("suspect")

		switch {
		case has("equal"):
			w.Relation = Equal
		case has("differs"):
			w.Relation = Different
		}
		if has("other log") {
			w.Log = Different
		}
		if has("leads") {
			s.Leader = w.ID
		}
		s.Witnesses = append(s.Witnesses, w)
	}
	return s
}

func TestStartingMemberIsVerifiedByMajorityThatWasNotRestored(t *testing.T) {
	const (
		ordinary = false
		suspect  = true
	)
	for name, tc := range map[string]struct {
		start Start
		want  bool
	}{
		"alone":                       {startWith(ordinary), true},
		"a majority agrees":           {startWith(ordinary, "equal", "differs"), true},
		"nobody answers":              {startWith(ordinary, "down", "down"), false},
		"a peer may still object":     {startWith(ordinary, "awaited", "down"), false},
		"a peer has not objected":     {startWith(ordinary, "silent", "down"), false},
		"all differ":                  {startWith(ordinary, "differs", "differs"), false},
		"whole cluster restored":      {startWith(suspect, "suspect equal leads", "suspect equal"), true},
		"restored, third is down":     {startWith(suspect, "suspect equal", "down"), true},
		"restored, third is awaited":  {startWith(suspect, "suspect equal", "stock awaited"), false},
		"two restored, third differs": {startWith(suspect, "suspect equal", "differs"), false},
		"third differed and stopped":  {startWith(suspect, "suspect equal", "differs stopped"), true},
		"leader is not compared":      {startWith(suspect, "suspect equal", "leads"), false},
		"stock leader differs":        {startWith(suspect, "suspect equal", "stock differs leads"), false},
		"third is left over":          {startWith(suspect, "suspect equal", "differs other log"), true},
		"established peer agrees":     {startWith(suspect, "equal", "down"), true},
	} {
		if got := Verified(tc.start); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}

		tc.start.Ready = false
		if Verified(tc.start) {
			t.Errorf("%s: verified before the member has caught up", name)
		}
	}
}

func TestStockPeersOutvoteMemberOnlyIfTheyAgree(t *testing.T) {
	for name, tc := range map[string]struct {
		start       Start
		agree, want bool
	}{
		"they agree":             {startWith(true, "stock differs", "stock differs"), true, true},
		"one of them is stock":   {startWith(true, "differs", "stock differs"), true, true},
		"they differ too":        {startWith(true, "stock differs", "stock differs"), false, false},
		"they are no majority":   {startWith(true, "stock differs", "down"), true, false},
		"the digests decide":     {startWith(true, "differs", "differs"), true, false},
		"one of them is suspect": {startWith(false, "suspect differs", "stock differs"), true, false},
	} {
		if got := Outvoted(tc.start, func(_, _ fabric.MemberID) bool { return tc.agree }); got != tc.want {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}
