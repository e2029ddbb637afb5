package datacheck

import (
	"context"
	"errors"
	"net/http"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/datacheck"
)

// A restoredMember was restored from a backup of revision 100. Its log holds some puts.
type restoredMember struct {
	startingMember
	puts         int
	peerRevision int64 // 0 if the peers do not answer
	stockPeer    bool
}

func (s *restoredMember) DVRevision() int64          { return 100 }
func (s *restoredMember) DVPeerClient() *http.Client { return new(http.Client) }
func (s *restoredMember) Cluster() api.Cluster       { return anyCluster{} }

func (s *restoredMember) DataCheckState() datacheck.State {
	state := s.startingMember.DataCheckState()
	state.Peers[0].Publishes = !s.stockPeer
	return state
}

func (s *restoredMember) DVPeerHashKV(context.Context, *http.Client, string, int64) (*pb.HashKVResponse, error) {
	if s.peerRevision == 0 {
		return nil, errors.New("no answer")
	}
	return &pb.HashKVResponse{Header: &pb.ResponseHeader{Revision: s.peerRevision}}, nil
}

func (s *restoredMember) DVLog() raft.Storage {
	put, _ := proto.Marshal(&pb.InternalRaftRequest{Header: &pb.RequestHeader{ID: 1}, Put: &pb.PutRequest{Key: []byte("k")}})
	log := raft.NewMemoryStorage()
	log.Append([]*raftpb.Entry{{Index: new(uint64(1))}})
	for i := range s.puts {
		log.Append([]*raftpb.Entry{{Index: new(uint64(2 + i)), Data: put}})
	}
	return log
}

// exit runs a process of the member, and returns why it has exited.
func (s *restoredMember) exit(t *testing.T, marker string, restored bool) (why Divergence) {
	s.diverged = true
	cfg := s.verifier(marker, restored, 0).cfg
	cfg.Server = s
	cfg.Transport = s
	cfg.Start.Diverged = func(d Divergence) { why = d }

	runVerifier(t, newVerifier(cfg, restored, 0))
	return why
}

func TestMemberSaysThatItAloneWasRestoredOnlyIfThatIsEvident(t *testing.T) {
	for name, tc := range map[string]struct {
		member restoredMember
		want   Divergence
	}{
		"empty peers":            {restoredMember{peerRevision: 1}, RestoredAlone},
		"they have taken writes": {restoredMember{peerRevision: 8, puts: 7}, RestoredAlone},
		"an older backup":        {restoredMember{peerRevision: 9, puts: 7}, Outvoted},
		"they are ahead":         {restoredMember{peerRevision: 100, puts: 99}, Outvoted},
		"they do not answer":     {restoredMember{}, Outvoted},
		"one runs stock etcd":    {restoredMember{peerRevision: 1, stockPeer: true}, Outvoted},
		"they know its old log":  {restoredMember{peerRevision: 1, startingMember: startingMember{rolledBack: true}}, Outvoted},
	} {
		marker := filepath.Join(t.TempDir(), "marker")
		if got := tc.member.exit(t, marker, true); got != tc.want {
			t.Errorf("%s: the member exits because %q, want %q", name, got, tc.want)
		}

		later := restoredMember{peerRevision: 1000}
		if got := later.exit(t, marker, false); got != tc.want {
			t.Errorf("%s: its next process exits because %q, want %q", name, got, tc.want)
		}
	}
}
