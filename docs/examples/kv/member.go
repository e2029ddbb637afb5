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
	// maxValue bounds a value in bytes.
	maxValue = 1 << 20
)

// member is one replica. loop owns the log; the store is guarded by mu.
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
	members raftdv.Members // of the configuration that was applied last
	store   map[string]string
	waiting map[uint64]chan struct{} // proposals of this member that were not applied yet
}

// write is what the log holds, after its ID.
type write struct{ Key, Value string }

// idLen is the length of the ID with which every write begins.
const idLen = 8

// proposalID returns the ID of the write in an entry, or 0 if there is none.
func proposalID(e *raftpb.Entry) uint64 {
	if e.GetType() != raftpb.EntryNormal || len(e.GetData()) < idLen {
		return 0
	}
	return binary.BigEndian.Uint64(e.GetData())
}

// startMember starts a member that keeps its log in dir, and whose peers reach it through
// peerListener.
func startMember(id uint64, cluster []string, dir string, peerListener net.Listener, lg *zap.Logger) (*member, error) {
	// The numbers of reads differ from those of the previous process, which the leader may still answer.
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
		m.node = raft.RestartNode(cfg) // the store is made anew, from the first entry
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
	m.done.Go(func() { m.peerSrv.Serve(peerListener) })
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

// loop is what every program on raft does with a Ready.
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
				m.lg.Fatal("the log cannot be written", zap.Error(err)) // nothing may be said that is not on disk
			}
			m.transport.Stored(&rd) // for early commit, quorum reads and retries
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
		m.applied.Store(e.GetIndex()) // nobody reads before mu is free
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

// membership tells the transport who votes.
func (m *member) membership() raftdv.Members {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.members.Applied = m.AppliedIndex()
	return m.members
}

// put returns when the write is committed and applied here.
func (m *member) put(ctx context.Context, key, value string) error {
	applied := make(chan struct{})
	id := rand.Uint64() | 1 // It must differ from those of other members and of earlier processes.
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
	m.transport.CatchUp(ctx) // another member may lead by now, or has a snapshot for this one
	data = append(binary.BigEndian.AppendUint64(nil, id), data...)
	err = m.transport.Propose(ctx, raftdv.Proposal{ // If the leader fails, the write is retried until ctx is done.
		Entry:   &raftpb.Entry{Data: data},
		Unbound: func(ctx context.Context) error { return m.node.Propose(ctx, data) },
	})
	if err != nil {
		return fmt.Errorf("member %d cannot propose: %w", m.id, err)
	}
	select {
	case <-applied:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("not committed: %w", ctx.Err())
	case <-m.stopc:
		return errors.New("member stopped")
	}
}

// get reads what this member has, after read.
func (m *member) get(key string) (string, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v, ok := m.store[key]
	return v, ok
}

// The methods that the transport calls.

func (m *member) Process(ctx context.Context, msg *raftpb.Message) error {
	return m.node.Step(ctx, msg)
}
func (m *member) IsIDRemoved(uint64) bool     { return false }
func (m *member) ReportUnreachable(id uint64) { m.node.ReportUnreachable(id) }
func (m *member) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	m.node.ReportSnapshot(id, status)
}
