package dbdiff

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"
	"pgregory.net/rapid"
)

// The trees range from one inline page to three levels, with values that overflow their pages.
func TestDescribeAgreesWithBbolt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	number := func(n int) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

	rapid.Check(t, func(t *rapid.T) {
		check := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		pageSize := rapid.SampledFrom([]int{1 << 10, 4 << 10, 64 << 10}).Draw(t, "page size")
		db, err := bolt.Open(path, 0o600, &bolt.Options{NoSync: true, NoGrowSync: true, PageSize: pageSize})
		check(err)
		defer os.Remove(path)
		defer db.Close()

		var want File
		for index := range rapid.IntRange(1, 3).Draw(t, "transactions") {
			check(db.Update(func(tx *bolt.Tx) error {
				meta, _ := tx.CreateBucketIfNotExists([]byte("meta"))
				records, _ := tx.CreateBucketIfNotExists([]byte("key"))
				value := make([]byte, rapid.IntRange(0, 2000).Draw(t, "size"))
				written := rapid.IntRange(0, 200).Draw(t, "written")
				for i := range written {
					check(records.Put(number(i), value))
				}
				for i := rapid.IntRange(0, 200).Draw(t, "kept"); i < written; i++ {
					check(records.Delete(number(i)))
				}

				compacted := rapid.IntRange(0, 100).Draw(t, "compacted")
				check(meta.Put([]byte("scheduledCompactRev"), number(compacted)))
				want = File{Index: uint64(index), Compacted: int64(compacted)}
				return meta.Put([]byte("consistent_index"), number(index))
			}))
		}
		check(db.View(func(tx *bolt.Tx) error {
			last, _ := tx.Bucket([]byte("key")).Cursor().Last()
			want.Revision = max(leadingNumber(last), want.Compacted, 1)
			return nil
		}))

		// bbolt's lock is still held, so a reader that wanted one would fail.
		got, err := Describe(path)
		if err != nil || got.Index != want.Index || got.Revision != want.Revision || got.Compacted != want.Compacted {
			t.Fatalf("got %+v and the error %v, want %+v", got, err, want)
		}
	})
}

func TestDescribeTellsCorruptFileFromUnreadableOne(t *testing.T) {
	path := database(t, 10, "a=1")
	if err := os.Truncate(path, int64(2*os.Getpagesize())); err != nil {
		t.Fatal(err)
	}

	for path, unreadable := range map[string]bool{path: false, "describe.go": false, ".": true, "missing": true} {
		_, err := Describe(path)
		if _, got := errors.AsType[*fs.PathError](err); got != unreadable || err == nil {
			t.Errorf("the error for %s is %v", path, err)
		}
	}
}

func FuzzHeaderOfDamagedFile(f *testing.F) {
	content, err := os.ReadFile(database(f, 10, slices.Repeat([]string{"key=value"}, 300)...))
	if err != nil {
		f.Fatal(err)
	}
	for offset := 0; offset < len(content); offset += os.Getpagesize() {
		f.Add(uint(offset+pageHeaderSize/2), []byte{branchPage, 0, 0xff, 0xff})
		f.Add(uint(offset+pageHeaderSize), bytes.Repeat([]byte{0xff}, 4*elementSize))
	}

	f.Fuzz(func(t *testing.T, offset uint, damage []byte) {
		damaged := slices.Clone(content)
		copy(damaged[offset%uint(len(damaged)):], damage)

		root, err := rootBucket(bytes.NewReader(damaged))
		if err == nil {
			err = new(File).readHeader(root)
		}
		if err != nil && !errors.Is(err, errCorrupt) {
			t.Errorf("the error is %v", err)
		}
	})
}
