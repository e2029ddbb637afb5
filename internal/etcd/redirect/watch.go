package redirect

import (
	"context"
	"errors"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// History tells which events a member must not send. The patched store implements and documents it.
type History interface {
	DamagedEvent(events []*mvccpb.Event) (revision int64)
	HistoryHasDamage(key, end []byte, from int64) bool
}

// ServeWatch serves a stream with etcd's handler until the member is unfit. clientv3 then resumes the stream's
// watches, at another member if it knows one.
//
// A watch that is due a damaged record ends as if that record were compacted, which every client must handle
// by reading its keys again. Ending the stream would not do: if no member had the record intact, the client
// would meet it again forever, and its other watches would starve.
func ServeWatch(f Fitness, h History, stream pb.Watch_WatchServer, handler func(pb.Watch_WatchServer) error) error {
	if f.Unfit() {
		return unavailable(ErrUnfit)
	}

	ctx, end := context.WithCancelCause(stream.Context())
	defer end(nil)
	keep := context.AfterFunc(f.WhileFit(), func() { end(ErrUnfit) })
	defer keep()

	err := handler(&checkedWatch{
		Watch_WatchServer: stream,
		ctx:               watchContext{Context: ctx, parent: stream.Context()},
		end:               end,
		fitness:           f,
		history:           h,
	})
	if cause := context.Cause(ctx); errors.Is(cause, ErrUnfit) || errors.Is(cause, ErrDamagedRecord) {
		return unavailable(cause)
	}
	return err
}

// A watchContext keeps the error of its parent, by which etcd tells a client that the leader is lost.
type watchContext struct {
	context.Context
	parent context.Context
}

func (c watchContext) Err() error {
	err := c.Context.Err()
	if reason := c.parent.Err(); err != nil && reason != nil {
		return reason
	}
	return err
}

// A checkedWatch is a stream that passes on no wrong data.
type checkedWatch struct {
	pb.Watch_WatchServer
	ctx     context.Context
	end     context.CancelCauseFunc
	fitness Fitness
	history History

	// Only etcd's one sending goroutine uses these fields.
	canceled   map[int64]bool // the watches that Send has ended, but etcd still serves
	fragmented bool           // the last response was not the end of its events
}

func (w *checkedWatch) Context() context.Context { return w.ctx }

func (w *checkedWatch) Recv() (*pb.WatchRequest, error) {
	r, err := w.Watch_WatchServer.Recv()
	if c := r.GetCreateRequest(); c != nil && w.history.HistoryHasDamage(c.Key, c.RangeEnd, c.StartRevision) {
		c.StartRevision = -1 // etcd refuses this as compacted.
	}
	return r, err
}

// Send checks a response. After an error, etcd sends nothing further on the stream.
func (w *checkedWatch) Send(r *pb.WatchResponse) error {
	if err := w.fitness.Admit(w.ctx); err != nil {
		w.end(err)
		return err
	}

	if w.canceled[r.WatchId] {
		if !r.Canceled || r.CompactRevision != 0 {
			return nil
		}
		delete(w.canceled, r.WatchId) // The client has canceled the watch too, and may use its ID again.
	}

	if revision := w.history.DamagedEvent(r.Events); revision != 0 {
		return w.cancel(r, revision)
	}
	w.fragmented = r.Fragment
	return w.Watch_WatchServer.Send(r)
}

// cancel ends the watch of r, which holds the damaged record of the given revision.
func (w *checkedWatch) cancel(r *pb.WatchResponse, revision int64) error {
	// clientv3 takes only the events from a later fragment. Recv refuses the watch when it is resumed.
	if w.fragmented {
		w.end(ErrDamagedRecord)
		return ErrDamagedRecord
	}

	if w.canceled == nil {
		w.canceled = map[int64]bool{}
	}
	w.canceled[r.WatchId] = true
	return w.Watch_WatchServer.Send(&pb.WatchResponse{
		Header:          r.Header,
		WatchId:         r.WatchId,
		Canceled:        true,
		CompactRevision: revision + 1,
		CancelReason:    ErrDamagedRecord.Error(),
	})
}
