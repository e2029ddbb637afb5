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
		name:       "hashicorp",
		isPeer:     true,
		leaderOnly: true,
		hasMachine: true,
		start:      startHashicorp,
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

	// hashicorpTrailingLogs is the number of entries that stay after a snapshot, which is fewer than snapshotEntries.
	hashicorpTrailingLogs = 100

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
	cfg.TrailingLogs = hashicorpTrailingLogs

	logs, stable, err := openHashicorpStores(env)
	if err != nil {
		return nil, err
	}
	snapshots, err := openHashicorpSnapshots(env)
	if err != nil {
		return nil, err
	}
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
	if !env.Restarts {
		if err := raft.BootstrapCluster(cfg, logs, stable, snapshots, network, voters); err != nil {
			return nil, err
		}
	}
	node, err := raft.NewRaft(cfg, hashicorpMachine{env: env}, logs, stable, snapshots, network)
	if err != nil {
		return nil, err
	}

	return &raftMember{
		propose: func(data []byte) error { return node.Apply(data, 0).Error() },
		// This is the usual consistent read, as in Consul. It does not wait for the state machine.
		read:     func() error { return node.VerifyLeader().Error() },
		snapshot: func() error { return node.Snapshot().Error() },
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

	var logs raft.LogStore = store
	if isRecovery(env.Load) {
		logs = recoveryLog{WAL: store, env: env}
	}
	cached, err := raft.NewLogCache(hashicorpCache, logs)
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

func (m hashicorpMachine) Snapshot() (raft.FSMSnapshot, error) {
	return hashicorpState(m.env.save()), nil
}
func (m hashicorpMachine) Restore(r io.ReadCloser) error { return m.env.restore(r) }

// A hashicorpState writes a captured state.
type hashicorpState func(io.Writer) error

func (write hashicorpState) Persist(sink raft.SnapshotSink) error {
	if err := write(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (hashicorpState) Release() {}

// A recoveryLog is the log of a member in the rows that restart one.
type recoveryLog struct {
	*wal.WAL
	env *raftEnv
}

func (l recoveryLog) StoreLogs(entries []*raft.Log) error {
	l.env.received()
	return l.WAL.StoreLogs(entries)
}

// GetLog hides the deleted entries, which raft-wal still returns, so that the leader would send no snapshot.
func (l recoveryLog) GetLog(index uint64, entry *raft.Log) error {
	if l.env.Load == LoadSnapshot {
		if first, err := l.FirstIndex(); err == nil && index < first {
			return raft.ErrLogNotFound
		}
	}
	return l.WAL.GetLog(index, entry)
}

// watchedSnapshots reports when a member begins to store a snapshot.
type watchedSnapshots struct {
	raft.SnapshotStore
	created func()
}

func (s watchedSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, members raft.Configuration, membersIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	s.created()
	return s.SnapshotStore.Create(version, index, term, members, membersIndex, t)
}

func openHashicorpSnapshots(env *raftEnv) (raft.SnapshotStore, error) {
	if env.Load != LoadSnapshot {
		return raft.NewDiscardSnapshotStore(), nil
	}

	store, err := raft.NewFileSnapshotStoreWithLogger(env.Dir, 1, hclog.NewNullLogger())
	return watchedSnapshots{SnapshotStore: store, created: env.received}, err
}
