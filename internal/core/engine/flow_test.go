package engine

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
)

// backlogOf returns n consecutive appends for a member, starting after the index from. Each has one
// committed entry of the given size.
func backlogOf(to, from, n uint64, size int) []*raftpb.Message {
	data := make([]byte, size)

	var msgs []*raftpb.Message
	for index := from; index < from+n; index++ {
		m := appendOf(3, index, index+1)
		m.To = new(to)
		m.Commit = new(from + n)
		m.Entries[0].Data = data
		msgs = append(msgs, m)
	}
	return msgs
}

// entryBytesTo returns the size of the entries in the frames for a member.
func entryBytesTo(to fabric.MemberID, frames []Frame) int {
	total := 0
	for _, f := range frames {
		if f.To == to {
			total += wire.EntriesSize(f.M)
		}
	}
	return total
}

func TestBacklogIsSentInBoundedBursts(t *testing.T) {
	const size = 1 << 20
	const perBurst = maxBurstBytes / size
	e := newTestEngine(t, 1, nil, 2, 3)

	probe := appendOf(3, 110, 110)
	msgs := slices.Concat(backlogOf(2, 10, 100, size), backlogOf(3, 109, 1, size), []*raftpb.Message{probe})
	frames := e.Send(e.now(), msgs, nil)

	if got := entryBytesTo(2, frames) / size; got != perBurst {
		t.Errorf("the lagging follower was sent %d entries, want %d", got, perBurst)
	}
	if got := entryBytesTo(3, frames) / size; got != 1 {
		t.Errorf("the other follower was sent %d entries, want 1", got)
	}
	if frames[len(frames)-1].M != probe {
		t.Error("the empty append after the backlog was not sent")
	}
	if unreachable := e.Take().Unreachable; len(unreachable) > 0 {
		t.Errorf("%v was reported as unreachable, although appends are in flight", unreachable)
	}

	// When raft repeats the backlog, the next burst continues where the first one ended.
	frames = e.Send(e.now(), backlogOf(2, 10, 100, size), nil)
	if len(frames) != perBurst || frames[0].M.GetIndex() != 10+perBurst {
		t.Errorf("the second burst has %d frames, want %d after index %d", len(frames), perBurst, 10+perBurst)
	}
}

// The engine does not track small appends, so raft must learn that some were left out.
func TestTruncatedBurstOfSmallAppendsIsReportedToRaft(t *testing.T) {
	const size = largeAppend / 2
	e := newTestEngine(t, 1, nil, 2)

	frames := e.Send(e.now(), backlogOf(2, 10, 2*maxBurstBytes/size, size), nil)

	if got := entryBytesTo(2, frames); got > maxBurstBytes+size {
		t.Errorf("the burst has %d bytes, want at most %d", got, maxBurstBytes+size)
	}
	if got := e.Take().Unreachable; !slices.Equal(got, []fabric.MemberID{2}) {
		t.Errorf("%v was reported as unreachable, want member 2", got)
	}
}
