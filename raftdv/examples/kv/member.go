package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv"
)

// options holds the settings of a member.
type options struct {
	id            uint64
	join          bool // the cluster exists already, and the member has been added to it
	dir           string
	network       mesh.Config
	snapshotEvery uint64 // number of entries between snapshots
}

// A member is one replica of the store.
type member struct {
	options
	node    *raftdv.Node
	metrics *prometheus.Registry
	done    chan struct{} // closed when run has returned
	err     error         // the result of run

	// The goroutine that executes run owns the fields below.
	log         *log
	conf        *raftpb.ConfState
	applied     uint64
	snapshotted uint64           // index of the latest snapshot
	reads       []raft.ReadState // reads that wait for their index to be applied

	mu      sync.Mutex // guards the fields below
	store   map[string]string
	waiting map[uint64]chan error // this member's requests, by ID
}

// A write is the payload of a log entry. ID identifies the request that waits for it.
type write struct {
	ID         uint64
	Key, Value string
}

func (o options) owner() owner { return owner{Member: o.id, Cluster: o.network.ClusterID} }

func (o options) logFile() string { return filepath.Join(o.dir, "log.db") }
func (o options) nodeDir() string { return filepath.Join(o.dir, "raftdv") }

// openMember opens the log, and restores the store from its snapshot. The caller must close the log.
func openMember(o options) (*member, error) {
	if err := os.MkdirAll(o.dir, 0o700); err != nil {
		return nil, err
	}
	l, err := openLog(o.logFile())
	if err != nil {
		return nil, err
	}

	m := &member{
		options: o,
		log:     l,
		metrics: prometheus.NewRegistry(),
		done:    make(chan struct{}),
		store:   map[string]string{},
		waiting: map[uint64]chan error{},
	}
	snapshot, _ := l.Snapshot() // A MemoryStorage does not fail.
	if err := m.restore(snapshot); err != nil {
		l.db.Close()
		return nil, err
	}
	return m, nil
}

func startMember(o options) (*member, error) {
	m, err := openMember(o)
	if err != nil {
		return nil, err
	}
	m.node, err = m.startNode()
	if err != nil {
		m.log.db.Close()
		return nil, err
	}

	go func() {
		defer close(m.done)
		m.err = m.run()
		m.node.Stop()
		m.log.db.Close()
	}()
	return m, nil
}

func (m *member) startNode() (*raftdv.Node, error) {
	c := &raft.Config{
		ID: m.id, ElectionTick: 10, HeartbeatTick: 1, Storage: m.log,
		MaxSizePerMsg: 1 << 20, MaxInflightMsgs: 256, PreVote: true, CheckQuorum: true,
	}
	cfg := raftdv.Config{
		Network:     m.network,
		Dir:         m.nodeDir(),
		Registerer:  m.metrics,
		QuorumReads: true,
		EarlyCommit: true,
	}
	last, _ := m.log.LastIndex()
	if o, ok := m.log.owner(); ok && last > 0 && o != m.owner() {
		return nil, fmt.Errorf("%s is that of a member with --id=%d --cluster-id=%d", m.dir, o.Member, o.Cluster)
	}
	if last > 0 || m.join {
		return raftdv.RestartNode(c, cfg)
	}

	var peers []raft.Peer
	for _, id := range slices.Sorted(maps.Keys(m.network.Peers)) {
		peers = append(peers, raft.Peer{ID: uint64(id)})
	}
	return raftdv.StartNode(c, peers, cfg)
}

func (m *member) stop() {
	m.node.Stop()
	<-m.done
}

// run is the Ready loop. It returns the reason why the member has stopped.
func (m *member) run() error {
	if err := m.log.db.Update(m.owner().put); err != nil {
		return fmt.Errorf("write the log: %w", err)
	}

	for {
		select {
		case rd := <-m.node.Ready():
			if err := m.log.save(&rd); err != nil {
				return fmt.Errorf("write the log: %w", err)
			}
			m.node.Advance() // The acknowledgements need not wait for the state machine.
			if err := m.apply(&rd); err != nil {
				return err
			}
		case <-m.node.Done():
			return m.node.Err()
		}
	}
}

