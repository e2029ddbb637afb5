package existing

import (
	"context"
	"errors"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// witnessInterval is the pause before each read of a witness. The first one lets a signal arrive.
	witnessInterval = 100 * time.Millisecond
	// minWitnessTime gives the first read time to succeed. It prolongs shorter faults.
	minWitnessTime = 400 * time.Millisecond
)

// ErrNoEffect is returned if a member has served a read that a fault should have prevented.
var ErrNoEffect = errors.New("the fault had no effect, or ended early")

// A witness checks that a member serves no read during a fault. A script can succeed without
// having an effect, and a test would then pass without having tested anything.
type witness struct {
	began  time.Time
	stop   context.CancelFunc
	result chan error
}

func newWitness(m *Member, fault timeline.Fault) *witness {
	ctx, stop := context.WithCancel(context.Background())
	w := &witness{began: time.Now(), stop: stop, result: make(chan error, 1)}

	// A member that has survived a kill serves no linearizable read either, if other faults have taken the quorum.
	var options []clientv3.OpOption
	if fault != timeline.Cut {
		options = append(options, clientv3.WithSerializable())
	}

	go func() {
		defer close(w.result)
		for ctx.Err() == nil {
			task.Sleep(ctx, witnessInterval)
			if m.read(ctx, options...) == nil {
				w.result <- fmt.Errorf("%w: %s served a read during %s: check that the command reaches that member, "+
					"and that nothing restarts it or bypasses the firewall", ErrNoEffect, m.Name, fault)
				return
			}
		}
	}()
	return w
}

// finish stops the witness, which may be nil, and returns its result. It must be called before the repair.
func (w *witness) finish() error {
	if w == nil {
		return nil
	}
	time.Sleep(minWitnessTime - time.Since(w.began))
	w.stop()
	return <-w.result
}
