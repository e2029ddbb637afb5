package jepsen

import (
	"context"
	"path/filepath"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
)

// orderPollInterval is how often a member's state is read, and how soon its trace is opened again after
// an error. What a process counts in the last interval before it is killed is not recorded.
const orderPollInterval = 200 * time.Millisecond

// watchOrder collects the traces and states of all members until the returned function is called,
// which stores the record.
func (l *lab) watchOrder(ctx context.Context) (finish func() error) {
	o := newOrderObserver()
	watching, cancel := context.WithCancel(ctx)

	var wg sync.WaitGroup
	for i := range l.Hosts {
		for _, read := range []func(context.Context, workload.Client){o.readTrace, o.readState} {
			wg.Go(func() {
				for task.Sleep(watching, orderPollInterval) {
					read(watching, l.client(i))
				}
			})
		}
	}

	return func() error {
		cancel()
		wg.Wait()
		for _, c := range l.clients() {
			o.readState(ctx, c)
		}
		return WriteJSON(filepath.Join(l.dir, orderFile), &o.record)
	}
}

// readTrace follows the trace of a member until an error occurs. Faults cause errors, so they are
// ignored. The checker fails if nothing was read.
func (o *orderObserver) readTrace(ctx context.Context, c workload.Client) {
	if c.Client == nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	stream, err := adminpb.NewAdminClient(c.ActiveConnection()).Trace(ctx, &adminpb.TraceRequest{Follow: true})
	if err != nil {
		return
	}
	for {
		r, err := stream.Recv()
		if err != nil {
			return
		}
		e, err := adminclient.DecodeTraceEntry(r)
		if err != nil {
			return
		}
		o.addEntry(c.Member, e)
	}
}

// readState records the state of a member, if it responds.
func (o *orderObserver) readState(ctx context.Context, c workload.Client) {
	if c.Client == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, workload.Timeout)
	defer cancel()

	r, err := adminpb.NewAdminClient(c.ActiveConnection()).State(ctx, &adminpb.StateRequest{})
	if err != nil {
		return
	}
	if state, err := adminclient.DecodeState(r); err == nil {
		o.addState(c.Member, &state)
	}
}
