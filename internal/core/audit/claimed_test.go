package audit

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func TestLeaderReusesHashOnlyForTheEntryThatItHasClaimed(t *testing.T) {
	change := logOf(2, 5, "a")
	change[0].Type = raftpb.EntryConfChange.Enum()

	for name, tc := range map[string]struct {
		stored []*raftpb.Entry
		reused bool
	}{
		"the same entry":          {stored: logOf(2, 5, "a"), reused: true},
		"after an earlier entry":  {stored: logOf(2, 4, "z", "a"), reused: true},
		"other data":              {stored: logOf(2, 5, "x")},
		"another type":            {stored: change},
		"a later index":           {stored: logOf(2, 6, "a")},
		"the next leader's entry": {stored: logOf(3, 4, "a")},
	} {
		w := newWorld(1)
		leader := w.nodes[0]
		leader.in.Facts = []Fact{{Kind: Log, Member: 1, Term: 2, Number: 5, Data: []byte("a")}}
		w.advance(SignInterval)

		// The marker shows whether the entry is hashed again.
		marker := Hash{1}
		leader.claimed[0].content = marker
		leader.store(1, tc.stored)
		w.advance(SignInterval)

		last := tc.stored[len(tc.stored)-1]
		want := identify(last)
		if tc.reused {
			want.Content = marker
		}
		if got := leader.log.at(last.GetIndex()).entryID; got != want {
			t.Errorf("%s: the window holds %x, want %x", name, got, want)
		}
		if len(leader.claimed) > 0 {
			t.Errorf("%s: the claimed entry is still retained", name)
		}
	}
}

func TestClaimedEntriesOfLeaderWithHungDiskAreBounded(t *testing.T) {
	var claimed claimedEntries
	for index := range uint64(maxClaimed + 1) {
		claimed.add(&Fact{Kind: Log, Term: 2, Number: index}, Hash{})
	}

	if len(claimed) != maxClaimed {
		t.Errorf("%d entries are retained, want %d", len(claimed), maxClaimed)
	}
}
