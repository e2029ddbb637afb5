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
	// maxMessage limits the size of a JSON request or response.
	maxMessage = 4 << 10
)

// A request is what one member's checker sends to another. The response is a sample (the peer's
// indexes and revisions), or a digest (checksums) if the request has a query.
type request struct {
	Cluster, From, To types.ID
	Query             *query `json:",omitempty"`
}

// errNoChecker means that the peer is unmodified etcd, or runs with --dv-rollback=off.
var errNoChecker = errors.New("the peer does not support the database comparison, or has it disabled")

// ServeHTTP answers the requests of other members' checkers.
func (c *Checker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var req request
	if err := json.NewDecoder(io.LimitReader(r.Body, maxMessage)).Decode(&req); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if req.Cluster != c.server.Cluster().ID() || req.To != c.server.MemberID() || c.server.IsIDRemoved(uint64(req.From)) {
		http.Error(w, "the request is for another member or cluster, or its sender was removed", http.StatusPreconditionFailed)
		return
	}
	var response any
	var err error
	done := make(chan struct{})
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	// GoAttach keeps the server from closing its database until this function has returned.
	c.server.GoAttach(func() {
		defer close(done)
		response, err = c.answer(ctx, req.Query)
	})
	select {
	case <-done:
	case <-c.server.StoppingNotify():
		http.Error(w, "the server is stopping", http.StatusServiceUnavailable)
		return
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	_ = json.NewEncoder(w).Encode(response) // on failure, the peer retries
}

func (c *Checker) answer(ctx context.Context, q *query) (any, error) {
	if q == nil {
		return c.sample(), nil
	}
	if q.AllKeys {
		if !acquire(ctx, c.answering) {
			return nil, ctx.Err()
		}
		defer func() { <-c.answering }()
	}
	return c.digest(ctx, *q)
}

func acquire(ctx context.Context, semaphore chan struct{}) bool {
	select {
	case semaphore <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// ask sends a request to one of a peer's URLs.
func (c *Checker) ask(ctx context.Context, to types.ID, url string, q *query, response any) error {
	timeout := requestTimeout
	if q != nil && q.AllKeys {
		timeout = scanTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	body, err := json.Marshal(request{c.server.Cluster().ID(), c.server.MemberID(), to, q})
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url+c.cfg.Path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := c.server.DVPeerClient().Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	switch body, err = io.ReadAll(io.LimitReader(resp.Body, maxMessage)); {
	case err != nil:
		return err
	case resp.StatusCode == http.StatusNotFound:
		return errNoChecker
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return json.Unmarshal(body, response)
}

// compareWith compares this member with a peer, through the first of its URLs that answers.
func (c *Checker) compareWith(ctx context.Context, peer *membership.Member) finding {
	for _, url := range peer.PeerURLs {
		x := exchange{before: c.sample(), strict: c.cfg.Strict, alarms: c.cfg.Alarms}
		switch err := c.ask(ctx, peer.ID, url, nil, &x.peer); {
		case err == nil:
			return c.compareDigests(ctx, url, &x)
		case errors.Is(err, errNoChecker):
			return c.compareHashKV(ctx, peer.ID, url)
		}
	}
	return finding{peer: peer.ID, result: unreachable}
}

// scansAll reports whether verifying the database requires comparing all keys with a peer.
// Otherwise comparing the recent changes is enough.
func (c *Checker) scansAll() bool { return c.cfg.Strict || c.suspect.Load() }

// compareDigests fetches and compares the checksums of both databases, and returns the result.
// x.before and x.peer must be set. It reads the whole database only if all cheaper comparisons
// match.
func (c *Checker) compareDigests(ctx context.Context, url string, x *exchange) finding {
	if x.query = common(x.before, x.peer); x.before.Ready {
		x.readyRevision = c.readyRevision
	}
	fetch := func() bool {
		asked := make(chan error, 1)
		go func() { asked <- c.ask(ctx, x.peer.Member, url, &x.query, &x.theirs) }()
		var err error
		x.ours, err = c.digest(ctx, x.query)
		return errors.Join(err, <-asked) == nil
	}
	fetched := fetch()
	x.after = c.sample()
	if !fetched {
		return x.undecided()
	}
	f := x.compare()
	if f.result != equal || !c.scansAll() {
		return f
	}
	if f.result = undecided; !acquire(ctx, c.asking) {
		return f
	}
	defer func() { <-c.asking }()
	// Reuse the log checksum from the first comparison, because the log may have been compacted by
	// the time the full scan finishes.
	entry := x.ours.Entry
	if x.query.AllKeys = true; !fetch() {
		return f
	}
	x.ours.Entry, x.theirs.Entry = entry, entry
	return x.compare()
}

// compareHashKV compares this member with a peer that has no checker, as etcd's own corruption check does. That stalls the peer's
// backend while it reads, so only a member that has to compare all keys does it.
func (c *Checker) compareHashKV(ctx context.Context, peer types.ID, url string) finding {
	f, self := finding{peer: peer, result: undecided, hashOnly: true}, c.sample()
	if !self.Ready || !c.scansAll() || !acquire(ctx, c.asking) {
		return f
	}
	defer func() { <-c.asking }()
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	theirs, err := c.server.DVPeerHashKV(ctx, url, self.Revision)
	// The peer may merely be slow. After a linearizable read, it has applied every entry that this member had applied.
	if errors.Is(err, rpctypes.ErrFutureRev) && c.catchUp(ctx, url) {
		if theirs, err = c.server.DVPeerHashKV(ctx, url, self.Revision); errors.Is(err, rpctypes.ErrFutureRev) {
			f.result, f.why = different, fmt.Sprintf("this member has revision %d, which member %s does not reach with the same entries", self.Revision, peer)
		}
	}
	if err != nil {
		return f
	}
	kv := c.server.KV()
	ours, _, err := kv.HashStorage().HashByRev(self.Revision)
	if err != nil || ours.CompactRevision != theirs.CompactRevision {
		return f
	}
	if ours.Hash == theirs.Hash {
		if theirs.GetHeader().GetRevision() == self.Revision || self.Revision > c.readyRevision {
			f.result = equal
		}
		return f
	}
	// If there are no keys, the hash depends on the progress of a running compaction and proves
	// nothing.
	if r, err := kv.Range(ctx, []byte{0}, []byte{}, mvcc.RangeOptions{Rev: self.Revision, Limit: 1}); err == nil && (len(r.KVs) > 0 || ours.CompactRevision <= 0) {
		f.result, f.why = different, fmt.Sprintf("member %s has a different hash at revision %d", peer, self.Revision)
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
	resp, err := c.server.DVPeerClient().Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}
