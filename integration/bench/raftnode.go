package bench

import (
	"path/filepath"

	"github.com/raftdv/dv/raftdv"
)

func init() { raftSystems = append(raftSystems, raftSystem{name: "node", start: startNode}) }

// startNode starts a raftdv.Node with the Ready loop of its package comment.
func startNode(env *raftEnv) (*raftMember, error) {
	log, err := newRaftLog(env)
	if err != nil {
		return nil, err
	}

	node, err := raftdv.RestartNode(log.config(), raftdv.Config{
		Network: env.network(),
		Dir:     filepath.Join(env.Dir, "raftdv"),
		// The members compete for the CPUs, and the other systems wait as long for their leaders.
		SuspectAfter: electionTicks * raftTick,
	})
	if err != nil {
		return nil, err
	}
	go func() { env.fail(runNode(node, log)) }()

	m := log.member(node)
	m.checkRoutes = func() error { return checkRoutes(node.State(), env.Port, len(env.Addrs)-1) }
	m.traffic = func() traffic { return traffic{wire: wireBytes(node.State())} }
	return m, nil
}

func runNode(node *raftdv.Node, log *raftLog) error {
	for {
		select {
		case rd := <-node.Ready():
			if err := log.save(&rd); err != nil {
				return err
			}
			log.apply(rd.CommittedEntries)
			node.Advance()
		case <-node.Done():
			return node.Err()
		}
	}
}
