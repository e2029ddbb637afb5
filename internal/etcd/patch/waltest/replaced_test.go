//go:build patched

package waltest

import (
	"fmt"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// write saves the records in history. "3/1" is entry 3 of term 1, "s3/1" is a snapshot, and "c3" is a commit index.
func (d *disk) write(history string) {
	for record := range strings.FieldsSeq(history) {
		var index, term uint64
		switch record[0] {
		case 'c':
			_, err := fmt.Sscanf(record, "c%d", &index)
			d.check(err)
			d.save(&raftpb.HardState{Term: new(uint64(9)), Commit: &index}, nil)
		case 's':
			_, err := fmt.Sscanf(record, "s%d/%d", &index, &term)
			d.check(err)
			d.saveSnapshot(index, term)
		default:
			_, err := fmt.Sscanf(record, "%d/%d", &index, &term)
			d.check(err)
			d.save(&raftpb.HardState{}, []*raftpb.Entry{{Index: &index, Term: &term}})
		}
	}
}

func TestOnlyEntriesThatFollowTheSnapshotAreRead(t *testing.T) {
	for name, c := range map[string]struct{ history, want string }{
		"no snapshot":                       {"1/1 2/1 3/1 2/2", "[1/1 2/2]"},
		"an own snapshot":                   {"1/1 2/1 3/1 4/1 c2 s2/1", "[3/1 4/1]"},
		"entries replaced after it":         {"1/1 2/1 3/1 4/1 c2 s2/1 3/2", "[3/2]"},
		"entries replaced before it":        {"1/1 2/1 3/1 4/1 2/2 c2 s2/2", "[]"},
		"replaced by an earlier term":       {"1/1 2/3 3/3 4/3 2/2 c2 s2/2", "[]"},
		"replaced and continued":            {"1/1 2/1 3/1 4/1 2/2 3/2 c2 s2/2", "[3/2]"},
		"a received snapshot":               {"1/1 2/1 3/1 4/1 s2/2 c2", "[]"},
		"a received one of an earlier term": {"1/1 2/3 3/3 4/3 s2/2 c2", "[]"},
		"a received one that is continued":  {"1/1 2/1 3/1 4/1 s2/2 c2 3/2", "[3/2]"},
		"a received one, saved again":       {"1/1 2/1 3/1 s2/2 c2 3/2 s2/2", "[3/2]"},
		"a received one beyond the log":     {"1/1 s5/2 c5 6/2", "[6/2]"},

		// A snapshot counts only once the commit index has reached it.
		"a crash after a received snapshot": {"1/1 2/1 3/1 s2/2", "[1/1 2/1 3/1]"},
		"a crash and a second transfer":     {"1/1 2/1 3/1 s2/2 4/1 s2/2 c2", "[]"},
		"a crash and appends":               {"1/1 2/1 3/1 s2/2 4/1 2/2 c2", "[]"},

		// Stock etcd has restarted with the replaced entries, and a leader had them too.
		"adopted and committed": {"1/1 2/1 3/1 2/2 2/1 c2 s2/1 c3", "[3/1]"},
		"adopted and continued": {"1/1 2/1 3/1 2/2 2/1 c2 s2/1 4/3", "[3/1 4/3]"},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisk(t)
			d.write(c.history)

			if _, _, entries := d.read(patched); describe(entries) != c.want {
				t.Errorf("after %s, the log is %s, want %s", c.history, describe(entries), c.want)
			}
		})
	}
}
