package bench

import (
	"encoding/binary"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"
)

// boltKeys is the number of keys that the proposals overwrite in turn.
const boltKeys = 10_000

var boltBucket, boltPosition = []byte("state"), []byte("position")

// A boltState is a state machine in bbolt, which is the same for every system. Each batch is one synced transaction.
type boltState struct {
	db    *bolt.DB
	apply func(data []byte)

	tx      *bolt.Tx // nil between batches
	pending [][]byte
}

func openBoltState(env *raftEnv) (*boltState, error) {
	// A system may list its own directory.
	dir := filepath.Join(env.Dir, "state")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}

	db, err := bolt.Open(filepath.Join(dir, "db"), 0o600, nil)
	return &boltState{db: db, apply: env.apply}, err
}

// put adds a proposal to the batch.
func (s *boltState) put(index uint64, data []byte) error {
	s.pending = append(s.pending, data)
	return s.store(binary.BigEndian.AppendUint64(nil, index%boltKeys), data)
}

func (s *boltState) store(key, value []byte) (err error) {
	if s.tx == nil {
		if s.tx, err = s.db.Begin(true); err != nil {
			return err
		}
	}

	bucket, err := s.tx.CreateBucketIfNotExists(boltBucket)
	if err != nil {
		return err
	}
	return bucket.Put(key, value)
}

// commit makes the batch durable with its position. Only then do its proposals count as applied.
func (s *boltState) commit(position []byte) error {
	if err := s.store(boltPosition, position); err != nil {
		return err
	}
	if err := s.tx.Commit(); err != nil {
		return err
	}
	s.tx = nil

	for _, data := range s.pending {
		s.apply(data)
	}
	clear(s.pending)
	s.pending = s.pending[:0]
	return nil
}
