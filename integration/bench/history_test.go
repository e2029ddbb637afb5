//go:build e2e

package bench

import (
	"slices"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// written returns the entries that the clients would propose in round-robin order, starting at
// index 2.
func written(clients, each int) (entries []*raftpb.Entry) {
	for seq := 1; seq <= each; seq++ {
		for c := range clients {
			entries = append(entries, &raftpb.Entry{Index: new(uint64(len(entries) + 2)), Data: proposal(c, uint64(seq), 32)})
		}
	}
	return entries
}

func historyOf(t *testing.T, entries []*raftpb.Entry) *history {
	t.Helper()
	h := newHistory(2, 32, 1)
	for _, e := range entries {
		if err := h.apply(e); err != nil {
			t.Fatal(err)
		}
	}
	return h
}

func TestAppliedLogComparisonAcceptsIdenticalLogs(t *testing.T) {
	const each = 3 * checkpointInterval
	a, b := historyOf(t, written(2, each)), historyOf(t, written(2, each))
	if err := a.equal(b); err != nil {
		t.Error(err)
	}
	if err := a.checkAcknowledged([]uint64{each, each}); err != nil {
		t.Error(err)
	}
	for name, told := range map[string][]uint64{"lost": {each + 1, each}, "not acknowledged": {each, each - 1}} {
		if err := a.checkAcknowledged(told); err == nil || !strings.Contains(err.Error(), "acknowledged proposals") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAppliedLogComparisonLocatesFirstDifference(t *testing.T) {
	const each = 3 * checkpointInterval // The log has the entries 2 to 385.
	good := historyOf(t, written(2, each))
	for name, tc := range map[string]struct {
		change func([]*raftpb.Entry) []*raftpb.Entry
		want   string
	}{
		"one byte": {func(e []*raftpb.Entry) []*raftpb.Entry { e[100].Data[20] ^= 1; return e }, "after entry 64, at entry 128 or before"},
		"order": {func(e []*raftpb.Entry) []*raftpb.Entry {
			e[200].Data, e[201].Data = e[201].Data, e[200].Data
			return e
		}, "after entry 192, at entry 256 or before"},
		"last entry":      {func(e []*raftpb.Entry) []*raftpb.Entry { e[len(e)-1].Data[31] ^= 1; return e }, "after entry 384"},
		"one entry fewer": {func(e []*raftpb.Entry) []*raftpb.Entry { return e[:len(e)-1] }, "different numbers of entries"},
		"no payload":      {func(e []*raftpb.Entry) []*raftpb.Entry { e[len(e)-1].Data = nil; return e }, "after entry 384"},
	} {
		if err := good.equal(historyOf(t, tc.change(written(2, each)))); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want %q", name, err, tc.want)
		}
	}
}

func TestAppliedLogCheckRejectsInvalidEntries(t *testing.T) {
	for name, tc := range map[string]struct {
		next *raftpb.Entry
		want string
	}{
		"gap":              {&raftpb.Entry{Index: new(uint64(7)), Data: proposal(0, 3, 32)}, "applied entry 7, want entry 6"},
		"duplicate":        {&raftpb.Entry{Index: new(uint64(6)), Data: proposal(0, 2, 32)}, "proposal 2 of client 0, want proposal 3"},
		"skipped proposal": {&raftpb.Entry{Index: new(uint64(6)), Data: proposal(1, 4, 32)}, "proposal 4 of client 1, want proposal 3"},
		"size":             {&raftpb.Entry{Index: new(uint64(6)), Data: proposal(1, 3, 40)}, "has 40 bytes"},
		"unknown client":   {&raftpb.Entry{Index: new(uint64(6)), Data: proposal(2, 1, 32)}, "client 2, but there are only 2"},
	} {
		h := historyOf(t, written(2, 2))
		if err := h.apply(tc.next); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got %v, want %q", name, err, tc.want)
		}
	}
}

// After the oldest hashes of the applied log have been discarded, the remaining ones must still
// locate a difference between two logs.
func TestAppliedLogHistoryKeepsBoundedNumberOfHashes(t *testing.T) {
	a, b := newHistory(1, 32, 1), newHistory(1, 32, 1)
	const n = (maxCheckpoints + 10) * checkpointInterval
	e := &raftpb.Entry{Index: new(uint64(0))} // an empty entry, like that of a new leader
	for i := uint64(2); i <= n; i++ {
		*e.Index = i
		a.apply(e)
		if i == n-checkpointInterval*5 {
			b.apply(&raftpb.Entry{Index: new(i), Data: []byte("x"), Type: raftpb.EntryConfChange.Enum()})
			continue
		}
		b.apply(e)
	}
	if len(a.checkpoints) > maxCheckpoints || a.firstCheckpoint < 2 {
		t.Errorf("the history has %d checkpoints starting at %d, want the oldest ones discarded", len(a.checkpoints), a.firstCheckpoint)
	}
	if err := a.equal(b); err == nil || !strings.Contains(err.Error(), "for the first time") {
		t.Error(err)
	}
}

func TestOutgoingMessageFilterKeepsLastMsgAppRespAndRejectsSnapshots(t *testing.T) {
	msg := func(typ raftpb.MessageType, index uint64) *raftpb.Message {
		return &raftpb.Message{Type: typ.Enum(), To: new(uint64(2)), Index: new(index)}
	}
	first, vote, last := msg(raftpb.MsgAppResp, 1), msg(raftpb.MsgVoteResp, 2), msg(raftpb.MsgAppResp, 3)
	out, err := outgoing([]*raftpb.Message{first, vote, last})
	if err != nil || !slices.Equal(out, []*raftpb.Message{vote, last}) {
		t.Errorf("%v, %v", out, err)
	}
	if _, err := outgoing([]*raftpb.Message{vote, msg(raftpb.MsgSnap, 4)}); err == nil {
		t.Error("outgoing() accepted a MsgSnap, want an error")
	}
}
