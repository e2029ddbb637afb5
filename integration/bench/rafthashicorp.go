package bench

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"math"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

func init() {
	raftSystems = append(raftSystems, raftSystem{
		name:           "hashicorp",
		isPeer:         true,
		leaderOnly:     true,
		appliesBatches: true,
		start:          startHashicorp,
	})

	// raft-wal imports the package capnslog, which redirects the standard logger of the whole program.
	log.SetOutput(os.Stderr)
	log.SetFlags(log.LstdFlags)
}

const (
	// hashicorpMaxBatch is the highest value of MaxAppendEntries that hashicorp/raft accepts.
	hashicorpMaxBatch = 1024
	// hashicorpCache is the number of the latest entries that a durable member also has in memory.
	hashicorpCache = 4 * hashicorpMaxBatch

	hashicorpConnections = 3 // idle connections to each peer
	hashicorpTimeout     = 10 * time.Second
)

// startHashicorp starts a member of hashicorp/raft with the batching that its defaults leave off.
func startHashicorp(env *raftEnv) (*raftMember, error) {
	cfg := raft.DefaultConfig()
	cfg.LocalID = raft.ServerID(fmt.Sprint(env.ID))
	cfg.Logger = hclog.NewNullLogger()
	cfg.BatchApplyCh = true
	cfg.MaxAppendEntries = hashicorpMaxBatch
	cfg.SnapshotThreshold = math.MaxUint64 // The benchmark trims the logs of all systems in the same way.

	logs, stable, err := openHashicorpStores(env)
	if err != nil {
		return nil, err
	}
	snapshots := raft.NewDiscardSnapshotStore()
	network := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  newHashicorpStream(env),
		MaxPool: hashicorpConnections,
		Timeout: hashicorpTimeout,
		Logger:  cfg.Logger,
	})

	var voters raft.Configuration
	for _, id := range slices.Sorted(maps.Keys(env.Addrs)) {
		voter := raft.Server{ID: raft.ServerID(fmt.Sprint(id)), Address: raft.ServerAddress(env.Addrs[id])}
		voters.Servers = append(voters.Servers, voter)
	}
	if err := raft.BootstrapCluster(cfg, logs, stable, snapshots, network, voters); err != nil {
		return nil, err
	}
	node, err := raft.NewRaft(cfg, hashicorpMachine{env: env}, logs, stable, snapshots, network)
	if err != nil {
		return nil, err
	}

	return &raftMember{
		propose: func(data []byte) error { return node.Apply(data, 0).Error() },
		leadership: func() leadership {
			_, name := node.LeaderWithID()
			id, _ := strconv.ParseUint(string(name), 10, 64) // The name is empty if there is no leader.
			return leadership{leader: id, term: node.CurrentTerm()}
		},
		appliedIndex: node.AppliedIndex,
		trim: func(index uint64) error {
			first, err := logs.FirstIndex()
			if err != nil || first > index {
				return err
			}
			return logs.DeleteRange(first, index)
		},
	}, nil
}

func openHashicorpStores(env *raftEnv) (raft.LogStore, raft.StableStore, error) {
	if !env.Durable {
		store := raft.NewInmemStore()
		return store, store, nil
	}

	store, err := wal.Open(env.Dir, wal.WithLogger(hclog.NewNullLogger()))
	if err != nil {
		return nil, nil, fmt.Errorf("create the WAL: %w", err)
	}
	cached, err := raft.NewLogCache(hashicorpCache, store)
	return cached, store, err
}

// A hashicorpStream implements raft.StreamLayer over TCP, with or without TLS.
type hashicorpStream struct {
	net.Listener
	tls *tls.Config
}

func newHashicorpStream(env *raftEnv) hashicorpStream {
	if env.tls == nil {
		return hashicorpStream{Listener: env.listener}
	}
	return hashicorpStream{Listener: tls.NewListener(env.listener, env.tls), tls: env.tls}
}

func (s hashicorpStream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	dialer := &net.Dialer{Timeout: timeout}
	if s.tls == nil {
		return dialer.Dial("tcp", string(address))
	}
	return tls.DialWithDialer(dialer, "tcp", string(address), s.tls)
}

// A hashicorpMachine passes commands to the benchmark's state machine.
type hashicorpMachine struct{ env *raftEnv }

var _ raft.BatchingFSM = hashicorpMachine{}

var errNoSnapshots = errors.New("the benchmark's state machine has no snapshots")

func (m hashicorpMachine) Apply(entry *raft.Log) any { return m.ApplyBatch([]*raft.Log{entry})[0] }

func (m hashicorpMachine) ApplyBatch(entries []*raft.Log) []any {
	state := m.env.state
	var err error
	for _, entry := range entries {
		switch {
		case entry.Type != raft.LogCommand:
		case state != nil:
			err = errors.Join(err, state.put(entry.Index, entry.Data))
		default:
			m.env.apply(entry.Data)
		}
	}

	if state != nil {
		err = errors.Join(err, state.commit(binary.BigEndian.AppendUint64(nil, entries[len(entries)-1].Index)))
	}
	if err != nil {
		m.env.fail(err)
	}
	return make([]any, len(entries))
}

func (hashicorpMachine) Snapshot() (raft.FSMSnapshot, error) { return nil, errNoSnapshots }
func (hashicorpMachine) Restore(io.ReadCloser) error         { return errNoSnapshots }
