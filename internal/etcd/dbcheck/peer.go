package dbcheck

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
)

const (
	// requestTimeout limits an ordinary request, and scanTimeout limits a request that reads the
	// whole database.
	requestTimeout = 2 * time.Second
	scanTimeout    = 10 * time.Minute
	// downgradePath is the only endpoint of etcd's peer API that makes a linearizable read.
	downgradePath = "/downgrade/enabled"
)

// errNoChecker means that the peer is unmodified etcd, or runs with --dv-rollback=off.
var errNoChecker = errors.New("the peer does not support the database comparison, or has it disabled")

// scans reports whether q, which may be nil, reads the whole database.
func (q *query) scans() bool { return q != nil && q.AllKeys }

// timeout returns the time limit of a request with the query q, which may be nil.
func (q *query) timeout() time.Duration {
	if q.scans() {
		return scanTimeout
	}
	return requestTimeout
}

// client returns the client for all requests to peers.
func (c *Checker) client() *http.Client {
	client := *c.server.DVPeerClient()
	client.Transport = limitedTransport{next: client.Transport}
	return &client
}

// ask sends a request to one of a peer's URLs.
func (c *Checker) ask(ctx context.Context, to types.ID, url string, q *query, response message) error {
	ctx, cancel := context.WithTimeout(ctx, q.timeout())
	defer cancel()

	body, err := json.Marshal(request{Cluster: c.server.Cluster().ID(), From: c.server.MemberID(), To: to, Query: q})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url+c.cfg.Path, bytes.NewReader(body))
	if err != nil {
		return err
	}

	resp, err := c.client().Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	switch resp.StatusCode {
	case http.StatusOK:
		return decode(resp.Body, response)
	case http.StatusNotFound:
		err = errNoChecker
	default:
		err = fmt.Errorf("member %s responded with %s", to, resp.Status)
	}
	_, _ = io.Copy(io.Discard, resp.Body) // Reading the body lets the client reuse the connection.
	return err
}

// compareWith compares this member with a peer, through the first of its URLs that answers. If scan
// is true, the two are equal only if all their keys are. Canceling scanCtx aborts only that part.
func (c *Checker) compareWith(ctx, scanCtx context.Context, peer *membership.Member, scan bool) finding {
	for _, url := range peer.PeerURLs {
		x := exchange{before: c.sample()}
		err := c.ask(ctx, peer.ID, url, nil, &x.peer)

		var f finding
		switch {
		case err == nil && x.peer.Member == peer.ID:
			f = c.compareRecent(ctx, url, &x)
			if scan && f.result == equal {
				f = c.compareAllKeys(scanCtx, url, &x)
			}
		case errors.Is(err, errNoChecker):
			f = finding{peer: peer.ID, result: undecided, hashOnly: true}
			if scan {
				f = c.compareHashKV(scanCtx, peer.ID, url)
			}
		default:
			continue
		}
		f.url = url
		return f
	}
	return finding{peer: peer.ID, result: unreachable}
}

// fetchDigests stores both members' checksums for x.query in x.
func (c *Checker) fetchDigests(ctx context.Context, url string, x *exchange) (err error) {
	asked := make(chan error, 1)
	go func() { asked <- c.ask(ctx, x.peer.Member, url, &x.query, &x.theirs) }()
	x.ours, err = c.digest(ctx, x.query)
	return errors.Join(err, <-asked)
}

// compareRecent compares the logs, the counters and the recent changes. x.before and x.peer must be set.
func (c *Checker) compareRecent(ctx context.Context, url string, x *exchange) finding {
	x.query = common(x.before, x.peer)
	if c.fetchDigests(ctx, url, x) != nil {
		f := x.undecided()
		f.result = unreachable // An undecided peer would count toward letting this member lead.
		return f
	}
	x.after = c.sample()
	return x.compare()
}

// compareAllKeys continues an exchange in which compareRecent has found the members equal.
func (c *Checker) compareAllKeys(ctx context.Context, url string, x *exchange) finding {
	failed := x.undecided()
	failed.sameLog = true
	if !acquire(ctx, c.asking) {
		return failed
	}
	defer func() { <-c.asking }()

	// Reuse the log checksum from the first comparison, because the log may have been compacted by
	// the time the full scan finishes.
	entry := x.ours.Entry
	x.query.AllKeys = true
	if c.fetchDigests(ctx, url, x) != nil {
		return failed
	}
	x.ours.Entry = entry
	x.theirs.Entry = entry

	f := x.compare()
	f.scanned = true
	return f
}

// compareHashKV compares this member with a peer that has no checker, as etcd's own corruption check
// does. That stalls the peer's backend while it reads, so only a member that has to compare all keys
// does it.
func (c *Checker) compareHashKV(ctx context.Context, peer types.ID, url string) finding {
	f := finding{peer: peer, result: undecided, hashOnly: true}
	self := c.sample()
	if !self.Ready || !acquire(ctx, c.asking) {
		return f
	}
	defer func() { <-c.asking }()

	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	theirs, err := c.server.DVPeerHashKV(ctx, c.client(), url, self.Revision)

	// The peer may merely be slow. After a linearizable read, it has applied every entry that this
	// member had applied.
	if errors.Is(err, rpctypes.ErrFutureRev) && c.catchUp(ctx, url) {
		theirs, err = c.server.DVPeerHashKV(ctx, c.client(), url, self.Revision)
		if errors.Is(err, rpctypes.ErrFutureRev) {
			f.result = different
			f.why = fmt.Sprintf("this member has revision %d, which member %s does not reach with the same entries",
				self.Revision, peer)
		}
	}
	if err != nil {
		return f
	}

	// The hashes cover the history since the last compaction, so that must be the same for both.
	kv := c.server.KV()
	ours, _, err := kv.HashStorage().HashByRev(self.Revision)
	if err != nil || ours.CompactRevision != theirs.CompactRevision {
		return f
	}
	if ours.Hash == theirs.Hash {
		if theirs.GetHeader().GetRevision() == self.Revision || self.Revision > self.ReadyRevision {
			f.result = equal
		}
		return f
	}

	// If there are no keys, the hash depends on the progress of a running compaction and proves
	// nothing.
	r, err := kv.Range(ctx, []byte{0}, []byte{}, mvcc.RangeOptions{Rev: self.Revision, Limit: 1})
	if err == nil && (len(r.KVs) > 0 || ours.CompactRevision <= 0) {
		f.result = different
		f.why = fmt.Sprintf("member %s has a different hash at revision %d", peer, self.Revision)
	}
	return f
}

// catchUp makes a peer perform a linearizable read, and reports whether it did.
func (c *Checker) catchUp(ctx context.Context, url string) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+downgradePath, nil)
	if err != nil {
		return false
	}
	resp, err := c.client().Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}
