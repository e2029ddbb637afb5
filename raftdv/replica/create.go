package replica

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Create prepares the directory of one of the first members of a new cluster, whose voters are the members in
// cfg.Network.Peers. Call it once at each of them, with the same Peers, before their first [Open]. It needs neither the
// network nor certificates, and returns an error if the directory has been used. If it is interrupted, empty the
// directory and call it again.
//
// Make it a step of its own, like creating a database, and never a part of the program's start. For a member that has
// lost its directory, Create would make one that votes as if the cluster were new, which can lose acknowledged commands.
func Create(cfg Config) error {
	cfg = cfg.withDefaults()
	s, err := openStorage(&cfg)
	if err != nil {
		return fmt.Errorf("replica: %w", err)
	}
	if err := errors.Join(createLog(&cfg, s), s.close()); err != nil {
		return fmt.Errorf("replica: create %s: %w", cfg.Dir, err)
	}
	return nil
}

func createLog(cfg *Config, s *storage) error {
	if isUsed(cfg, s) {
		return errors.New("the directory has been used: call Create only once, for a new cluster, and not at each start")
	}
	entries, err := firstEntries(cfg)
	if err != nil {
		return err
	}
	if err := s.repair(); err != nil {
		return err
	}

	last := entries[len(entries)-1]
	return s.save(&raft.Ready{HardState: &raftpb.HardState{Term: last.Term, Commit: last.Index}, Entries: entries, MustSync: true})
}

// isUsed reports whether the directory has a log, or has been opened.
func isUsed(cfg *Config, s *storage) bool {
	_, err := os.Stat(cfg.nodeDir(cfg.Network.ClusterID))
	return err == nil || !s.log.isEmpty()
}

// firstEntries returns the entries that add the first voters, as raft.StartNode writes them. A later member replays them,
// and needs the URL of a voter that has left since.
func firstEntries(cfg *Config) (entries []*raftpb.Entry, err error) {
	peers := cfg.Network.Peers
	if peers[cfg.ID] == "" {
		return nil, fmt.Errorf("member %v is not in Network.Peers: list the URLs of all first members there", cfg.ID)
	}

	if cfg.Network.TLS == nil && strings.HasPrefix(peers[cfg.ID], "https:") {
		cfg.Network.TLS = new(tls.Config) // Only the schemes of the URLs depend on it here.
	}

	for i, id := range slices.Sorted(maps.Keys(peers)) {
		if err := cfg.checkMember(id, peers[id]); err != nil {
			return nil, fmt.Errorf("member %v in Network.Peers: %w", id, err)
		}
		data, err := proto.Marshal(&raftpb.ConfChange{
			Type:    raftpb.ConfChangeAddNode.Enum(),
			NodeId:  new(uint64(id)),
			Context: []byte(peers[id]),
		})
		if err != nil {
			return nil, err
		}
		entries = append(entries, &raftpb.Entry{
			Type:  raftpb.EntryConfChange.Enum(),
			Term:  new(uint64(1)),
			Index: new(uint64(i + 1)),
			Data:  data,
		})
	}
	return entries, nil
}
