package main

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/raft/v3"
)

// reads are those that wait, and what raftdv.Transport.Read asks for.
type reads struct {
	lead, applied atomic.Uint64
	reached       wait.WaitTime // of applied

	mu     sync.Mutex // guards the fields below
	last   uint64
	asking map[uint64]chan uint64 // raft, for a read index
}

func (r *reads) Lead() uint64                           { return r.lead.Load() }
func (r *reads) AppliedIndex() uint64                   { return r.applied.Load() }
func (r *reads) ApplyWait(index uint64) <-chan struct{} { return r.reached.Wait(index) }

// ready takes what a Ready says for reads.
func (r *reads) ready(rd *raft.Ready) {
	if rd.SoftState != nil {
		r.lead.Store(rd.SoftState.Lead)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, s := range rd.ReadStates {
		number := binary.BigEndian.Uint64(s.RequestCtx)
		if c := r.asking[number]; c != nil {
			c <- s.Index
			delete(r.asking, number)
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
	m.reads.mu.Lock()
	m.last++
	number := m.last
	m.asking[number] = index
	m.reads.mu.Unlock()
	defer func() {
		m.reads.mu.Lock()
		delete(m.asking, number)
		m.reads.mu.Unlock()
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
