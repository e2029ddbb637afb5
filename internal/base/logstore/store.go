package logstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/fnv"
	"os"
	"runtime/debug"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

// Errors returned by Open.
var (
	// ErrLocked means that the file is open in another Store, in this process or another.
	ErrLocked = errors.New("the file is locked")
	// ErrDamaged means that the file's contents are not what was written.
	ErrDamaged = errors.New("the file is damaged")
)

var (
	recordsBucket = []byte("records")
	headerBucket  = []byte("header")
	headerKey     = []byte("header")
	summaryBucket = []byte("summary")
	summaryKey    = []byte("summary")

	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// extraTrims is how many more obsolete records a write may delete than it appends. Deleting them all
// at once would delay that write.
const extraTrims = 64

// A Key orders the records, byte by byte.
type Key [16]byte

// A Record is an element of the log.
type Record struct {
	Key   Key
	Value []byte
}

// Contents is what a store held when it was opened.
type Contents struct {
	// Header is nil if the store has never been written.
	Header []byte
	// Summary is the latest Update.Summary, or nil.
	Summary []byte
	// Records is sorted by key. It may begin with obsolete records; see Update.Obsolete.
	Records []Record
}

// An Update is an atomic change of a store.
type Update struct {
	// Header replaces the header.
	Header []byte
	// Summary, unless it is nil, replaces the caller's description of the obsolete records. It may be large,
	// because other updates do not rewrite it.
	Summary []byte
	// Records replaces all records whose keys are above After. It must be sorted by key.
	After   Key
	Records []Record
	// Obsolete is the highest key that is no longer needed. This and later writes delete such records.
	// It must not be above After.
	Obsolete Key
}

// A Store is an open file. It is not safe for concurrent use.
type Store struct {
	db *bbolt.DB
	// sum is the sum of the checksums of all records and of the summary. It is stored in front of the header,
	// and reveals values that are missing or outdated.
	sum uint32
}

// Open opens or creates a file, and reads and verifies all its contents.
func Open(path string) (s *Store, c Contents, err error) {
	var db *bbolt.DB
	var file *os.File
	openFile := func(name string, flag int, mode os.FileMode) (_ *os.File, err error) {
		file, err = os.OpenFile(name, flag, mode)
		return file, err
	}

	// bbolt reports most damage by a panic, or by following a bad offset out of its mapping.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			s = nil
			err = fmt.Errorf("%w: %v", ErrDamaged, cause)
			if db == nil {
				abandon(file)
			}
		}
		if err != nil && db != nil {
			db.Close()
		}
	}()

	// The shortest timeout makes bbolt try the lock once.
	db, err = bbolt.Open(path, 0o600, &bbolt.Options{Timeout: time.Nanosecond, OpenFile: openFile})
	if err != nil {
		return nil, Contents{}, classify(err)
	}

	if err := checkMetaPages(path, db.Info().PageSize); err != nil {
		return nil, Contents{}, err
	}

	s = &Store{db: db}
	err = db.View(func(tx *bbolt.Tx) error { return s.read(tx, &c) })
	if err != nil {
		return nil, Contents{}, err
	}
	return s, c, nil
}

// The layout of a meta page of bbolt: a page header, the fields, and their FNV-1a hash.
const (
	metaStart  = 16
	metaFields = 56
	metaPages  = 2
)

// checkMetaPages verifies the first pages of the file, which describe its two latest transactions. bbolt
// takes a damaged one for an interrupted write and uses the other, which would undo a synced update. The
// record fits in one sector, so a loss of power does not damage it.
func checkMetaPages(path string, pageSize int) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	for page := range metaPages {
		var meta [metaFields + 8]byte
		if _, err := f.ReadAt(meta[:], int64(page*pageSize+metaStart)); err != nil {
			return err
		}

		hash := fnv.New64a()
		hash.Write(meta[:metaFields])
		if hash.Sum64() != binary.NativeEndian.Uint64(meta[metaFields:]) {
			return fmt.Errorf("%w: meta page %d does not match its checksum", ErrDamaged, page)
		}
	}
	return nil
}

// classify converts an error of bbolt.Open to one of this package, if there is one.
func classify(err error) error {
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return ErrLocked
	case errors.As(err, new(syscall.Errno)):
		return err
	}

	// Whatever the system has not reported concerns the contents. Not all such errors have a name in bbolt.
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// read copies the contents out of the file.
func (s *Store) read(tx *bbolt.Tx, c *Contents) error {
	header := tx.Bucket(headerBucket)
	records := tx.Bucket(recordsBucket)
	if first, _ := tx.Cursor().First(); first == nil {
		return nil
	}
	if header == nil || records == nil {
		return fmt.Errorf("%w: a bucket is missing", ErrDamaged)
	}

	sumAndHeader, err := verify(headerKey, header.Get(headerKey))
	if err != nil {
		return err
	}
	c.Header = sumAndHeader[crc32.Size:]

	if summary := tx.Bucket(summaryBucket); summary != nil {
		stored := summary.Get(summaryKey)
		c.Summary, err = verify(summaryKey, stored)
		if err != nil {
			return err
		}
		s.sum += storedChecksum(stored)
	}

	cursor := records.Cursor()
	for key, _ := cursor.First(); key != nil; key, _ = cursor.Next() {
		// Unlike the cursor, Get reads the keys of the branch pages. Check runs on another goroutine,
		// where a bad offset in one of them would end the process.
		stored := records.Get(key)
		value, err := verify(key, stored)
		if err != nil {
			return err
		}
		c.Records = append(c.Records, Record{Key: Key(key), Value: value})
		s.sum += storedChecksum(stored)
	}

	if s.sum != binary.LittleEndian.Uint32(sumAndHeader) {
		return fmt.Errorf("%w: records are missing or outdated", ErrDamaged)
	}
	return checkPages(tx)
}

