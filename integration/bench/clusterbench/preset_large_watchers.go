package clusterbench

import (
	"context"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// watchStreams holds many watchers, which are spread evenly over the streams. It uses gRPC directly, because
// etcd's client library would take much of the measured time.
type watchStreams struct {
	streams   []pb.Watch_WatchClient
	perStream int
	keys      []string // The watcher with ID n watches keys[n%len(keys)].
}

// openWatchers creates the turn's watchers on all members. They end when ctx is done.
func (t *largeTurn) openWatchers(ctx context.Context, keys []string) (*watchStreams, error) {
	w := &watchStreams{
		streams:   make([]pb.Watch_WatchClient, largeStreams),
		perStream: t.size.watchers() / largeStreams,
		keys:      keys,
	}

	err := shareWork(largeStreams, largeStreams, func(s, _ int) (err error) {
		w.streams[s], err = pb.NewWatchClient(t.atAny(s).ActiveConnection()).Watch(ctx)
		for i := 1; i <= w.perStream && err == nil; i++ {
			id := s*w.perStream + i
			create := &pb.WatchCreateRequest{WatchId: int64(id), Key: []byte(keys[id%len(keys)])}
			err = w.streams[s].Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}})
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return w, w.receive(func(resp *pb.WatchResponse) bool { return resp.Created && !resp.Canceled })
}

// receive waits for one response to each watcher, and checks it with isExpected.
func (w *watchStreams) receive(isExpected func(*pb.WatchResponse) bool) error {
	return shareWork(len(w.streams), len(w.streams), func(s, _ int) error {
		answered := map[int64]bool{}
		for range w.perStream {
			resp, err := w.streams[s].Recv()
			if err != nil {
				return err
			}
			if answered[resp.WatchId] || !isExpected(resp) {
				return fmt.Errorf("%w: a watcher got the response %v", errWrongWork, resp)
			}
			answered[resp.WatchId] = true
		}
		return nil
	})
}

func (t *largeTurn) createWatchers(ctx context.Context) error {
	keys := objectKeys(scratchPrefix, t.size.watchers())
	return t.timed(func() error {
		_, err := t.openWatchers(ctx, keys)
		return err
	})
}

func (t *largeTurn) notifyEach(ctx context.Context) error { return t.notify(ctx, t.size.watchers(), 1) }
func (t *largeTurn) notifyAll(ctx context.Context) error  { return t.notify(ctx, 1, 10) }

// notify spreads the watchers over a number of keys. It then times rounds in which each key is put once, and
// each watcher receives that event.
func (t *largeTurn) notify(ctx context.Context, keys, rounds int) error {
	// A member that is behind would report the previous turn's puts.
	if _, err := t.revision(ctx); err != nil {
		return err
	}
	w, err := t.openWatchers(ctx, objectKeys(scratchPrefix, keys))
	if err != nil {
		return err
	}

	return t.timed(func() error {
		for round := range rounds {
			value := fmt.Sprint("round ", round)
			put := func(i, _ int) error {
				_, err := t.atAny(i).Put(ctx, w.keys[i], value)
				return err
			}
			isEvent := func(resp *pb.WatchResponse) bool {
				if len(resp.Events) != 1 {
					return false
				}
				kv := resp.Events[0].Kv
				return string(kv.Key) == w.keys[int(resp.WatchId)%keys] && string(kv.Value) == value
			}

			// If a put fails, the receiver ends with the turn.
			received := make(chan error, 1)
			go func() { received <- w.receive(isEvent) }()
			if err := shareWork(largeClients, keys, put); err != nil {
				return err
			}
			if err := <-received; err != nil {
				return err
			}
		}
		return nil
	})
}
