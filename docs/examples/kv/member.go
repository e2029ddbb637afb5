package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/pkg/v3/wait"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
)

const (
	tick          = 100 * time.Millisecond
	electionTicks = 10
	maxInflight   = 256
	maxMessage    = 1 << 20
	// maxValue is the maximum size of a value in bytes.
	maxValue = 1 << 20
)

// member is one replica of the store. Only the goroutine that runs loop writes to the log.
type member struct {
	id        uint64
	dir       string
	node      raft.Node
	log       *log
	lg        *zap.Logger
	transport *raftdv.Transport
	peerSrv   *http.Server
	stopc     chan struct{}
	done      sync.WaitGroup
	readState

	mu      sync.Mutex     // guards the fields below
	members raftdv.Members // the most recently applied configuration
	store   map[string]string
	waiting map[uint64]chan struct{} // this member's unapplied proposals, by ID
}

// write is the payload of a log entry. It is encoded as JSON after the proposal ID.
type write struct{ Key, Value string }

// idLen is the length in bytes of the proposal ID at the start of every entry.
const idLen = 8

// proposalID returns the ID of the write in an entry, or 0 if there is none.
func proposalID(e *raftpb.Entry) uint64 {
	if e.GetType() != raftpb.EntryNormal || len(e.GetData()) < idLen {
		return 0
	}
	return binary.BigEndian.Uint64(e.GetData())
}

// startMember starts a member that stores its log in dir and accepts peer connections on
// peerListener.
func startMember(id uint64, cluster []string, dir string, peerListener net.Listener, lg *zap.Logger) (*member, error) {
	// Read request IDs must differ from those of the previous process, because the leader may still
	// answer its requests.
	first := uint64(time.Now().UnixNano())
	m := &member{
		id: id, dir: dir, lg: lg, stopc: make(chan struct{}), store: map[string]string{}, waiting: map[uint64]chan struct{}{},
		readState: readState{applyWait: wait.NewTimeList(), lastRequestID: first, pending: map[uint64]chan uint64{}},
	}
	var existed bool
	var err error
	if m.log, existed, err = openLog(dir, lg); err != nil {
		return nil, fmt.Errorf("member %d: %w", id, err)
	}
	cfg := &raft.Config{
		ID: id, ElectionTick: electionTicks, HeartbeatTick: 1, Storage: m.log,
		MaxSizePerMsg: maxMessage, MaxInflightMsgs: maxInflight, PreVote: true, CheckQuorum: true,
	}
	if existed {
		m.node = raft.RestartNode(cfg) // The store is rebuilt by replaying the whole log.
	} else {
		peers := make([]raft.Peer, len(cluster))
		for i := range peers {
			peers[i].ID = uint64(i + 1)
		}
		m.node = raft.StartNode(cfg, peers)
	}
	if m.transport, err = newTransport(m, lg, cluster); err != nil {
		m.node.Stop()
		m.log.disk.Close()
		return nil, fmt.Errorf("member %d: %w", id, err)
	}
	m.peerSrv = &http.Server{Handler: m.transport.Handler()}
	m.done.Go(func() { _ = m.peerSrv.Serve(peerListener) })
	m.done.Go(m.loop)
	return m, nil
}

func (m *member) stop() {
	close(m.stopc)
	m.node.Stop()
	m.transport.Stop()
	m.peerSrv.Close()
	m.done.Wait()
	m.log.disk.Close()
}

// loop is the standard raft loop: it ticks the node and processes each Ready.
func (m *member) loop() {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		select {
		case <-m.stopc:
			return
		case <-ticker.C:
			m.node.Tick()
		case rd := <-m.node.Ready():
			if err := m.log.save(rd.HardState, rd.Entries); err != nil {
				// Messages must not be sent unless their state is durable.
				m.lg.Fatal("failed to write the raft log", zap.Error(err))
			}
			m.transport.Stored(&rd) // required by early commit, quorum reads and proposal retries
			m.ready(&rd)
			m.transport.Send(rd.Messages)
			m.apply(rd.CommittedEntries)
			m.node.Advance()
		}
	}
}

func (m *member) apply(entries []*raftpb.Entry) {
	if len(entries) == 0 {
		return
	}
	defer func() { m.applyWait.Trigger(m.AppliedIndex()) }()
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, e := range entries {
		// Advancing the index first is safe, because readers need mu and so cannot see the store
		// before e is applied.
		m.applied.Store(e.GetIndex())
		if e.GetType() == raftpb.EntryConfChange {
			cc := new(raftpb.ConfChange)
			if err := unmarshal(e.GetData(), cc); err == nil {
				m.members = raftdv.MembersOf(m.node.ApplyConfChange(cc))
				m.members.Epoch = e.GetIndex()
			}
			continue
		}
		var w write
		id := proposalID(e)
		if id == 0 || json.Unmarshal(e.GetData()[idLen:], &w) != nil {
			continue
		}
		m.store[w.Key] = w.Value
		if c := m.waiting[id]; c != nil {
			close(c)
			delete(m.waiting, id)
		}
	}
}

// membership returns the applied configuration. It is the transport's Config.Members.
func (m *member) membership() raftdv.Members {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.members.Applied = m.AppliedIndex()
	return m.members
}

// put proposes a write and returns once this member has applied it.
func (m *member) put(ctx context.Context, key, value string) error {
	applied := make(chan struct{})
	id := rand.Uint64() | 1 // The ID must be non-zero and unique across members and restarts.
	m.mu.Lock()
	m.waiting[id] = applied
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		delete(m.waiting, id)
		m.mu.Unlock()
	}()
	data, err := json.Marshal(write{key, value})
	if err != nil {
		return err
	}
	// Wait if this member has just started or stalled, because a write proposed then could be lost
	// or never answered.
	m.transport.CatchUp(ctx)
	data = append(binary.BigEndian.AppendUint64(nil, id), data...)
	err = m.transport.Propose(ctx, raftdv.Proposal{ // If the leader fails, the write is retried until ctx is done.
		Entry:   &raftpb.Entry{Data: data},
		Unbound: func(ctx context.Context) error { return m.node.Propose(ctx, data) },
	})
	if err != nil {
		return fmt.Errorf("member %d: propose: %w", m.id, err)
	}
	select {
	case <-applied:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for commit: %w", ctx.Err())
	case <-m.stopc:
		return errors.New("member stopped")
	}
}

// get returns a value from the local store. Call read first to make the result linearizable.
func (m *member) get(key string) (string, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v, ok := m.store[key]
	return v, ok
}

// The following methods implement rafthttp.Raft, which the transport calls.

func (m *member) Process(ctx context.Context, msg *raftpb.Message) error {
	return m.node.Step(ctx, msg)
}
func (m *member) IsIDRemoved(uint64) bool     { return false }
func (m *member) ReportUnreachable(id uint64) { m.node.ReportUnreachable(id) }
func (m *member) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	m.node.ReportSnapshot(id, status)
}
