package leases

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"
)

func emptyEntry(term, index uint64) *raftpb.Entry { return &raftpb.Entry{Term: &term, Index: &index} }

func TestFirstEntriesOfEachTermWaitForAWindow(t *testing.T) {
	s := new(fakeLeader)
	l := s.lessor()
	l.Appending([]*raftpb.Entry{emptyEntry(5, 10)})
	l.Appending([]*raftpb.Entry{emptyEntry(5, 11)})
	l.Appending([]*raftpb.Entry{emptyEntry(5, 12), emptyEntry(7, 13)})
	l.Appending([]*raftpb.Entry{emptyEntry(7, 14)})

	if want := []uint64{5, 7}; !slices.Equal(s.begun, want) {
		t.Errorf("the lessor has waited for the terms %v, want %v", s.begun, want)
	}
}

// etcd may have promoted the lessor at an older entry, while the previous leader was still renewing leases.
func TestNoLeaseExpiresBeforeTheFirstEntryOfTheTermIsApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &fakeLeader{applied: 9}
		l := s.lessor()
		l.Appending([]*raftpb.Entry{emptyEntry(5, 10)})
		if err := l.MayExpire(t.Context(), 1); !errors.Is(err, errExtended) {
			t.Errorf("MayExpire() = %v before the entry is applied, want errExtended", err)
		}

		s.applied = 10
		if err := l.MayExpire(t.Context(), 1); err != nil {
			t.Errorf("MayExpire() = %v afterwards, want nil", err)
		}
	})
}

func TestWindowAllowsNoCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(fakeLeader)
		if err := s.lessor().MayCheckpoint(t.Context()); err != nil || !s.fresh {
			t.Errorf("MayCheckpoint() = %v, and the confirmation is fresh: %t", err, s.fresh)
		}
	})
}
