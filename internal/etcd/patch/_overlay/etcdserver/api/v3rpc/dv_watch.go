package v3rpc

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	dvhooks "github.com/raftdv/dv/raftdv/etcdhook/hooks"
)

// A dvWatchServer is etcd's watch service with streams that send neither wrong nor incomplete events. It also
// serves the clients of an embedding program, which pass no interceptor.
type dvWatchServer struct {
	*watchServer
	member *dvhooks.Member
}

func (ws dvWatchServer) Watch(stream pb.Watch_WatchServer) error {
	return ws.member.ServeWatch(stream, func(stream pb.Watch_WatchServer) error {
		return ws.watchServer.Watch(&dvOptionsStream{
			Watch_WatchServer: stream,
			server:            ws.watchServer,
			options:           map[int64]dvWatchOptions{},
		})
	})
}

// dvWatchOptions holds the options of a watch that change its responses.
type dvWatchOptions struct{ prevKV, fragment bool }

// A dvOptionsStream applies a watch's options to the responses for which etcd omits that. etcd notes the options
// only after it has created the watch, forgets them before it has sent the last events of a canceled one, and does
// not fragment the events that have waited for the announcement.
//
// The stream follows the order of the responses instead, as a client does.
type dvOptionsStream struct {
	pb.Watch_WatchServer
	server *watchServer

	// requested holds the options of the watches that are not yet announced. etcd answers each request once, and
	// in order.
	mu        sync.Mutex
	requested []dvWatchOptions

	// Only etcd's one sending goroutine uses this field.
	options map[int64]dvWatchOptions
}

func (s *dvOptionsStream) Recv() (*pb.WatchRequest, error) {
	r, err := s.Watch_WatchServer.Recv()
	if c := r.GetCreateRequest(); c != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.requested = append(s.requested, dvWatchOptions{prevKV: c.PrevKv, fragment: c.Fragment})
	}
	return r, err
}

func (s *dvOptionsStream) Send(r *pb.WatchResponse) error {
	switch {
	case r.Created:
		s.announce(r)
	case r.Canceled:
		delete(s.options, r.WatchId)
	case len(r.Events) > 0 && !r.Fragment:
		options := s.options[r.WatchId]
		if options.prevKV {
			s.addPrevious(r.Events)
		}
		if options.fragment {
			return sendFragments(r, s.server.maxRequestBytes, s.Watch_WatchServer.Send)
		}
	}
	return s.Watch_WatchServer.Send(r)
}

// announce gives the watch of r the options of the oldest request.
func (s *dvOptionsStream) announce(r *pb.WatchResponse) {
	s.mu.Lock()
	options := s.requested[0]
	s.requested = s.requested[1:]
	s.mu.Unlock()

	if !r.Canceled && options != (dvWatchOptions{}) {
		s.options[r.WatchId] = options
	}
}

// addPrevious looks up the previous values that the events lack, as sendLoop does.
func (s *dvOptionsStream) addPrevious(events []*mvccpb.Event) {
	for _, e := range events {
		if e.PrevKv != nil || IsCreateEvent(e) {
			continue
		}

		before := mvcc.RangeOptions{Rev: e.Kv.ModRevision - 1}
		if r, err := s.server.watchable.Range(context.TODO(), e.Kv.Key, nil, before); err == nil && len(r.KVs) > 0 {
			e.PrevKv = r.KVs[0]
		}
	}
}
