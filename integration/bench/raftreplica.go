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
	raftSystems = append(raftSystems, raftSystem{name: "replica", durableOnly: true, start: startReplica})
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
	r, err := replica.Open(cfg, replicaMachine{env: env})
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
