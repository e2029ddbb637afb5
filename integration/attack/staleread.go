package attack

import (
	"context"
	"errors"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
)

const (
	// maxReadRaces limits the attempts to read from the victim before it has caught up.
	maxReadRaces = 100
	// Before each attempt, the victim misses a write of backlogSize bytes to backlogKey.
	backlogKey  = "backlog"
	backlogSize = 1 << 20
)

// readWhileBehind records whether a linearizable read at the victim can miss an acknowledged write.
func (t *trial) readWhileBehind(ctx context.Context) error {
	for range maxReadRaces {
		written, err := t.writeToBareMajority(ctx)
		if err != nil {
			return err
		}
		read, err := t.clients[t.victim].Get(ctx, backlogKey, clientv3.WithCountOnly())
		if err != nil {
			return err
		}

		if read.Header.Revision < written.Header.Revision {
			t.Changed = true
			t.Harm = "a linearizable read has missed an acknowledged write"
			break
		}
	}
	return nil
}

// writeToBareMajority writes while the largest possible minority is paused, which includes the victim. If the
// number of members is odd, that minority and the attacker form another majority.
func (t *trial) writeToBareMajority(ctx context.Context) (*clientv3.PutResponse, error) {
	members := t.cluster.Members()
	minority := []*cluster.Member{members[t.victim]}
	for i, m := range members {
		hasRole := i == attacker || i == t.victim || i == t.witness
		if !hasRole && len(minority) < (len(members)-1)/2 {
			minority = append(minority, m)
		}
	}

	var errs []error
	for _, m := range minority {
		errs = append(errs, m.Pause())
	}
	written, err := t.clients[t.witness].Put(ctx, backlogKey, strings.Repeat("x", backlogSize))
	errs = append(errs, err)
	for _, m := range minority {
		errs = append(errs, m.Resume())
	}
	return written, errors.Join(errs...)
}
