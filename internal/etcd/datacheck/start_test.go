package datacheck

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/datacheck"
)

// A startingMember is the server and transport of member 1, whose peers 2 and 3 have answered in the same way.
type startingMember struct {
	Server
	Transport

	peers      []datacheck.Peer
	relation   datacheck.Relation
	diverged   bool
	rolledBack bool
	applied    uint64

	exited bool
}

func (s *startingMember) Leader() types.ID                   { return 1 }
func (s *startingMember) RespondingSince(types.ID) time.Time { return time.Now() }
func (s *startingMember) AppliedIndex() uint64               { return s.applied }
func (s *startingMember) DVRevision() int64                  { return 1 }
func (s *startingMember) RolledBack() bool                   { return s.rolledBack }
func (s *startingMember) StoppingNotify() <-chan struct{}    { return nil }

func (s *startingMember) DataCheckState() datacheck.State {
	state := datacheck.State{Voter: true, Diverged: s.diverged}
	for _, p := range s.peers {
		p.Publishes = true
		p.Relation = s.relation
		state.Peers = append(state.Peers, p)
	}
	return state
}

func (s *startingMember) verifier(marker string, restored bool, replayTo uint64) *verifier {
	s.peers = []datacheck.Peer{{ID: 2, Voter: true}, {ID: 3, Voter: true}}

	cfg := Config{Logger: zap.NewNop(), Server: s, Store: &fakeDatabase{}, Transport: s}
	cfg.Start = &StartConfig{SuspectFile: marker, Diverged: func(Divergence) { s.exited = true }}
	return newVerifier(cfg, restored, replayTo)
}

func runVerifier(t *testing.T, v *verifier) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	v.run(ctx)
}

// This checks H8.
func TestMemberExitsOnlyIfRestoredOrRolledBackAndOutvoted(t *testing.T) {
	const (
		equal     = datacheck.Equal
		different = datacheck.Different
	)
	for name, tc := range map[string]struct {
		member     startingMember
		restored   bool
		readyIndex uint64

		wantExit, wantVerified, wantMarker bool
	}{
		"equal":                   {member: startingMember{relation: equal}, wantVerified: true},
		"restored and equal":      {member: startingMember{relation: equal}, restored: true, wantVerified: true},
		"equal before a snapshot": {member: startingMember{relation: equal}, readyIndex: 100},
		"outvoted":                {member: startingMember{relation: different, diverged: true}},
		"restored, no majority":   {member: startingMember{relation: different}, restored: true, wantMarker: true},
		"restored and outvoted": {
			member:   startingMember{relation: different, diverged: true},
			restored: true, wantExit: true, wantMarker: true,
		},
		"rolled back and outvoted": {
			member:   startingMember{relation: different, diverged: true, rolledBack: true},
			wantExit: true, wantMarker: true,
		},
	} {
		marker := filepath.Join(t.TempDir(), "marker")
		synctest.Test(t, func(t *testing.T) {
			v := tc.member.verifier(marker, tc.restored, 0)
			go v.awaitVerdict(tc.readyIndex)
			runVerifier(t, v)

			_, err := os.Stat(marker)
			marked := err == nil
			verified := chans.IsClosed(v.verified)
			if tc.member.exited != tc.wantExit || verified != tc.wantVerified || marked != tc.wantMarker {
				t.Errorf("%s: exited %v, verified %v, marked %v", name, tc.member.exited, verified, marked)
			}
			time.Sleep(maxClientDelay)
		})
	}
}

func TestClientsWaitOnlyAtSuspect(t *testing.T) {
	for name, tc := range map[string]struct {
		marker   []byte
		restored bool
		want     time.Duration
	}{
		"ordinary":        {},
		"restored":        {restored: true, want: maxClientDelay},
		"restored before": {marker: []byte{}, want: maxClientDelay},
		"diverged before": {marker: []byte("diverged"), want: maxClientDelay},
	} {
		marker := filepath.Join(t.TempDir(), "marker")
		if tc.marker != nil {
			if err := os.WriteFile(marker, tc.marker, 0o600); err != nil {
				t.Fatal(err)
			}
		}

		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			new(startingMember).verifier(marker, tc.restored, 0).awaitVerdict(0)
			if waited := time.Since(began); waited != tc.want {
				t.Errorf("%s: clients wait for %v, want %v", name, waited, tc.want)
			}
		})
	}
}

func TestMemberIsJudgedOnlyAfterReplayingItsLog(t *testing.T) {
	for applied, want := range map[uint64]bool{9: false, 10: true} {
		marker := filepath.Join(t.TempDir(), "marker")
		synctest.Test(t, func(t *testing.T) {
			s := &startingMember{relation: datacheck.Different, diverged: true, applied: applied}
			runVerifier(t, s.verifier(marker, true, 10))
			if s.exited != want {
				t.Errorf("at index %d of 10, exited is %v", applied, s.exited)
			}
		})
	}
}

// A memberWithStalledPeer starts next to member 3, which runs stock etcd and answers no request. Member 2
// agrees with it from agreesAt on.
type memberWithStalledPeer struct {
	*startingMember
	agreesAt time.Time
	requests atomic.Int32
}

func (s *memberWithStalledPeer) RespondingSince(types.ID) time.Time { return time.Unix(1, 0) }
func (s *memberWithStalledPeer) DVPeerClient() *http.Client         { return new(http.Client) }
func (s *memberWithStalledPeer) Cluster() api.Cluster               { return anyCluster{} }

func (s *memberWithStalledPeer) DataCheckCompared(fabric.MemberID, datacheck.Relation) {}

func (s *memberWithStalledPeer) DataCheckState() datacheck.State {
	peers := []datacheck.Peer{{ID: 2, Voter: true, Publishes: true}, {ID: 3, Voter: true}}
	if time.Now().After(s.agreesAt) {
		peers[0].Relation = datacheck.Equal
	}
	return datacheck.State{Voter: true, Peers: peers}
}

func (s *memberWithStalledPeer) DVPeerHashKV(
	ctx context.Context, _ *http.Client, _ string, _ int64,
) (*pb.HashKVResponse, error) {
	s.requests.Add(1)
	<-ctx.Done()
	return nil, ctx.Err()
}

// anyCluster has a member for every ID.
type anyCluster struct{ api.Cluster }

func (anyCluster) Member(id types.ID) *membership.Member {
	return &membership.Member{ID: id, RaftAttributes: membership.RaftAttributes{PeerURLs: []string{"http://peer"}}}
}

func TestStalledStockPeerDoesNotDelayVerdict(t *testing.T) {
	marker := filepath.Join(t.TempDir(), "marker")
	synctest.Test(t, func(t *testing.T) {
		s := &memberWithStalledPeer{startingMember: new(startingMember), agreesAt: time.Now().Add(2 * replyTime)}
		v := s.verifier(marker, true, 0)
		v.cfg.Server = s
		v.cfg.Transport = s

		go v.awaitVerdict(0)
		runVerifier(t, v)
		if delay := time.Since(s.agreesAt); delay > replyTime || s.requests.Load() != 1 {
			t.Errorf("the verdict came %v after a majority agreed, with %d requests to the stalled peer",
				delay, s.requests.Load())
		}
	})
}