// apply updates the store, completes the requests that waited for it, and compacts the log.
func (m *member) apply(rd *raft.Ready) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.restore(rd.Snapshot); err != nil {
		return err
	}
	for _, e := range rd.CommittedEntries {
		if err := m.applyEntry(e); err != nil {
			return fmt.Errorf("apply entry %d: %w", e.GetIndex(), err)
		}
		m.applied = e.GetIndex()
	}
	m.reads = slices.DeleteFunc(append(m.reads, rd.ReadStates...), func(s raft.ReadState) bool {
		if s.Index <= m.applied {
			m.complete(binary.BigEndian.Uint64(s.RequestCtx), nil)
		}
		return s.Index <= m.applied
	})
	if m.applied-m.snapshotted < m.snapshotEvery {
		return nil
	}
	return m.compact()
}

// compact takes a snapshot, and discards the entries that no follower needs. The caller must hold mu.
func (m *member) compact() error {
	m.snapshotted = m.applied
	if err := m.log.saveSnapshot(m.applied, m.conf, encode(m.store)); err != nil {
		return fmt.Errorf("write a snapshot: %w", err)
	}

	// Every member keeps the latest entries, in case it becomes the leader of one that is slightly behind.
	err := m.log.Compact(m.node.Compactable(m.applied - m.snapshotEvery))
	if errors.Is(err, raft.ErrCompacted) {
		return nil
	}
	return err
}

// restore replaces the store with the snapshot s, unless s is empty.
func (m *member) restore(s *raftpb.Snapshot) error {
	if raft.IsEmptySnap(s) {
		return nil
	}
	m.applied, m.snapshotted, m.conf = s.GetMetadata().GetIndex(), s.GetMetadata().GetIndex(), s.GetMetadata().GetConfState()
	clear(m.store)
	if err := decode(s.GetData(), &m.store); err != nil {
		return fmt.Errorf("decode snapshot %d: %w", m.applied, err)
	}
	return nil
}

func (m *member) applyEntry(e *raftpb.Entry) error {
	switch {
	case e.GetType() == raftpb.EntryConfChange:
		cc := new(raftpb.ConfChange)
		if err := proto.Unmarshal(e.GetData(), cc); err != nil {
			return err
		}
		conf, err := m.node.TryApplyConfChange(cc)
		if err != nil && !errors.Is(err, raftdv.ErrLastVoter) {
			return err
		}
		m.conf = conf
		m.complete(cc.GetId(), err)
	case len(e.GetData()) > 0: // A new leader appends an empty entry.
		var w write
		if err := decode(e.GetData(), &w); err != nil {
			return err
		}
		m.store[w.Key] = w.Value
		m.complete(w.ID, nil)
	}
	return nil
}

// complete ends the request id, if it is waiting at this member. The caller must hold mu.
func (m *member) complete(id uint64, result error) {
	if c := m.waiting[id]; c != nil {
		c <- result
		delete(m.waiting, id)
	}
}

// request calls submit with a new ID, and waits until the Ready loop completes that ID. The node
// retries the request if the leader fails.
func (m *member) request(ctx context.Context, submit func(id uint64) error) error {
	id, result := rand.Uint64(), make(chan error, 1)
	m.mu.Lock()
	m.waiting[id] = result
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.waiting, id)
	}()
	if err := submit(id); err != nil {
		return err
	}
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return fmt.Errorf("the outcome of the request is unknown: %w", ctx.Err())
	case <-m.done:
		return m.err
	}
}

// put returns once this member has applied the write.
func (m *member) put(ctx context.Context, key, value string) error {
	return m.request(ctx, func(id uint64) error { return m.node.Propose(ctx, encode(write{id, key, value})) })
}

// get returns a value that reflects every write that completed before the call.
func (m *member) get(ctx context.Context, key string) (value string, ok bool, err error) {
	err = m.request(ctx, func(id uint64) error { return m.node.ReadIndex(ctx, binary.BigEndian.AppendUint64(nil, id)) })
	if err != nil {
		return "", false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	value, ok = m.store[key]
	return value, ok, nil
}

// changeMember adds the member at url, or removes a member. The nodes read the URL from the log.
func (m *member) changeMember(ctx context.Context, typ raftpb.ConfChangeType, member uint64, url string) error {
	return m.request(ctx, func(id uint64) error {
		return m.node.ProposeConfChange(ctx, &raftpb.ConfChange{Id: &id, Type: &typ, NodeId: &member, Context: []byte(url)})
	})
}

func encode(v any) []byte {
	var b bytes.Buffer
	_ = gob.NewEncoder(&b).Encode(v) // Writes and maps of strings always encode.
	return b.Bytes()
}

func decode(b []byte, v any) error { return gob.NewDecoder(bytes.NewReader(b)).Decode(v) }
