package main

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/raft/v3"
)

// readState are those that wait, and what raftdv.Transport.Read asks for.
type readState struct {
	lead, applied atomic.Uint64
	applyWait     wait.WaitTime // of applied

	mu            sync.Mutex // guards the fields below
	lastRequestID uint64
	pending       map[uint64]chan uint64 // raft, for a read index
}

func (r *readState) Lead() uint64                           { return r.lead.Load() }
func (r *readState) AppliedIndex() uint64                   { return r.applied.Load() }
func (r *readState) ApplyWait(index uint64) <-chan struct{} { return r.applyWait.Wait(index) }

// ready takes what a Ready says for reads.
func (r *readState) ready(rd *raft.Ready) {
	if rd.SoftState != nil {
		r.lead.Store(rd.SoftState.Lead)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range rd.ReadStates {
		number := binary.BigEndian.Uint64(s.RequestCtx)
		if c := r.pending[number]; c != nil {
			c <- s.Index
			delete(r.pending, number)
		}
	}
}

// read returns when the store has every write that was answered before.
func (m *member) read(ctx context.Context) error {
	return m.transport.Read(ctx, m, m.readIndex) // at the leader, too: readIndex alone is not enough while EarlyCommit is set
}

// readIndex is how programs on raft do that: the leader says how far the store has to be.
func (m *member) readIndex(ctx context.Context) error {
	index := make(chan uint64, 1)
	m.readState.mu.Lock()
	m.lastRequestID++
	number := m.lastRequestID
	m.pending[number] = index
	m.readState.mu.Unlock()
	defer func() {
		m.readState.mu.Lock()
		delete(m.pending, number)
		m.readState.mu.Unlock()
	}()
	if err := m.node.ReadIndex(ctx, binary.BigEndian.AppendUint64(nil, number)); err != nil {
		return err
	}
	select {
	case i := <-index:
		select {
		case <-m.ApplyWait(i):
			return nil
		case <-ctx.Done():
		}
	case <-ctx.Done():
	}
	return ctx.Err()
}
