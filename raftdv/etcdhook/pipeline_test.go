package etcdhook

import (
	"errors"
	"io"
	"log"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/dev/bubble"
	"github.com/raftdv/dv/internal/etcd/raftnode"
)

// durableIndex is a logObserver that keeps the last index that it was told to be on disk.
type durableIndex struct{ atomic.Uint64 }

func (d *durableIndex) Queued(*raft.Ready)    {}
func (d *durableIndex) Stored(rd *raft.Ready) { d.Synced(rd.Entries) }

func (d *durableIndex) Synced(entries []*raftpb.Entry) {
	for _, e := range entries {
		d.Store(e.GetIndex())
	}
}

// A pipelinedMember is the only voter of its cluster.
type pipelinedMember struct {
	*Member
	log     *raft.MemoryStorage
	durable durableIndex
}

// startPipelined starts a member whose WAL is written by save. A fatal error ends only its goroutine.
func startPipelined(t *testing.T, save func(*raftpb.HardState, []*raftpb.Entry) error) *pipelinedMember {
	logger := zap.New(zapcore.NewNopCore(), zap.WithFatalHook(zapcore.WriteThenGoexit))
	m := &pipelinedMember{
		Member: &Member{server: new(fakeServer), cfg: config.ServerConfig{Logger: logger}},
		log:    raft.NewMemoryStorage(),
	}

	node, err := raftnode.New(&raft.Config{
		ID:              1,
		ElectionTick:    10,
		HeartbeatTick:   1,
		Storage:         m.log,
		MaxSizePerMsg:   1 << 20,
		MaxInflightMsgs: 512,
		Logger:          &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	}, []raft.Peer{{ID: 1}})
	if err != nil {
		t.Fatal(err)
	}

	m.pipeline = m.startPipeline(node, save, &m.durable)
	t.Cleanup(m.pipeline.Close)
	return m
}

// handleReadys does the work of etcd's raft loop, until raft has no further Ready.
func (m *pipelinedMember) handleReadys(t *testing.T) {
	for {
		synctest.Wait()
		select {
		case rd := <-m.pipeline.node.Ready():
			m.pipeline.Save(rd.HardState, rd.Entries)
			if err := m.log.Append(rd.Entries); err != nil {
				t.Error(err)
			}
			m.Stored(&rd)
			m.pipeline.node.Advance()
		default:
			return
		}
	}
}

func TestTransportLearnsOfAPipelinedEntryOnlyAfterItsSync(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		synced := make(chan struct{})
		m := startPipelined(t, func(_ *raftpb.HardState, entries []*raftpb.Entry) error {
			if len(entries) > 0 && string(entries[0].GetData()) == "slow" {
				<-synced
			}
			return nil
		})
		m.handleReadys(t)
		if err := m.pipeline.node.Campaign(t.Context()); err != nil {
			t.Fatal(err)
		}
		m.handleReadys(t)

		// The log now has the member's addition and the first entry of its term.
		if err := m.pipeline.node.Propose(t.Context(), []byte("slow")); err != nil {
			t.Fatal(err)
		}
		m.handleReadys(t)
		if got := m.durable.Load(); got != 2 {
			t.Errorf("index %d counts as durable during the write of entry 3, want 2", got)
		}

		close(synced)
		m.handleReadys(t)
		if got := m.durable.Load(); got != 3 {
			t.Errorf("index %d counts as durable after the write of entry 3, want 3", got)
		}
	})
}

func TestMemberDoesNotContinueAfterAFailedWriteOfTheWAL(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		m := startPipelined(t, func(*raftpb.HardState, []*raftpb.Entry) error { return errors.New("disk full") })
		go func() {
			rd := <-m.pipeline.node.Ready()
			m.pipeline.Save(rd.HardState, rd.Entries)
			t.Error("Save returned although the write failed")
		}()
		synctest.Wait()
	})
}
