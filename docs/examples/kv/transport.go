package main

import (
	"path/filepath"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/raftdv" // was: "go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
)

// newTransport starts the transport and adds the other members as peers.
func newTransport(m *member, lg *zap.Logger, cluster []string) (*raftdv.Transport, error) {
	t := &raftdv.Transport{ // was: &rafthttp.Transport{
		Logger:    lg,
		ID:        types.ID(m.id),
		ClusterID: 0x1000,
		Raft:      m,
		ErrorC:    make(chan error, 1),
		// Config enables features that rafthttp lacks: elections in at most three rounds, relays,
		// and reads and writes that take one round trip at every member.
		Config: raftdv.Config{
			IncarnationFile: filepath.Join(m.dir, "incarnation"),

			Elections:       raftdv.ElectionsOn,
			Members:         m.membership,
			ElectionTimeout: electionTicks * tick,
			PreVote:         true,
			CheckQuorum:     true,

			// QuorumReads and EarlyCommit require calls to Transport.Stored and Transport.Read.
			// This store has no other linearizable responses; if it had, they would have to wait
			// for Transport.Floor.
			QuorumReads: true,
			EarlyCommit: true,

			// ProposalID enables retries of lost proposals. It requires calls to Transport.Stored,
			// and Transport.Propose instead of raft.Node.Propose.
			ProposalID: proposalID,
		},
	}
	if err := t.Start(); err != nil {
		return nil, err
	}
	for i, url := range cluster {
		if id := uint64(i + 1); id != m.id {
			t.AddPeer(types.ID(id), []string{url})
		}
	}
	return t, nil
}
