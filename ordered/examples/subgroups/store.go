package main

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"sync/atomic"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/ordered"
)

func hash(key string) uint32 { return crc32.ChecksumIEEE([]byte(key)) }

func shardOf(key string) int { return int(hash(key) % numShards) }

// A write is a message of a shard's group.
type write struct {
	Key   string
	Value string
}

// A question is the body of a query to a shard.
type question struct {
	Keys  []string // the keys to look up
	Count bool     // whether to count all keys
}

// A reply is one replica's answer to a question.
type reply struct {
	Values map[string]string // of those requested keys that exist
	Count  int               // of the keys in this replica's share
}

// A store is the stateMachine of a shard. It needs no lock, because all reads are queries.
type store struct {
	self   fabric.MemberID
	values map[string]string
	index  atomic.Uint64 // of the last event that was applied; recovery reads it on another goroutine
}

// A storeSnapshot is the state of a store, as it is saved and transferred.
type storeSnapshot struct {
	Index  uint64
	Values map[string]string
}

func newStore(self fabric.MemberID) *store {
	return &store{self: self, values: map[string]string{}}
}

func (s *store) apply(e ordered.Event) error {
	if e.Index != 0 {
		s.index.Store(e.Index)
	}
	if e.Kind != ordered.KindMessage {
		return nil
	}

	var w write
	if err := json.Unmarshal(e.Body, &w); err != nil {
		return err
	}
	s.values[w.Key] = w.Value
	return nil
}

func (s *store) snapshot() func(io.Writer) error {
	saved := storeSnapshot{Index: s.index.Load(), Values: maps.Clone(s.values)}
	return func(w io.Writer) error { return json.NewEncoder(w).Encode(saved) }
}

func (s *store) restore(r io.Reader) error {
	var saved storeSnapshot
	if err := json.NewDecoder(r).Decode(&saved); err != nil {
		return err
	}

	s.values = saved.Values
	s.index.Store(saved.Index)
	return nil
}

func (s *store) answer(query ordered.Query) []byte {
	var q question
	if err := json.Unmarshal(query.Body, &q); err != nil {
		return nil // The member that asks reports an empty reply as an error.
	}

	r := reply{Values: map[string]string{}}
	for _, key := range q.Keys {
		if value, ok := s.values[key]; ok {
			r.Values[key] = value
		}
	}
	if q.Count {
		r.Count = s.countShare(query.Members)
	}
	return encode(r)
}

// countShare divides the keys among the replicas, and counts those of this one. The shares add up exactly, because
// all replicas answer in the same state.
func (s *store) countShare(replicas members) int {
	n := 0
	for key := range s.values {
		share := int(hash(key)/numShards) % len(replicas)
		if replicas[share] == s.self {
			n++
		}
	}
	return n
}

// ask puts a question to all replicas of a shard that have its state.
func ask(ctx context.Context, replica *group, q question) (map[fabric.MemberID]reply, error) {
	result, err := replica.Query(ctx, encode(q))
	if err != nil {
		return nil, err
	}
	if len(result.Left) > 0 {
		return nil, fmt.Errorf("the members %v left during the query; repeat it", result.Left)
	}

	replies := map[fabric.MemberID]reply{}
	for id, body := range result.Bodies {
		var r reply
		if err := json.Unmarshal(body, &r); err != nil {
			return nil, fmt.Errorf("decode the reply of member %v: %w", id, err)
		}
		replies[id] = r
	}
	return replies, nil
}
