//go:build !format1

package main

import (
	"io"
	"maps"
	"slices"

	"go.etcd.io/bbolt"
)

var bucket = []byte("values")

// positionKey is the key of the position. No command can write it.
const positionKey = "="

// A database is a state that is also stored in bbolt. No command deletes a key.
type database struct {
	*state
	db       *bbolt.DB
	position []byte
	changed  []string // keys, since the last Commit
}

func openDatabase(path string, s *state) *database {
	db, err := bbolt.Open(path, 0o600, nil)
	check(err)

	check(db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucketIfNotExists(bucket)
		if err != nil {
			return err
		}
		return b.ForEach(func(key, value []byte) error {
			s.Values[string(key)] = string(value)
			return nil
		})
	}))

	d := &database{state: s, db: db, position: []byte(s.Values[positionKey])}
	delete(s.Values, positionKey)
	return d
}

func (d *database) Apply(_ uint64, command []byte) (none struct{}, _ error) {
	d.changed = append(d.changed, d.apply(command), digestKey)
	return none, nil
}

func (d *database) Restore(r io.Reader) error {
	err := d.state.Restore(r)
	d.changed = slices.Sorted(maps.Keys(d.Values))
	return err
}

func (d *database) Position() ([]byte, error) { return d.position, nil }

func (d *database) Commit(position []byte) error {
	return d.db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket(bucket)
		for _, key := range d.changed {
			if err := b.Put([]byte(key), []byte(d.Values[key])); err != nil {
				return err
			}
		}

		d.changed = nil
		d.position = position
		return b.Put([]byte(positionKey), position)
	})
}
