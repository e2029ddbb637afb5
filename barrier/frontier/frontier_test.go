package frontier

import (
	"testing"

	"github.com/raftdv/dv/fabric"
)

func TestRaiseNeverLowersAMark(t *testing.T) {
	high := fabric.Timestamp{Time: 5, Logical: 1}
	f := make(Frontier, 2)

	f.Raise(1, high)
	f.Raise(1, fabric.Timestamp{Time: 5})

	if f[0] != (fabric.Timestamp{}) || f[1] != high {
		t.Errorf("the marks are %v, want zero and %v", f, high)
	}
}

func TestLowestNamesTheFirstMemberWithTheLowestMark(t *testing.T) {
	low := fabric.Timestamp{Time: 3}
	f := Frontier{{Time: 3, Logical: 1}, low, {Time: 9}, low}

	if rank, mark := f.Lowest(); rank != 1 || mark != low {
		t.Errorf("Lowest returned rank %d and mark %v, want 1 and %v", rank, mark, low)
	}
}
