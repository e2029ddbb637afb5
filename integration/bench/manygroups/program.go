package manygroups

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log"
	"os"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv/multiraft"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// entrySize is the size of an entry, except in the row Busy. keySize is the least that Config.Size may be.
	entrySize = 256
	keySize   = 8
	// maxSize is the most that Config.Size may be.
	maxSize = 1 << 20
	// retryInterval is how often the program repeats the baseline's outstanding proposals, in case one
	// was lost without a change of leader.
	retryInterval = time.Second
)

// A system runs the replicas of one host.
type system interface {
	State() status.Member
	AddGroup(multiraft.GroupID, *raft.Config) error
	Ready() <-chan []multiraft.Ready
	Advance()
	Propose(context.Context, multiraft.GroupID, []byte) error
}

// A program stores and applies the Readys of a system.
type program struct {
	id      uint64
	system  system
	retries bool // the system does not retry proposals
	wal     *os.File

	mu       sync.Mutex // guards the fields below
	replicas []replica  // indexed by group, and allocated in advance so that it is not measured
	waiters  map[uint64]waiter
	serial   uint64
}

type replica struct {
	log   *raft.MemoryStorage
	leads bool
	// waiting lists the keys of the group's waiters. It is used only if the program retries.
	waiting []uint64
}

// A waiter is a client that waits for its entry, whose data begins with the waiter's key.
type waiter struct {
	applied, retry chan struct{}
	old            bool // the waiter existed at the previous retry interval
}

var quiet = &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)}

// newReplica returns the storage and the configuration of a replica of a new group.
func newReplica(id uint64) (*raft.MemoryStorage, *raft.Config) {
	s := raft.NewMemoryStorage()
	conf := &raftpb.ConfState{Voters: []uint64{1, 2, 3}}
	// Neither call can fail on an empty storage.
	_ = s.ApplySnapshot(&raftpb.Snapshot{Metadata: &raftpb.SnapshotMetadata{Index: new(uint64(1)), Term: new(uint64(1)), ConfState: conf}})
	_ = s.SetHardState(&raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))})
	return s, &raft.Config{
		ID:              id,
		Storage:         s,
		HeartbeatTick:   1,
		ElectionTick:    10,
		PreVote:         true,
		MaxSizePerMsg:   256 << 10,
		MaxInflightMsgs: 256,
		Logger:          quiet,
	}
}

func (p *program) addGroup(g int) error {
	s, cfg := newReplica(p.id)
	p.mu.Lock()
	p.replicas[g].log = s
	p.mu.Unlock()
	return p.system.AddGroup(multiraft.GroupID(g), cfg)
}

// serve is the Ready loop.
func (p *program) serve() error {
	var buf []byte
	for batch := range p.system.Ready() {
		buf = buf[:0]
		for i := range batch {
			if rd := &batch[i]; rd.MustSync {
				buf = appendRecord(binary.AppendUvarint(buf, uint64(rd.Group)), rd.HardState)
				for _, e := range rd.Entries {
					buf = appendRecord(buf, e)
				}
			}
		}
		if len(buf) > 0 {
			if _, err := p.wal.Write(buf); err != nil {
				return err
			}
			if err := p.wal.Sync(); err != nil {
				return err
			}
		}
		if err := p.apply(batch); err != nil {
			return err
		}
		if cap(buf) > frameTarget*2 { // A large buffer would count as memory of the replicas.
			buf = nil
		}
		p.system.Advance()
	}
	return nil
}

func appendRecord(b []byte, m proto.Message) []byte {
	// Marshaling an Entry or a HardState cannot fail.
	b, _ = proto.MarshalOptions{}.MarshalAppend(binary.AppendUvarint(b, uint64(proto.Size(m))), m)
	return b
}

func store(s *raft.MemoryStorage, rd *raft.Ready) (err error) {
	if !raft.IsEmptyHardState(rd.HardState) {
		err = s.SetHardState(rd.HardState)
	}
	return errors.Join(err, s.Append(rd.Entries))
}

func (p *program) apply(batch []multiraft.Ready) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range batch {
		rd := &batch[i]
		r := &p.replicas[rd.Group]
		if err := store(r.log, &rd.Ready); err != nil {
			return err
		}
		for _, e := range rd.CommittedEntries {
			if len(e.Data) < keySize {
				continue
			}
			key := binary.LittleEndian.Uint64(e.Data)
			if w, ok := p.waiters[key]; ok {
				delete(p.waiters, key)
				r.waiting = slices.DeleteFunc(r.waiting, func(k uint64) bool { return k == key })
				signal(w.applied)
			}
		}
		if s := rd.SoftState; s != nil {
			r.leads = s.RaftState == raft.StateLeader
			for _, key := range r.waiting {
				if s.Lead != raft.None {
					signal(p.waiters[key].retry)
				}
			}
		}
	}
	return nil
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// retryOld makes the clients that have waited for a whole retryInterval propose again.
func (p *program) retryOld() {
	for range time.Tick(retryInterval) {
		p.mu.Lock()
		for key, w := range p.waiters {
			if w.old {
				signal(w.retry)
			}
			w.old = true
			p.waiters[key] = w
		}
		p.mu.Unlock()
	}
}

// commit proposes an entry of the given size, and waits until this host has applied it.
func (p *program) commit(ctx context.Context, g, size int) error {
	w := waiter{applied: make(chan struct{}, 1), retry: make(chan struct{}, 1)}
	p.mu.Lock()
	p.serial++
	key := p.serial*(hosts+1) + p.id
	p.waiters[key] = w
	if p.retries {
		p.replicas[g].waiting = append(p.replicas[g].waiting, key)
	}
	p.mu.Unlock()
	data := make([]byte, size)
	binary.LittleEndian.PutUint64(data, key)
	for {
		if err := p.system.Propose(ctx, multiraft.GroupID(g), data); err != nil {
			return err
		}
		select {
		case <-w.applied:
			return nil
		case <-w.retry:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// led returns the groups that this host leads.
func (p *program) led() (groups []int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for g := range p.replicas {
		if p.replicas[g].leads {
			groups = append(groups, g)
		}
	}
	return groups
}
