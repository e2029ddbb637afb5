package revstore

import (
	"context"
	"errors"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/types"
	servererrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/raft/v3"
)

// A laggingServer applies entries only when it is asked to wait for them.
type laggingServer struct {
	requests, applied uint64
	leaderChanged     chan struct{}
}

func (s *laggingServer) MemberID() types.ID             { return 1 }
func (s *laggingServer) NextRequestID() uint64          { s.requests++; return s.requests }
func (s *laggingServer) LeaderChanged() <-chan struct{} { return s.leaderChanged }
func (s *laggingServer) AppliedIndex() uint64           { return s.applied }

func (s *laggingServer) ApplyWait(index uint64) <-chan struct{} {
	s.applied = index
	done := make(chan struct{})
	close(done)
	return done
}

func TestBackgroundReaderIgnoresLateResponsesAndLeavesThoseOfClients(t *testing.T) {
	var b Reader
	var abandoned []byte
	s := &laggingServer{leaderChanged: make(chan struct{})}
	err := b.Read(t.Context(), s, func(_ context.Context, request []byte) error {
		abandoned = request
		close(s.leaderChanged)
		return nil
	})
	if !errors.Is(err, servererrors.ErrLeaderChanged) {
		t.Fatalf("got %v after a change of leader", err)
	}

	s.leaderChanged = nil
	var rd raft.Ready
	err = b.Read(t.Context(), s, func(_ context.Context, request []byte) error {
		answer := raft.ReadState{Index: 7, RequestCtx: request}
		rd.ReadStates = []raft.ReadState{{Index: 5, RequestCtx: abandoned}, {Index: 6, RequestCtx: make([]byte, 8)}, answer, answer}
		b.Take(&rd)
		return nil
	})
	if err != nil || s.applied != 7 {
		t.Errorf("Read returned %v at index %d, want nil at index 7", err, s.applied)
	}
	if len(rd.ReadStates) != 1 || rd.ReadStates[0].Index != 6 {
		t.Errorf("etcd received %v, want only the client's read state", rd.ReadStates)
	}
}
