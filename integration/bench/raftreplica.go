package bench

import (
	"context"
	"io"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/replica"
)

func init() {
	raftSystems = append(raftSystems, raftSystem{name: "replica", durableOnly: true, hasMachine: true, start: startReplica})
}

const (
	// maxStateRecord exceeds the size of a record of the log that has no entries.
	maxStateRecord = 8 << 10
	// compactionTime is the time that a replica gets to compact its log after it has saved its state.
	compactionTime = 200 * time.Millisecond
)

// startReplica starts a replica.Replica. It writes and compacts its log itself.
func startReplica(env *raftEnv) (*raftMember, error) {
	network := env.network()
	network.Logger = slog.New(slog.DiscardHandler)

	cfg := replica.Config{
		ID: fabric.MemberID(env.ID),
		Config: raftdv.Config{
			Network:      network,
			Dir:          filepath.Join(env.Dir, "replica"),
			SuspectAfter: electionTicks * raftTick, // See startNode.
		},
	}
	if env.Load == LoadSnapshot {
		cfg.SnapshotAfter = snapshotAfter
		cfg.MaxCatchUpBytes = 1 // The leader would otherwise keep the entries for the follower.
	}
	if env.Restarts {
		cfg.Disk = watchedDisk{Disk: replica.DirDisk(cfg.Dir), written: env.received}
	} else if err := replica.Create(cfg); err != nil {
		return nil, err
	}

	inMemory := replicaMachine{env: env, saved: make(chan struct{}, 1)}
	var machine replica.StateMachine[struct{}] = inMemory
	if env.state != nil {
		machine = durableMachine{inMemory}
	}
	r, err := replica.Open(cfg, machine)
	if err != nil {
		return nil, err
	}
	go func() {
		<-r.Done()
		env.fail(r.Err())
	}()

	return &raftMember{
		propose: func(data []byte) error {
			_, err := r.Propose(context.Background(), data)
			return err
		},
		read: func() error { return r.Read(context.Background(), func() {}) },
		snapshot: func() error {
			<-inMemory.saved
			time.Sleep(compactionTime)
			return nil
		},
		leadership:  func() leadership { return leadership{leader: uint64(r.Leader())} },
		checkRoutes: func() error { return checkRoutes(r.State(), env.Port, len(env.Addrs)-1) },
		traffic:     func() traffic { return traffic{wire: wireBytes(r.State())} },
	}, nil
}

// A replicaMachine passes commands to the benchmark's state machine.
type replicaMachine struct {
	env   *raftEnv
	saved chan struct{} // signaled when a state has been written
}

func (m replicaMachine) Apply(_ uint64, command []byte) (struct{}, error) {
	m.env.apply(command)
	return struct{}{}, nil
}

func (m replicaMachine) Save() func(io.Writer) error {
	write := m.env.save()
	return func(w io.Writer) error {
		defer chans.Signal(m.saved)
		return write(w)
	}
}

func (m replicaMachine) Restore(r io.Reader) error { return m.env.restore(r) }

// A watchedDisk reports the writes of a replica that hold entries or a part of a snapshot.
type watchedDisk struct {
	replica.Disk
	written func()
}

func (d watchedDisk) Create(name string) (replica.File, error) { return d.watch(d.Disk.Create(name)) }
func (d watchedDisk) Open(name string) (replica.File, error)   { return d.watch(d.Disk.Open(name)) }

func (d watchedDisk) watch(f replica.File, err error) (replica.File, error) {
	if err != nil {
		return nil, err
	}
	return watchedFile{File: f, written: d.written}, nil
}

type watchedFile struct {
	replica.File
	written func()
}

func (f watchedFile) WriteAt(b []byte, offset int64) (int, error) {
	if len(b) > maxStateRecord {
		f.written()
	}
	return f.File.WriteAt(b, offset)
}

// A durableMachine is a replicaMachine with a boltState.
type durableMachine struct{ replicaMachine }

func (m durableMachine) Apply(index uint64, command []byte) (struct{}, error) {
	return struct{}{}, m.env.state.put(index, command)
}

func (m durableMachine) Commit(position []byte) error { return m.env.state.commit(position) }

// Position returns nil, because a member with bbolt never restarts.
func (durableMachine) Position() ([]byte, error) { return nil, nil }
