package main

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/raft/v3"
)

// readState tracks pending read index requests and implements raftdv.StateMachine.
type readState struct {
	lead, applied atomic.Uint64
	applyWait     wait.WaitTime // triggered with the applied index

	mu            sync.Mutex // guards the fields below
	lastRequestID uint64
	pending       map[uint64]chan uint64 // read index requests, by request ID
}

func (r *readState) Lead() uint64                           { return r.lead.Load() }
func (r *readState) AppliedIndex() uint64                   { return r.applied.Load() }
func (r *readState) ApplyWait(index uint64) <-chan struct{} { return r.applyWait.Wait(index) }

// ready records the leader and delivers the read states in rd to the waiting requests.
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

// read returns once the store reflects every write that completed before the call.
func (m *member) read(ctx context.Context) error {
	// The leader must call Read too, because readIndex alone is not linearizable with EarlyCommit.
	return m.transport.Read(ctx, m, m.readIndex)
}

// readIndex performs raft's standard linearizable read. It obtains a read index from the leader and
// waits until that index is applied.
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
