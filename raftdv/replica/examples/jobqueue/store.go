package jobqueue

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"
)

// The first two buckets map a job's ID to its payload, and claims maps it to the command that has claimed it.
var waiting, running, claims, meta = []byte("waiting"), []byte("running"), []byte("claims"), []byte("meta")

// A store is the state machine, a replica.DurableMachine.
type store struct {
	dir string
	db  *bolt.DB
	tx  *bolt.Tx // holds the commands since the last Commit, or is nil
}

// A result also reports an invalid command, because an error of Apply would stop every member.
type result struct {
	job       Job
	rejection error
}

func (s *store) open() error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	// The mapping is large, because commands wait for the transaction of Save whenever bbolt outgrows it.
	db, err := bolt.Open(filepath.Join(s.dir, "queue.db"), 0o600, &bolt.Options{Timeout: time.Second, InitialMmapSize: 64 << 30})
	s.db = cmp.Or(db, s.db)
	return err
}

func (s *store) close() error {
	if s.tx != nil {
		_ = s.tx.Rollback() // The replica applies its commands again.
	}
	return s.db.Close()
}

func (s *store) begin() (err error) {
	if s.tx == nil {
		s.tx, err = s.db.Begin(true)
		for _, name := range [][]byte{waiting, running, claims, meta} {
			if err == nil {
				_, err = s.tx.CreateBucketIfNotExists(name)
			}
		}
	}
	return err
}

func (s *store) Apply(index uint64, text []byte) (result, error) {
	var c command
	if err := json.Unmarshal(text, &c); err != nil {
		return result{rejection: err}, nil
	}
	if err := s.begin(); err != nil {
		return result{}, err
	}

	switch c.Op {
	case "put":
		return result{job: Job{ID: index}}, s.tx.Bucket(waiting).Put(key(index), c.Job.Payload)
	case "claim":
		id, payload := s.tx.Bucket(waiting).Cursor().First()
		if id == nil {
			return result{rejection: ErrEmpty}, nil
		}
		c.Job = Job{ID: binary.BigEndian.Uint64(id), Claim: index}
		r := result{job: Job{ID: c.Job.ID, Claim: index, Payload: bytes.Clone(payload)}}
		return r, errors.Join(s.tx.Bucket(claims).Put(key(c.Job.ID), c.encode()), s.move(c.Job.ID, waiting, running))
	case "finish":
		var claim command
		id := key(c.Job.ID)
		if json.Unmarshal(s.tx.Bucket(claims).Get(id), &claim) != nil || claim.Job.Claim != c.Job.Claim {
			return result{rejection: ErrExpired}, nil
		}
		return result{}, errors.Join(s.tx.Bucket(claims).Delete(id), s.tx.Bucket(running).Delete(id))
	case "reap":
		return result{}, s.reap(c.Time)
	}
	return result{rejection: fmt.Errorf("unknown operation %q", c.Op)}, nil
}

func (s *store) reap(now time.Time) error {
	var expired []uint64
	err := s.tx.Bucket(claims).ForEach(func(_, text []byte) error {
		var claim command
		err := json.Unmarshal(text, &claim)
		if claim.Time.Before(now) {
			expired = append(expired, claim.Job.ID)
		}
		return err
	})
	for _, id := range expired {
		err = errors.Join(err, s.tx.Bucket(claims).Delete(key(id)), s.move(id, running, waiting))
	}
	return err
}

func (s *store) move(id uint64, from, to []byte) error {
	payload := bytes.Clone(s.tx.Bucket(from).Get(key(id)))
	return errors.Join(s.tx.Bucket(to).Put(key(id), payload), s.tx.Bucket(from).Delete(key(id)))
}

func key(id uint64) []byte { return binary.BigEndian.AppendUint64(nil, id) }

func (s *store) Position() (position []byte, err error) {
	err = s.db.View(func(tx *bolt.Tx) error {
		if b := tx.Bucket(meta); b != nil {
			position = bytes.Clone(b.Get([]byte("position")))
		}
		return nil
	})
	return position, err
}

func (s *store) Commit(position []byte) error {
	if err := s.begin(); err != nil {
		return err
	}
	if err := s.tx.Bucket(meta).Put([]byte("position"), position); err != nil {
		return err
	}
	defer func() { s.tx = nil }()
	return s.tx.Commit()
}

func (s *store) Save() func(io.Writer) error {
	tx, err := s.db.Begin(false)
	return func(w io.Writer) error {
		if err == nil {
			defer tx.Rollback() //nolint:errcheck // It has only read.
			_, err = tx.WriteTo(w)
		}
		return err
	}
}

func (s *store) Restore(r io.Reader) error {
	err := writeFile(s.db.Path(), func(file *os.File) error {
		_, err := io.Copy(file, r)
		return err
	})
	return cmp.Or(err, s.close(), s.open())
}

// writeFile durably replaces the file at path with what write writes.
func writeFile(path string, write func(*os.File) error) error {
	file, err := os.OpenFile(path+".part", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := cmp.Or(write(file), file.Sync(), file.Close()); err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	if err := os.Rename(file.Name(), path); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return cmp.Or(dir.Sync(), dir.Close())
}
