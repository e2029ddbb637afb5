package datacheck

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/datacheck"
)

const (
	// readTimeout limits a linearizable read at a peer, and hashTimeout limits a comparison, which reads the
	// whole database.
	readTimeout = 2 * time.Second
	hashTimeout = 10 * time.Minute
	// maxResponse limits the size of a peer's response. etcd's client for HashKV has no limit of its own.
	maxResponse = 4 << 10

	// The pause between two comparisons with a peer is the time since the first one divided by hashBackoff,
	// within minHashPause and maxHashPause. A difference may last for months.
	hashBackoff  = 4
	minHashPause = 250 * time.Millisecond
	maxHashPause = 5 * time.Minute

	// currentRevision asks HashKV for the peer's own revision.
	currentRevision = 0

	// downgradePath is the only endpoint of etcd's peer API that makes a linearizable read.
	downgradePath = "/downgrade/enabled"
)

// A hashSchedule spaces the comparisons with one peer.
type hashSchedule struct {
	first time.Time
	next  time.Time
	done  chan struct{} // closed when the running comparison ends; nil if none runs
}

// pollHash starts a comparison with a peer if one is due, and reports whether the last one has ended since
// the previous call. It does not wait, because a stalled peer must not delay the verdict of the others.
func (v *verifier) pollHash(ctx context.Context, peer fabric.MemberID) (ended bool) {
	s := v.hashes[peer]
	if s == nil {
		s = &hashSchedule{first: time.Now()}
		v.hashes[peer] = s
	}

	switch {
	case s.done == nil && !time.Now().Before(s.next):
		done := make(chan struct{})
		s.done = done
		v.hashing.Go(func() {
			defer close(done)
			v.cfg.Transport.DataCheckCompared(peer, v.compareHashKV(ctx, peer))
		})

	case chans.IsClosed(s.done):
		pause := min(max(time.Since(s.first)/hashBackoff, minHashPause), maxHashPause)
		s.next = time.Now().Add(pause)
		s.done = nil
		return true
	}
	return false
}

// compareHashKV compares this member with a peer as etcd's own corruption check does. The member must
// have caught up.
func (v *verifier) compareHashKV(ctx context.Context, peer fabric.MemberID) datacheck.Relation {
	ctx, cancel := context.WithTimeout(ctx, hashTimeout)
	defer cancel()

	revision := v.cfg.Server.DVRevision()
	theirs, err := v.peerHash(ctx, peer, revision)

	// The peer may merely be slow. After a linearizable read, it has applied every entry that this
	// member had applied.
	if errors.Is(err, rpctypes.ErrFutureRev) && v.catchUp(ctx, peer) {
		theirs, err = v.peerHash(ctx, peer, revision)
		if errors.Is(err, rpctypes.ErrFutureRev) {
			v.cfg.Logger.Warn("this member has a revision that a peer does not reach with the same entries",
				zap.Int64("revision", revision), zap.Stringer("remote-peer-id", peer))
			return datacheck.Different
		}
	}
	if err != nil {
		return datacheck.Unknown
	}

	// The hashes cover the history since the last compaction, so that must be the same for both.
	kv := v.cfg.Server.KV()
	ours, _, err := kv.HashStorage().HashByRev(revision)
	if err != nil || ours.CompactRevision != theirs.CompactRevision {
		return datacheck.Unknown
	}

	if ours.Hash == theirs.Hash {
		// This member may lack the peer's last changes, unless both have made the same ones since it caught up.
		if theirs.GetHeader().GetRevision() == revision || revision > v.readyRevision {
			return datacheck.Equal
		}
		return datacheck.Unknown
	}

	// If there are no keys, the hash depends on the progress of a running compaction and proves nothing.
	r, err := kv.Range(ctx, []byte{0}, []byte{}, mvcc.RangeOptions{Rev: revision, Limit: 1, FastKeysOnly: true})
	if err == nil && (len(r.KVs) > 0 || ours.CompactRevision <= 0) {
		return datacheck.Different
	}
	return datacheck.Unknown
}

// peersAgree reports whether HashKV shows that two peers have the same data.
func (v *verifier) peersAgree(ctx context.Context, a, b fabric.MemberID) bool {
	return v.hasDataOf(ctx, a, b) && v.hasDataOf(ctx, b, a)
}

// hasDataOf reports whether a peer has all data of the peer source.
func (v *verifier) hasDataOf(ctx context.Context, peer, source fabric.MemberID) bool {
	ctx, cancel := context.WithTimeout(ctx, hashTimeout)
	defer cancel()

	want, err := v.peerHash(ctx, source, currentRevision)
	if err != nil || !v.catchUp(ctx, peer) {
		return false
	}
	got, err := v.peerHash(ctx, peer, want.GetHeader().GetRevision())
	return err == nil && got.Hash == want.Hash && got.CompactRevision == want.CompactRevision
}

var errNoURL = errors.New("the peer has no URL")

// peerHash asks a peer for its hash, at the first of its URLs that answers.
func (v *verifier) peerHash(ctx context.Context, peer fabric.MemberID, revision int64) (*pb.HashKVResponse, error) {
	err := errNoURL
	for _, url := range v.urls(peer) {
		var resp *pb.HashKVResponse
		resp, err = v.cfg.Server.DVPeerHashKV(ctx, v.client(), url, revision)

		answered := err == nil || errors.Is(err, rpctypes.ErrFutureRev) || errors.Is(err, rpctypes.ErrCompacted)
		if answered {
			return resp, err
		}
	}
	return nil, err
}

// catchUp makes a peer perform a linearizable read, and reports whether it did.
func (v *verifier) catchUp(ctx context.Context, peer fabric.MemberID) bool {
	reads := func(url string) bool { return v.get(ctx, url+downgradePath) }
	return slices.ContainsFunc(v.urls(peer), reads)
}

func (v *verifier) get(ctx context.Context, url string) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}
	resp, err := v.client().Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

func (v *verifier) urls(peer fabric.MemberID) []string {
	if m := v.cfg.Server.Cluster().Member(types.ID(peer)); m != nil {
		return m.PeerURLs
	}
	return nil
}

// client returns the client for all requests to peers.
func (v *verifier) client() *http.Client {
	client := *v.cfg.Server.DVPeerClient()
	client.Transport = limitedTransport{next: client.Transport}
	return &client
}

// A limitedTransport limits response bodies to maxResponse.
type limitedTransport struct{ next http.RoundTripper }

func (t limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxResponse)
	return resp, nil
}