// checkPages verifies that each page is either free or in use. A later write could otherwise overwrite
// records.
func checkPages(tx *bbolt.Tx) error {
	// Check would spend minutes on a page that claims to continue for billions of others.
	pages := int(tx.Size()) / tx.DB().Info().PageSize
	for id := metaPages; id < pages; id++ {
		page, err := tx.Page(id)
		if err != nil {
			return err
		}
		if page.Type != "free" {
			id += page.OverflowCount
		}
		if id >= pages {
			return fmt.Errorf("%w: page %d extends beyond the file", ErrDamaged, page.ID)
		}
	}

	// The loop must not end early, because Check uses the transaction until it closes the channel.
	var err error
	for problem := range tx.Check(bbolt.WithKVStringer(shortStringer{})) {
		err = fmt.Errorf("%w: %w", ErrDamaged, problem)
	}
	return err
}

// shortStringer formats keys for Check. A damaged key can claim to extend beyond the file.
type shortStringer struct{}

func (shortStringer) KeyToString(key []byte) string     { return fmt.Sprintf("%.16x", key) }
func (shortStringer) ValueToString(value []byte) string { return fmt.Sprintf("%.16x", value) }

// Write applies an update and syncs it. After an error, the store must not be written again.
func (s *Store) Write(u Update) error {
	return s.db.Update(func(tx *bbolt.Tx) error {
		records, err := tx.CreateBucketIfNotExists(recordsBucket)
		if err != nil {
			return err
		}
		records.FillPercent = 1 // Records are only appended.

		for _, key := range u.deletions(records.Cursor()) {
			s.sum -= storedChecksum(records.Get(key))
			if err := records.Delete(key); err != nil {
				return err
			}
		}
		for _, r := range u.Records {
			stored := protect(r.Key[:], r.Value)
			s.sum += storedChecksum(stored)
			if err := records.Put(r.Key[:], stored); err != nil {
				return err
			}
		}

		if u.Summary != nil {
			if err := s.writeSummary(tx, u.Summary); err != nil {
				return err
			}
		}

		header, err := tx.CreateBucketIfNotExists(headerBucket)
		if err != nil {
			return err
		}
		sumAndHeader := append(binary.LittleEndian.AppendUint32(nil, s.sum), u.Header...)
		return header.Put(headerKey, protect(headerKey, sumAndHeader))
	})
}

func (s *Store) writeSummary(tx *bbolt.Tx, summary []byte) error {
	bucket, err := tx.CreateBucketIfNotExists(summaryBucket)
	if err != nil {
		return err
	}
	if old := bucket.Get(summaryKey); old != nil {
		s.sum -= storedChecksum(old)
	}

	stored := protect(summaryKey, summary)
	s.sum += storedChecksum(stored)
	return bucket.Put(summaryKey, stored)
}

// deletions returns the keys that the update deletes.
func (u *Update) deletions(c *bbolt.Cursor) (keys [][]byte) {
	limit := len(u.Records) + extraTrims
	for key, _ := c.First(); key != nil && len(keys) < limit; key, _ = c.Next() {
		if bytes.Compare(key, u.Obsolete[:]) > 0 {
			break
		}
		keys = append(keys, key)
	}

	for key, _ := c.Last(); key != nil && bytes.Compare(key, u.After[:]) > 0; key, _ = c.Prev() {
		keys = append(keys, key)
	}
	return keys
}

// Close closes and unlocks the file.
func (s *Store) Close() error { return s.db.Close() }

func checksum(key, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value)
}

// protect returns a copy of value that begins with a checksum.
func protect(key, value []byte) []byte {
	stored := make([]byte, 0, crc32.Size+len(value))
	stored = binary.LittleEndian.AppendUint32(stored, checksum(key, value))
	return append(stored, value...)
}

func storedChecksum(stored []byte) uint32 { return binary.LittleEndian.Uint32(stored) }

// verify reverses protect.
func verify(key, stored []byte) ([]byte, error) {
	if len(stored) >= crc32.Size {
		value := stored[crc32.Size:]
		if storedChecksum(stored) == checksum(key, value) {
			return bytes.Clone(value), nil
		}
	}
	return nil, fmt.Errorf("%w: the value with the key %.32x does not match its checksum", ErrDamaged, key)
}
