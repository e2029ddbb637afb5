package etcdhook

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/etcd/raftnode"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// A Pipeline writes a server's WAL in the background, while its raft loop continues. See
// docs/design/etcd-patch.md#the-write-pipeline. A Pipeline is safe for concurrent use.
type Pipeline struct {
	node            *raftnode.Node
	observer        logObserver
	electionTimeout time.Duration
	unregister      func()
}

// A logObserver is the part of the transport that tracks which entries are on disk.
type logObserver interface {
	Stored(*raft.Ready)
	Queued(*raft.Ready)
	Synced([]*raftpb.Entry)
}

func (m *Member) startPipeline(
	n *raftnode.Node, save func(*raftpb.HardState, []*raftpb.Entry) error, observer logObserver,
) *Pipeline {
	id := m.server.MemberID()

	n.Start(raftnode.Log{
		Save: func(hard *raftpb.HardState, entries []*raftpb.Entry) {
			// etcd's raft loop treats a failed write in the same way.
			if err := save(hard, entries); err != nil {
				m.cfg.Logger.Fatal("failed to save Raft hard state and entries", zap.Error(err))
			}
		},
		Synced: observer.Synced,
	})

	unregister, err := metrics.RegisterPipeline(prometheus.DefaultRegisterer, id.String(), n.Stats)
	if err != nil {
		m.cfg.Logger.Warn("failed to register the metrics of the write pipeline", zap.Error(err))
	}

	m.cfg.Logger.Info("the write pipeline is enabled: raft continues while the WAL syncs",
		zap.Stringer("local-member-id", id))
	return &Pipeline{node: n, observer: observer, electionTimeout: m.cfg.ElectionTimeout(), unregister: unregister}
}

// Save is called by the raft loop with the hard state and entries of each Ready. It may return
// before they are on disk; their acknowledgments are then withheld until they are.
func (p *Pipeline) Save(hard *raftpb.HardState, entries []*raftpb.Entry) { p.node.Save(hard, entries) }

// saved tells the observer about a Ready that was passed to Save.
func (p *Pipeline) saved(rd *raft.Ready) {
	if p.node.Pipelined() {
		p.observer.Queued(rd) // The node calls Synced after the write.
	} else {
		p.observer.Stored(rd)
	}
}

// Flush returns when everything that was passed to Save is in the WAL. The server calls it before
// any other access to the WAL.
func (p *Pipeline) Flush() { p.node.Flush() }

// AwaitApplied returns when the WAL has synced every entry that was passed to the server's apply
// loop. It needs none of the server's locks.
func (p *Pipeline) AwaitApplied() { p.node.AwaitApplied() }

// Close writes what is queued and releases the pipeline's resources.
func (p *Pipeline) Close() {
	p.node.Stop()
	p.unregister()
}

// LeaderReadIndex returns the index at which the leader may serve a linearizable read, without
// waiting for earlier reads. It returns 0 without the pipeline, if this member is not the leader, if
// ctx is done, or if no majority responds within an election timeout. The server must then use etcd's
// own implementation, which also chooses the error.
func (m *Member) LeaderReadIndex(ctx context.Context) uint64 {
	if m.pipeline == nil || m.server.Leader() != m.server.MemberID() {
		return 0
	}

	ctx, cancel := context.WithTimeout(ctx, m.pipeline.electionTimeout)
	defer cancel()
	return m.pipeline.node.LeaderReadIndex(ctx)
}
