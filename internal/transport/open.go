package transport

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/transport/datadir"
)

// Raft is the receiver of a transport's messages and reports. It has the methods of rafthttp.Raft.
type Raft interface {
	// Process passes a received message to raft.
	Process(ctx context.Context, m *raftpb.Message) error
	// IsIDRemoved reports whether a member has been removed from the cluster for good. It is called
	// during that member's handshake, and may block briefly.
	IsIDRemoved(id uint64) bool
	// ReportUnreachable reports that a message to a member may have been lost.
	ReportUnreachable(id uint64)
	// ReportSnapshot reports the result of sending a snapshot to a member.
	ReportSnapshot(id uint64, status raft.SnapshotStatus)
}

// Open starts the transport of member id without a fallback, adds cfg.Network.Peers and accepts their
// connections. r may be called before Open returns.
//
// dir holds the transport's state files, whose names begin with "dv-", and must exist. If it is
// empty, only the files that cfg names are written.
//
// errorC, which may be nil, is used as Transport.ErrorC, and also receives an error if the listener
// fails. It needs a buffer, because the transport does not wait for a receiver.
//
// The listener is closed by Stop, or by Open if it fails.
func Open(id fabric.MemberID, dir string, cfg Config, r Raft, errorC chan error) (*Transport, error) {
	if dir != "" {
		cfg.IncarnationFile = filepath.Join(dir, datadir.IncarnationFile)
		cfg.PeerPositionsFile = filepath.Join(dir, "dv-peers")
		cfg.ViewFile = filepath.Join(dir, "dv-view")
		cfg.EvidenceDir = filepath.Join(dir, "dv-evidence")
	}

	text, listed := cfg.Network.Peers[id]
	own, _ := cfg.Network.ParseURL(text) // Start reports an invalid URL.
	t := &Transport{
		ID:         types.ID(id),
		URLs:       types.URLs{own},
		ClusterID:  types.ID(cfg.Network.ClusterID),
		Raft:       r,
		ErrorC:     errorC,
		Config:     cfg,
		standalone: true,
	}

	var err error
	if listed {
		err = t.Start()
	} else {
		missing := fmt.Errorf("raftdv: Peers has no URL for this member (ID %v): add one", id)
		err = errors.Join(missing, cfg.Validate())
	}
	if err != nil {
		if l := cfg.Network.Listener; l != nil {
			l.Close()
		}
		return nil, err
	}
	return t, nil
}
