package bench

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"path/filepath"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/replica"
)

func init() {
	raftSystems = append(raftSystems, raftSystem{name: "replica", durableOnly: true, appliesBatches: true, start: startReplica})
}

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
	if err := replica.Create(cfg); err != nil {
		return nil, err
	}
	var machine replica.StateMachine[struct{}] = replicaMachine{env: env}
	if env.state != nil {
		machine = durableMachine{replicaMachine{env: env}}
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
		leadership:  func() leadership { return leadership{leader: uint64(r.Leader())} },
		checkRoutes: func() error { return checkRoutes(r.State(), env.Port, len(env.Addrs)-1) },
		traffic:     func() traffic { return traffic{wire: wireBytes(r.State())} },
	}, nil
}

// A replicaMachine passes commands to the benchmark's state machine. Its snapshots are empty.
type replicaMachine struct{ env *raftEnv }

func (m replicaMachine) Apply(_ uint64, command []byte) (struct{}, error) {
	m.env.apply(command)
	return struct{}{}, nil
}

func (replicaMachine) Save() func(io.Writer) error { return func(io.Writer) error { return nil } }

func (replicaMachine) Restore(io.Reader) error {
	return errors.New("the member fell so far behind that it was sent a snapshot")
}

// A durableMachine is a replicaMachine with a boltState.
type durableMachine struct{ replicaMachine }

func (m durableMachine) Apply(index uint64, command []byte) (struct{}, error) {
	return struct{}{}, m.env.state.put(index, command)
}

func (m durableMachine) Commit(position []byte) error { return m.env.state.commit(position) }

// Position returns nil, because a member never restarts.
func (durableMachine) Position() ([]byte, error) { return nil, nil }
