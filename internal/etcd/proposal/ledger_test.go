package proposal

import (
	"context"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/pkg/v3/idutil"
	"go.etcd.io/raft/v3/raftpb"
)

func putEntry(id uint64, value string) *raftpb.Entry {
	return normal(&pb.InternalRaftRequest{
		Header: &pb.RequestHeader{ID: id},
		Put:    &pb.PutRequest{Key: []byte("k"), Value: []byte(value)},
	})
}

func removalEntry(id, member uint64) *raftpb.Entry {
	return change(&raftpb.ConfChange{Id: &id, Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: &member})
}

func at(term, index uint64, e *raftpb.Entry) *raftpb.Entry {
	e.Term = &term
	e.Index = &index
	return e
}

func TestLedgerFindsOnlyEntriesWithSameIDAndOtherContent(t *testing.T) {
	const id, leader = 7, 2
	hiddenID := normal(&pb.InternalRaftRequest{ID: id, Header: &pb.RequestHeader{ID: 8}, Put: &pb.PutRequest{}})

	for _, c := range []struct {
		name      string
		proposed  *raftpb.Entry
		committed *raftpb.Entry
		altered   bool
	}{
		{"same request", putEntry(id, "v"), at(3, 11, putEntry(id, "v")), false},
		{"other value", putEntry(id, "v"), at(3, 11, putEntry(id, "w")), true},
		{"other request", putEntry(id, "v"), at(3, 11, putEntry(8, "w")), false},
		{"ID outside the header", putEntry(id, "v"), at(3, 11, hiddenID), true},
		{"other type", putEntry(id, "v"), at(3, 11, removalEntry(id, 1)), true},
		{"same member change", removalEntry(id, 1), at(3, 11, removalEntry(id, 1)), false},
		{"other member", removalEntry(id, 1), at(3, 11, removalEntry(id, 2)), true},
		{"member change that raft has refused", removalEntry(id, 1), at(3, 11, &raftpb.Entry{}), false},
		{"entry from before the start", putEntry(id, "v"), at(3, 10, putEntry(id, "w")), false},
		{"entry that replaces one from before the start", putEntry(id, "v"), at(4, 10, putEntry(id, "w")), true},
	} {
		var l Ledger
		l.SetStart(3, 10)
		l.Add(t.Context(), c.proposed, leader)

		var want []Alteration
		if c.altered {
			want = append(want, Alteration{
				ID:     id,
				Type:   c.proposed.GetType(),
				Leader: leader,
				Term:   c.committed.GetTerm(),
				Index:  c.committed.GetIndex(),
			})
		}
		if got := l.Compare([]*raftpb.Entry{c.committed}); !slices.Equal(got, want) {
			t.Errorf("%s: Compare() = %+v, want %+v", c.name, got, want)
		}
	}
}

func TestLedgerNoticesChangeOfSharedMemory(t *testing.T) {
	var l Ledger
	e := at(1, 1, putEntry(7, "v"))
	l.Add(t.Context(), e, 1)

	e.Data[slices.Index(e.Data, 'v')] = 'w'
	if got := l.Compare([]*raftpb.Entry{e}); len(got) != 1 {
		t.Errorf("Compare() = %+v, want one alteration", got)
	}
}

func TestLedgerForgetsOnlyRequestsThatHaveEnded(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	var l Ledger
	l.Add(t.Context(), putEntry(1, "v"), 1)
	for id := range uint64(3 * minSweep) {
		l.Add(ended, putEntry(2+id, "v"), 1)
	}

	if len(l.records) > minSweep {
		t.Errorf("the ledger has %d records, want at most %d", len(l.records), minSweep)
	}
	if got := l.Compare([]*raftpb.Entry{at(1, 1, putEntry(1, "w"))}); len(got) != 1 {
		t.Errorf("Compare() = %+v for the request that still waits, want one alteration", got)
	}
}

func BenchmarkLedger(b *testing.B) {
	var l Ledger
	committed := []*raftpb.Entry{at(1, 1, putEntry(7, string(make([]byte, 256))))}
	for b.Loop() {
		l.Add(b.Context(), committed[0], 1)
		l.Compare(committed)
	}
}

func TestOnlyOwnRequestsThatHaveEndedAreAbandoned(t *testing.T) {
	const self = 0xabcd1234
	own := idutil.NewGenerator(0x1234, time.Now())
	foreign := idutil.NewGenerator(0x1235, time.Now())
	ended, cancel := context.WithCancel(t.Context())
	cancel()

	tests := map[string]struct {
		id      uint64
		request context.Context // nil if the ledger has no record
		want    bool
	}{
		"waiting":           {id: own.Next(), request: t.Context()},
		"canceled":          {id: own.Next(), request: ended, want: true},
		"swept":             {id: own.Next(), want: true},
		"of another member": {id: foreign.Next()},
	}
	for name, test := range tests {
		var l Ledger
		entry := putEntry(test.id, "v")
		if test.request != nil {
			l.Add(test.request, entry, 2)
		}
		if got := l.Abandoned(self, entry); got != test.want {
			t.Errorf("%s: Abandoned = %t, want %t", name, got, test.want)
		}
	}
}
