package barrier

import (
	"slices"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// worldWithLinks sets whom each member of a group hears, and gives all members all rows.
func worldWithLinks(t *testing.T, heard ...[]fabric.MemberID) *world {
	w := settledWorld(t, len(heard))
	for i, ids := range heard {
		w.nodes[i].core.SetHears(ids)
		w.drive(i)
	}
	for k := 0; k < 20 && w.stepAll(); k++ {
	}
	return w
}

func TestRelaysListsUsableMembersNearestFirst(t *testing.T) {
	type ids = []fabric.MemberID
	for name, c := range map[string]struct {
		hears []ids
		of    int
		to    fabric.MemberID
		want  ids
	}{
		"to a neighbour's neighbour":     {[]ids{{2}, {1, 3}, {2, 4}, {3}}, 0, 3, ids{2}},
		"to the end of a chain":          {[]ids{{2}, {1, 3}, {2, 4}, {3}}, 0, 4, ids{2}},
		"on the way there":               {[]ids{{2}, {1, 3}, {2, 4}, {3}}, 1, 4, ids{3}},
		"nearest first":                  {[]ids{{2, 3}, {1, 5}, {1, 4}, {3, 5}, {2, 4}}, 0, 4, ids{3, 2}},
		"not by a link that is one way":  {[]ids{{2, 3}, {1}, {1, 2}}, 0, 2, nil},
		"round a link that is one way":   {[]ids{{2, 3}, {3}, {1, 2}}, 0, 2, ids{3}},
		"not back by oneself":            {[]ids{{2, 3}, {1}, {1}}, 1, 3, ids{1}},
		"though its own row is old":      {[]ids{{3}, {}, {1, 2}}, 0, 2, ids{3}},
		"not if it is heard to be deaf":  {[]ids{{2, 3}, {1}, {1, 2}}, 0, 2, nil},
		"not to who is gone":             {[]ids{{2}, {1}, {}}, 0, 3, nil},
		"nor to a stranger":              {[]ids{{2, 3}, {1, 3}, {1, 2}}, 0, 9, nil},
		"nor to oneself":                 {[]ids{{2, 3}, {1, 3}, {1, 2}}, 0, 1, nil},
		"though the direct link is well": {[]ids{{2, 3}, {1, 3}, {1, 2}}, 0, 2, ids{3}},
	} {
		if got := worldWithLinks(t, c.hears...).nodes[c.of].core.Relays(c.to); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestLinkedRequiresBothDirections(t *testing.T) {
	w := worldWithLinks(t, []fabric.MemberID{2, 3}, []fabric.MemberID{3}, []fabric.MemberID{1, 2})
	a := w.nodes[memberA].core
	if a.Linked(2) || !a.Linked(3) || a.Linked(9) {
		t.Errorf("linked with 2, which is deaf: %v; with 3: %v; with nobody: %v", a.Linked(2), a.Linked(3), a.Linked(9))
	}
	if b := w.nodes[memberB].core; b.Linked(1) {
		t.Error("linked with a member that is not heard")
	}
}

// TestUnorderedTimestampsShareTheLogicalClock: frames without an order get stamps between those of agreed frames.
func TestUnorderedTimestampsShareTheLogicalClock(t *testing.T) {
	w := settledWorld(t, 3)
	a := w.nodes[memberA].core
	before := a.clock
	first := a.UnorderedTimestamps(1, 3)
	second := NextTimestamp(first)
	third := NextTimestamp(second)
	if !before.Before(first) || !first.Before(second) || !second.Before(third) {
		t.Errorf("%v, then %v, %v, %v", before, first, second, third)
	}
	_, s, err := a.AssignTimestamp(1)
	if err != nil || !third.Before(s) {
		t.Errorf("an agreed frame after that: %v, %v", s, err)
	}
	far := fabric.Timestamp{Time: s.Time + 1000, Logical: 7}
	a.ObserveTimestamp(far)
	if got := a.UnorderedTimestamps(1, 1); !far.Before(got) {
		t.Errorf("after %v was seen: %v", far, got)
	}
	if got := a.UnorderedTimestamps(far.Time+5, 1); got != (fabric.Timestamp{Time: far.Time + 5}) {
		t.Errorf("later: %v", got)
	}
}
