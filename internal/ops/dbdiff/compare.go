package dbdiff

import (
	"encoding/binary"
	"fmt"
	"hash/crc64"
	"maps"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

const (
	// openTimeout limits the wait for the lock that a running member holds on its database.
	openTimeout = time.Second
	// maxPreview is how many bytes of a value are shown.
	maxPreview = 40

	// A record is stored under its revision: the main part, an underscore and the position within the
	// transaction. A deletion has one more byte.
	revisionLen = 8 + 1 + 8
)

var crcTable = crc64.MakeTable(crc64.ECMA)

// A Result lists the differences between some databases.
type Result struct {
	Files []File
	// Revision is the revision at which the keys were compared.
	Revision int64
	// Shifted is true if two databases have applied the same entries and have different revisions.
	Shifted     bool
	Differences []Difference
}

// Equal reports whether no difference was found.
func (r *Result) Equal() bool {
	undecodable := slices.ContainsFunc(r.Files, func(f File) bool { return len(f.Undecodable) > 0 })
	return len(r.Differences) == 0 && !r.Shifted && !undecodable
}

// A File describes one database.
type File struct {
	Index     uint64 // the last applied index
	Revision  int64
	Compacted int64
	// Undecodable lists the revisions of the records that are too damaged to be compared.
	Undecodable []int64
}

// A Difference holds the state of a key in each database.
type Difference struct {
	Key     string
	Records []Record
}

// A Record summarizes the state of a key. It is zero if the key does not exist.
type Record struct {
	revision int64
	lease    int64
	size     int
	checksum uint64
	preview  string
}

func (r Record) String() string {
	if r.revision == 0 {
		return "missing"
	}

	text := fmt.Sprintf("%q", r.preview)
	if r.size > len(r.preview) {
		text += fmt.Sprintf("... (%d bytes, checksum %x)", r.size, r.checksum)
	}
	if r.lease != 0 {
		text += fmt.Sprintf(" with lease %x", r.lease)
	}
	return fmt.Sprintf("%s, written at revision %d", text, r.revision)
}

// matches reports whether two records have the same value and lease. It ignores their revisions, because
// one skipped write changes those of all later ones.
func (r Record) matches(o Record) bool {
	exists := r.revision != 0
	return exists == (o.revision != 0) && r.lease == o.lease && r.size == o.size && r.checksum == o.checksum
}

// Compare compares the keys of the databases at the given paths.
//
// Databases that have applied the same entries are compared as they are. Otherwise some were saved later
// than others, and all are compared at the last revision that they have in common.
func Compare(paths []string) (*Result, error) {
	result := &Result{Files: make([]File, len(paths))}
	for i, path := range paths {
		// bbolt's lock shows that no member is writing the file.
		if err := view(path, func(*bolt.Tx) error { return nil }); err != nil {
			return nil, err
		}
		if err := peek(path, result.Files[i].readHeader); err != nil {
			return nil, err
		}
	}
	result.chooseRevision()

	keys := make([]map[string]Record, len(paths))
	for i, path := range paths {
		f := &result.Files[i]
		if f.Compacted > result.Revision {
			return nil, fmt.Errorf(
				"%s is compacted beyond revision %d, at which another file ends: save all of them again",
				path, result.Revision)
		}

		keys[i] = map[string]Record{}
		err := view(path, func(tx *bolt.Tx) error { return f.readKeys(tx, result.Revision, keys[i]) })
		if err != nil {
			return nil, err
		}
	}

	result.Differences = differences(keys)
	return result, nil
}

func (r *Result) chooseRevision() {
	lowest := r.Files[0].Revision
	highest := lowest
	sameIndex := true
	for _, f := range r.Files {
		lowest = min(lowest, f.Revision)
		highest = max(highest, f.Revision)
		sameIndex = sameIndex && f.Index == r.Files[0].Index
	}

	r.Revision = lowest
	if sameIndex {
		r.Revision = highest
		r.Shifted = lowest != highest
	}
}

func differences(keys []map[string]Record) (all []Difference) {
	differing := map[string]bool{}
	for _, of := range keys {
		for key, record := range of {
			differs := func(other map[string]Record) bool { return !record.matches(other[key]) }
			if slices.ContainsFunc(keys, differs) {
				differing[key] = true
			}
		}
	}

	for _, key := range slices.Sorted(maps.Keys(differing)) {
		d := Difference{Key: key}
		for _, of := range keys {
			d.Records = append(d.Records, of[key])
		}
		all = append(all, d)
	}
	return all
}

// view calls read with a transaction on the database at path.
func view(path string, read func(*bolt.Tx) error) (err error) {
	// The database may be damaged, and bbolt panics on a page that it cannot parse.
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("read %s: the file is corrupt: %v", path, cause)
		}
	}()

	db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: true, Timeout: openTimeout})
	if err != nil {
		return fmt.Errorf("open %s: %w: use a file from 'etcdctl snapshot save'", path, err)
	}
	defer db.Close()

	if err := db.View(read); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

// readKeys fills in the state of the keys at a revision.
func (f *File) readKeys(tx *bolt.Tx, revision int64, keys map[string]Record) error {
	return tx.Bucket([]byte("key")).ForEach(func(position, value []byte) error {
		written := leadingNumber(position)
		if written > revision {
			return nil
		}

		var kv mvccpb.KeyValue
		switch err := proto.Unmarshal(value, &kv); {
		case err != nil:
			f.Undecodable = append(f.Undecodable, written)
		case len(position) > revisionLen:
			delete(keys, string(kv.Key))
		default:
			keys[string(kv.Key)] = Record{
				revision: written,
				lease:    kv.Lease,
				size:     len(kv.Value),
				checksum: crc64.Checksum(kv.Value, crcTable),
				preview:  string(kv.Value[:min(len(kv.Value), maxPreview)]),
			}
		}
		return nil
	})
}

// leadingNumber returns the big-endian number at the start of b, or zero if there is none.
func leadingNumber(b []byte) int64 {
	if len(b) < 8 {
		return 0
	}
	return int64(binary.BigEndian.Uint64(b))
}
