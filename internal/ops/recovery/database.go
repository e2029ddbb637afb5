package recovery

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
)

// lockTimeout limits the wait for a database that another program has open.
const lockTimeout = time.Second

// A summary holds what recovery needs to know of a database.
type summary struct {
	index, term uint64 // of the last applied entry
	// lastRecord is the revision of the last record. A compaction can have left none at the current revision.
	lastRecord, revision int64

	// size is how many bytes of the file are in use.
	size int64

	members []*membership.Member
	removed []string // IDs, in hexadecimal
	alarms  []*pb.AlarmMember
}

// ConsistentIndex and DVTerm implement hooks.Database.
func (s *summary) ConsistentIndex() uint64 { return s.index }
func (s *summary) DVTerm() uint64          { return s.term }

// member returns the member with the given ID, or nil.
func (s *summary) member(id types.ID) *membership.Member {
	for _, m := range s.members {
		if m.ID == id {
			return m
		}
	}
	return nil
}

// summarize reads a few pages of the database at path. etcd's own readers would write to it, and read all of it.
func summarize(path string) (*summary, error) {
	s := new(summary)
	if err := view(path, s.read); err != nil {
		return nil, fmt.Errorf("read the database %s: %w", path, err)
	}
	return s, nil
}

// checkPages returns an error if the structure of the database at path is damaged. When bbolt opens such a database
// for writing, it panics in a goroutine of its own.
func checkPages(path string) error {
	err := view(path, func(tx *bolt.Tx) error {
		return tx.ForEach(func(_ []byte, bucket *bolt.Bucket) error {
			bucket.Stats() // This visits every page.
			return nil
		})
	})
	if err != nil {
		return fmt.Errorf("the database %s is damaged: %w", path, err)
	}
	return nil
}

func view(path string, read func(*bolt.Tx) error) error {
	return catch(func() error {
		db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: true, Timeout: lockTimeout})
		if err != nil {
			return err
		}
		defer db.Close()
		return db.View(read)
	})
}

func (s *summary) read(tx *bolt.Tx) error {
	meta := tx.Bucket(schema.Meta.Name())
	if meta == nil {
		return errors.New("it is not one of etcd")
	}

	// A member whose first start has failed has no other bucket.
	if records := tx.Bucket(schema.Key.Name()); records != nil {
		last, _ := records.Cursor().Last()
		s.lastRecord = int64(number(last))
	}
	s.size = tx.Size()
	s.index = number(meta.Get(schema.MetaConsistentIndexKeyName))
	s.term = number(meta.Get(schema.MetaTermKeyName))
	s.revision = max(s.lastRecord, int64(number(meta.Get(schema.ScheduledCompactKeyName))), 1)

	return errors.Join(
		forEach(tx, schema.Members, s.readMember),
		forEach(tx, schema.MembersRemoved, s.readRemoved),
		forEach(tx, schema.Alarm, s.readAlarm))
}

func (s *summary) readRemoved(key, _ []byte) error {
	s.removed = append(s.removed, string(key))
	return nil
}

func (s *summary) readMember(_, value []byte) error {
	m := new(membership.Member)
	s.members = append(s.members, m)
	return json.Unmarshal(value, m)
}

func (s *summary) readAlarm(key, _ []byte) error {
	alarm := new(pb.AlarmMember)
	s.alarms = append(s.alarms, alarm)
	return proto.Unmarshal(key, alarm)
}

func forEach(tx *bolt.Tx, bucket backend.Bucket, visit func(key, value []byte) error) error {
	if b := tx.Bucket(bucket.Name()); b != nil {
		return b.ForEach(visit)
	}
	return nil
}

// number returns the number with which b begins, or zero.
func number(b []byte) uint64 {
	if len(b) < 8 {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

// catch calls f, and turns a panic into an error. etcd and bbolt panic if a file is damaged, and bbolt reads beyond
// the end of a truncated one.
func catch(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v", cause)
		}
	}()
	return f()
}
