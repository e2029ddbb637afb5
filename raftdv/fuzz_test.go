package raftdv

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

func FuzzSnapshotNote(f *testing.F) {
	f.Add([]byte(`{"epoch":3,"urls":{"2":"http://m2:1","3":"m3"},"removed":[4]}`))
	f.Fuzz(func(t *testing.T, note []byte) {
		dir := &stateDir{URLs: map[uint64]string{}} // Without a lock, it writes no file.
		c := &cluster{self: 1, dir: dir}
		if err := c.receiveSnapshot(&raftpb.Message{Context: note}); err != nil {
			t.Fatal(err)
		}
		for id, u := range dir.URLs {
			if id == 0 || c.checkURL(u) != nil {
				t.Errorf("accepted the URL %q for member %d", u, id)
			}
		}
	})
}
