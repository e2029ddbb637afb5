package redirect

import (
	"context"
	"hash/maphash"
	"maps"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// The interval between two refusals of one watch grows from minRefusalInterval to maxRefusalInterval.
	// A watch that stays away for longer than that is forgotten.
	minRefusalInterval = 250 * time.Millisecond
	maxRefusalInterval = 10 * time.Second
	// maxPacedWatches bounds the watches that a Pacer remembers. Further ones are refused at once.
	maxPacedWatches = 1 << 14
	// requestWait bounds the wait for a stream's first request, which clientv3 sends at once.
	requestWait = time.Second
	// fitnessPoll is the interval at which a delayed refusal checks whether the member is fit again.
	fitnessPoll = 250 * time.Millisecond
)

// A Pacer delays an unfit member's refusals of watches that keep coming back. The zero value is ready for use,
// and it is safe for concurrent use.
//
// clientv3 reopens a refused stream within 100 ms. If it has a password, it first logs in again, which costs
// some member a hash of the password, and all an entry in the log. The client keeps coming back if it has no other
// endpoint, and also if it has one other, because it then alternates between a login there and a stream here.
//
// A client with more endpoints must not wait, however many watches it opens. So the first refusal is immediate,
// and watches are told apart by their connection and their request.
type Pacer struct {
	mu      sync.Mutex
	streaks map[watchID]streak
	sweptAt time.Time
}

// A watchID is a hash of a stream's connection and first request. A key can be too large to keep.
type watchID uint64

var watchSeed = maphash.MakeSeed()

// A streak holds the times of the first and the latest refusal of a watch.
type streak struct{ first, last time.Time }

func (s streak) isOver(now time.Time) bool { return now.Sub(s.last) > maxRefusalInterval }

// next returns the earliest time of the next refusal.
func (s streak) next() time.Time {
	interval := 2 * s.last.Sub(s.first)
	return s.last.Add(min(max(interval, minRefusalInterval), maxRefusalInterval))
}

// logsIn reports whether the client of a stream may have logged in to open it.
func logsIn(ctx context.Context) bool {
	return IsClientv3(ctx) && metadata.ValueFromIncomingContext(ctx, rpctypes.TokenFieldNameGRPC) != nil
}

// refuse returns the status that refuses a watch stream, once that is due or the member is fit again.
func (p *Pacer) refuse(f Fitness, ss grpc.ServerStream) error {
	id := identify(ss)
	s := p.resume(id, time.Now())

	for f.Unfit() && time.Now().Before(s.next()) {
		if !chans.Await(ss.Context(), time.After(min(time.Until(s.next()), fitnessPoll))) {
			p.forget(id) // The client has given the watch up, so its next one is new.
			return unavailable(ErrUnfit)
		}
	}

	p.record(id, s, time.Now())
	return unavailable(ErrUnfit)
}

// identify consumes the first request of a stream, which can then only be refused.
func identify(ss grpc.ServerStream) watchID {
	// gRPC fails RecvMsg once the stream's handler has returned.
	received := make(chan *pb.WatchCreateRequest, 1)
	go func() {
		r := new(pb.WatchRequest)
		_ = ss.RecvMsg(r) // A stream that has failed needs no identity.
		received <- r.GetCreateRequest()
	}()

	var r *pb.WatchCreateRequest
	select {
	case r = <-received:
	case <-time.After(requestWait):
	case <-ss.Context().Done():
	}

	var address string
	if client, ok := peer.FromContext(ss.Context()); ok && client.Addr != nil {
		address = client.Addr.String()
	}

	type watch struct {
		address, key, end string
		revision          int64
	}
	return watchID(maphash.Comparable(watchSeed, watch{
		address:  address,
		key:      string(r.GetKey()),
		end:      string(r.GetRangeEnd()),
		revision: r.GetStartRevision(),
	}))
}

// resume returns the streak that a watch continues by arriving now, or the zero streak if it is new.
func (p *Pacer) resume(id watchID, now time.Time) streak {
	p.mu.Lock()
	defer p.mu.Unlock()

	if s := p.streaks[id]; !s.isOver(now) {
		return s
	}
	return streak{}
}

// record adds a refusal to the streak that resume has returned.
func (p *Pacer) record(id watchID, s streak, now time.Time) {
	if s.first.IsZero() {
		s.first = now
	}
	s.last = now

	p.mu.Lock()
	defer p.mu.Unlock()

	if now.Sub(p.sweptAt) > maxRefusalInterval {
		maps.DeleteFunc(p.streaks, func(_ watchID, s streak) bool { return s.isOver(now) })
		p.sweptAt = now
	}

	if p.streaks == nil {
		p.streaks = map[watchID]streak{}
	}
	if _, known := p.streaks[id]; known || len(p.streaks) < maxPacedWatches {
		p.streaks[id] = s
	}
}

func (p *Pacer) forget(id watchID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.streaks, id)
}
