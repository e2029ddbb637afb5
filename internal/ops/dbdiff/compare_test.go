package dbdiff

import (
	"encoding/binary"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// database writes a database at the given index. Each write is "key=value", "key" for a deletion, or
// "garbage".
func database(t testing.TB, index uint64, writes ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "db")
	db, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()

	err = db.Update(func(tx *bolt.Tx) error {
		meta, _ := tx.CreateBucket([]byte("meta"))
		records, _ := tx.CreateBucket([]byte("key"))
		for i, write := range writes {
			key, value, isPut := strings.Cut(write, "=")
			record, _ := proto.Marshal(&mvccpb.KeyValue{Key: []byte(key), Value: []byte(value)})
			position := make([]byte, revisionLen)
			binary.BigEndian.PutUint64(position, uint64(i+2))

			if write == "garbage" {
				record = []byte{0xff}
			} else if !isPut {
				position = append(position, 't')
			}
			if err := records.Put(position, record); err != nil {
				return err
			}
		}
		return meta.Put([]byte("consistent_index"), binary.BigEndian.AppendUint64(nil, index))
	})
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func TestCompareListsTheKeysThatDiffer(t *testing.T) {
	reference := database(t, 10, "a=1", "b=2", "a", "c=3")
	for name, tc := range map[string]struct {
		path  string
		want  string
		equal bool
	}{
		"equal":       {database(t, 10, "a=1", "b=2", "a", "c=3"), "[]", true},
		"saved later": {database(t, 11, "a=1", "b=2", "a", "c=3", "b=4"), "[]", true},
		"another value": {
			database(t, 10, "a=1", "b=8", "a", "c=3"),
			`[{b ["2", written at revision 3 "8", written at revision 3]}]`,
			false,
		},
		"skipped write": {database(t, 10, "a=1", "a", "c=3"), `[{b ["2", written at revision 3 missing]}]`, false},
		"undecodable":   {database(t, 10, "garbage", "b=2", "a", "c=3"), "[]", false},
	} {
		r, err := Compare([]string{reference, tc.path})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(r.Differences); got != tc.want || r.Equal() != tc.equal {
			t.Errorf("%s: got %s, and Equal is %v", name, got, r.Equal())
		}
	}

	if _, err := Compare([]string{reference, "compare.go"}); err == nil {
		t.Error("a file that is no database was compared")
	}
}
