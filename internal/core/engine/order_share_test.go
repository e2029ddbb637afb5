package engine

import (
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/internal/core/audit"
)

// A sharedAppend describes an append of large entries from member 1.
type sharedAppend struct {
	to         uint64
	begin, end uint64
	commit     uint64
	newTerm    bool
	small      bool // the entries have no data
}

var sharedData = make([]byte, largeAppend)

func (a sharedAppend) message() *raftpb.Message {
	m := appendOf(5, a.begin, a.end)
	m.To = new(a.to)
	m.Commit = new(a.commit)
	if a.newTerm {
		m.Term = new(uint64(6))
	}
	if !a.small {
		for _, e := range m.Entries {
			e.Data = sharedData
		}
	}
	return m
}

// newSharingLeader returns the ordered delivery of a leader that has sent the entries up to 10 to the voters 2
// and 3 and to the learner 4.
func newSharingLeader(t *testing.T) *Order {
	leader := newTestEngine(t, 1, func(c *Config) { c.Ordered = true }, 2, 3, 4)
	leader.beginViews(1, 2, 3)
	for _, to := range []uint64{2, 3, 4} {
		shareAppend(leader.Order, sharedAppend{to: to, begin: 10, end: 10})
	}
	return leader.Order
}

// shareAppend describes the appends that are sent in place of a.
func shareAppend(o *Order, a sharedAppend) (sent []string) {
	defer o.sharer.release()
	for _, m := range o.sharer.share(o, []*raftpb.Message{a.message()}) {
		sent = append(sent, fmt.Sprintf("(%d, %d] to %d", m.GetIndex(), endOf(m), m.GetTo()))
	}
	return sent
}

// Each case begins after member 3 has been sent a copy of the entries (10, 12].
func TestLargeEntriesAreSentToAllVotersAtOnce(t *testing.T) {
	for name, c := range map[string]struct {
		earlier []sharedAppend
		next    sharedAppend
		want    []string
	}{
		"the next entries are copied": {
			next: sharedAppend{to: 2, begin: 12, end: 13},
			want: []string{"(12, 13] to 2", "(12, 13] to 3"},
		},
		"small entries are copied during the burst": {
			next: sharedAppend{to: 2, begin: 12, end: 13, small: true},
			want: []string{"(12, 13] to 2", "(12, 13] to 3"},
		},
		"small entries are not copied after the burst": {
			next: sharedAppend{to: 2, begin: 12, end: 13, small: true, commit: 12},
			want: []string{"(12, 13] to 2"},
		},
		"catch-up is not copied": {
			next: sharedAppend{to: 2, begin: 12, end: 13, commit: 13},
			want: []string{"(12, 13] to 2"},
		},
		"entries after a gap are not copied": {
			next: sharedAppend{to: 2, begin: 13, end: 14},
			want: []string{"(13, 14] to 2"},
		},
		"copied entries are not sent again": {
			next: sharedAppend{to: 3, begin: 10, end: 12},
		},
		"the rest of an append is sent and copied": {
			next: sharedAppend{to: 3, begin: 10, end: 14},
			want: []string{"(12, 14] to 3", "(12, 14] to 2"},
		},
		"a new commit index covers the copies": {
			next: sharedAppend{to: 3, begin: 10, end: 11, commit: 12},
			want: []string{"(12, 12] to 3"},
		},
		"an empty append is sent": {
			next: sharedAppend{to: 3, begin: 10, end: 10},
			want: []string{"(12, 12] to 3"},
		},
		"a retransmission is sent": {
			earlier: []sharedAppend{{to: 3, begin: 10, end: 12}},
			next:    sharedAppend{to: 3, begin: 10, end: 12},
			want:    []string{"(10, 12] to 3"},
		},
		"earlier terms do not count": {
			next: sharedAppend{to: 3, begin: 10, end: 14, newTerm: true},
			want: []string{"(10, 14] to 3"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			order := newSharingLeader(t)
			shareAppend(order, sharedAppend{to: 2, begin: 10, end: 12})
			for _, a := range c.earlier {
				shareAppend(order, a)
			}

			if got := shareAppend(order, c.next); !slices.Equal(got, c.want) {
				t.Errorf("the leader sends %q, want %q", got, c.want)
			}
		})
	}
}

func TestCopiesStopWhileFollowerMakesNoProgress(t *testing.T) {
	const limit = 10 + maxAheadBytes/largeAppend
	for hasProgressed, want := range map[bool]int{false: 1, true: 2} {
		order := newSharingLeader(t)
		shareAppend(order, sharedAppend{to: 2, begin: 10, end: limit})
		if hasProgressed {
			shareAppend(order, sharedAppend{to: 3, begin: 10, end: limit})
		}

		if got := shareAppend(order, sharedAppend{to: 2, begin: limit, end: limit + 1}); len(got) != want {
			t.Errorf("with progress = %v, the leader sends %q, want %d appends", hasProgressed, got, want)
		}
	}
}

func TestTrimmedAppendContinuesFromTermOfLastCopiedEntry(t *testing.T) {
	// The entries 10, 11 and 12 have the terms 3, 4 and 5.
	whole := sharedAppend{to: 3, begin: 10, end: 12, commit: 9}.message()
	whole.LogTerm = new(uint64(3))
	whole.Entries[0].Term = new(uint64(4))

	var progress sharedProgress
	progress.trim(withEntries(whole, whole.Index, whole.LogTerm, nil))
	progress.copy(withEntries(whole, whole.Index, whole.LogTerm, whole.Entries[:1]), 3)

	want := sharedAppend{to: 3, begin: 11, end: 12, commit: 9}.message()
	want.LogTerm = new(uint64(4))
	if got := progress.trim(whole); !proto.Equal(got, want) {
		t.Errorf("the append follows entry %d of term %d and commits %d, want 11, 4 and 9",
			got.GetIndex(), got.GetLogTerm(), got.GetCommit())
	}
}

func TestAppendThatIsSplitForSigningIsNotCopied(t *testing.T) {
	for entries, want := range map[uint64]int{audit.MaxSigned: 2, audit.MaxSigned + 1: 1} {
		order := newSharingLeader(t)
		order.peers.get(2).features.Strict = true

		if got := shareAppend(order, sharedAppend{to: 2, begin: 10, end: 10 + entries}); len(got) != want {
			t.Errorf("for %d entries, the leader sends %q, want %d appends", entries, got, want)
		}
	}
}
