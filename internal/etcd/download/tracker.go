package download

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/raftdv/status"
)

// maxListed bounds the downloads that a member describes.
const maxListed = 16

// A Tracker knows the running downloads. The zero value is ready for use. It is safe for concurrent use.
type Tracker struct {
	mu      sync.Mutex // guards running, and the progress of each stream
	running []*stream
}

// Track returns the stream on which the snapshot must be sent. The caller must call end when its handler has returned.
func (t *Tracker) Track(s pb.Maintenance_SnapshotServer) (_ pb.Maintenance_SnapshotServer, end func()) {
	tracked := &stream{Maintenance_SnapshotServer: s, tracker: t, progress: clientOf(s.Context())}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.running = append(t.running, tracked)

	return tracked, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.running = slices.DeleteFunc(t.running, func(other *stream) bool { return other == tracked })
	}
}

// Downloads describes the downloads that hold the database open, those that have waited longest first.
func (t *Tracker) Downloads() []status.Download {
	t.mu.Lock()
	defer t.mu.Unlock()

	holding := slices.DeleteFunc(slices.Clone(t.running), func(s *stream) bool { return !s.holdsDatabase })
	slices.SortFunc(holding, func(a, b *stream) int { return a.lastSend.Compare(b.lastSend) })

	var all []status.Download
	for _, s := range holding[:min(len(holding), maxListed)] {
		d := s.progress
		d.Wait = float64(time.Since(s.lastSend)) / float64(time.Millisecond)
		all = append(all, d)
	}
	return all
}

// clientOf returns a download that has only the fields that describe the caller.
func clientOf(ctx context.Context) (d status.Download) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return d
	}

	if p.Addr != nil {
		d.Client = p.Addr.String()
	}
	if info, ok := p.AuthInfo.(credentials.TLSInfo); ok && len(info.State.VerifiedChains) > 0 {
		d.CommonName = info.State.VerifiedChains[0][0].Subject.CommonName
	}
	return d
}

type stream struct {
	pb.Maintenance_SnapshotServer
	tracker *Tracker

	progress status.Download
	lastSend time.Time
	// holdsDatabase is false until the first chunk, before which the call may yet be refused or may itself wait for a
	// defragmentation. It is false again from the last chunk on, which etcd has read before it sends it.
	holdsDatabase bool
}

func (s *stream) Send(r *pb.SnapshotResponse) error {
	s.record(r)
	return s.Maintenance_SnapshotServer.Send(r)
}

func (s *stream) record(r *pb.SnapshotResponse) {
	s.tracker.mu.Lock()
	defer s.tracker.mu.Unlock()

	unsent := r.GetRemainingBytes() + uint64(len(r.GetBlob()))
	s.progress.Size = max(s.progress.Size, unsent)
	s.progress.Sent = s.progress.Size - unsent
	s.lastSend = time.Now()
	s.holdsDatabase = r.GetRemainingBytes() > 0
}
