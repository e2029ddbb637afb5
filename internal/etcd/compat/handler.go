package compat

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"path"
	"strings"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/transport/snapshot"
)

const (
	// maxPosted limits the size of a posted message, which may contain a whole snapshot.
	maxPosted = 1 << 30
	// minEntrySize is the smallest encoded size of a valid entry: a term and an index with their
	// tags.
	minEntrySize = 6
)

// handler returns the handler of rafthttp's endpoints.
func (fb *fallback) handler() http.Handler {
	fb.raftMu.Lock()
	stock := fb.stock.Handler()
	fb.raftMu.Unlock()

	inner := fb.authenticatePosts(fb.addSender(stock))
	mux := http.NewServeMux()
	mux.Handle("/", inner)
	mux.Handle(rafthttp.RaftStreamPrefix+"/", fb.rejectStreams(inner))
	return mux
}

// peerURLsHeader holds the URLs at which the sender of a request can be reached.
const peerURLsHeader = "X-PeerURLs"

// addSender adds the sender of a request as a remote, so that raft can answer a member that it does not
// know yet. rafthttp's handlers would do the same, but without holding raftMu. They therefore get the
// request without the sender's URLs.
func (fb *fallback) addSender(inner http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		announced := r.Header.Get(peerURLsHeader)
		if announced == "" {
			inner.ServeHTTP(w, r)
			return
		}

		from, idErr := types.IDFromString(r.Header.Get("X-Server-From"))
		urls := strings.Split(announced, ",")
		_, urlErr := types.NewURLs(urls) // AddRemote panics on an invalid URL.
		sameCluster := r.Header.Get("X-Etcd-Cluster-ID") == fb.stock.ClusterID.String()
		isUnknown := idErr == nil && from != fb.stock.ID && fb.link(from) == nil
		if isUnknown && urlErr == nil && sameCluster && !fb.host.Raft.IsIDRemoved(uint64(from)) {
			fb.AddRemote(from, urls)
		}

		r = r.Clone(r.Context())
		r.Header.Del(peerURLsHeader)
		inner.ServeHTTP(w, r)
	})
}

// authenticatePosts checks each posted message before rafthttp processes it or writes its snapshot
// to disk.
func (fb *fallback) authenticatePosts(inner http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.Header.Get("X-Etcd-Cluster-ID") != fb.stock.ClusterID.String() {
			inner.ServeHTTP(w, r) // rafthttp rejects a post from another cluster itself.
			return
		}

		m, err := readPost(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		// The header takes precedence, because a forwarded proposal may name another member in From.
		from := types.ID(m.GetFrom())
		if id, err := types.IDFromString(r.Header.Get("X-Server-From")); err == nil {
			from = id
		}
		if err := fb.admitPost(m, from, r.RemoteAddr); err != nil {
			refusal{error: err}.WriteTo(w)
			return
		}

		// This status stops a removed member that cannot open a new connection to learn of its removal.
		// etcd's server means to send it too, but rafthttp turns the server's error into status 500.
		if fb.host.Raft.IsIDRemoved(uint64(from)) {
			http.Error(w, "the sender has been removed from the cluster", http.StatusForbidden)
			return
		}

		if r.URL.Path == rafthttp.RaftPrefix && from != types.ID(m.GetFrom()) {
			fb.serveForwarded(w, r, from, m)
			return
		}
		inner.ServeHTTP(w, r)
	})
}

// serveForwarded processes a post in which the member from forwards another member's message. rafthttp's
// handler would not tell who has posted it.
func (fb *fallback) serveForwarded(w http.ResponseWriter, r *http.Request, from types.ID, m *raftpb.Message) {
	w.Header().Set("X-Etcd-Cluster-ID", fb.stock.ClusterID.String())

	// As in rafthttp, a proposal keeps waiting for a leader after the post has timed out.
	if err := fb.processFrom(context.WithoutCancel(r.Context()), from, m); err != nil {
		http.Error(w, "process forwarded raft message: "+err.Error(), http.StatusInternalServerError)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// rejectStreams rejects rafthttp streams from peers with which rafthttp is not in use. Those peers
// keep dialing, and rafthttp would log a warning about an unknown peer each time.
func (fb *fallback) rejectStreams(inner http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, err := types.IDFromString(path.Base(r.URL.Path))
		sameCluster := r.Header.Get("X-Etcd-Cluster-ID") == fb.stock.ClusterID.String()
		if err != nil || !sameCluster || fb.admitStream(r.Context(), from) {
			inner.ServeHTTP(w, r)
			return
		}

		// The dialer checks the version before it looks at the status.
		w.Header().Set("X-Etcd-Cluster-ID", fb.stock.ClusterID.String())
		w.Header().Set("X-Server-Version", version.Version)
		http.Error(w, "this member does not use rafthttp with the sender", http.StatusNotFound)
	})
}

// readPost decodes the message in a request, and restores the body so that it can be read again.
func readPost(r *http.Request) (*raftpb.Message, error) {
	var head bytes.Buffer
	body := io.TeeReader(r.Body, &head)
	size := uint64(maxPosted + 1)

	// A snapshot's body holds the message's length, the message, and then the database.
	if r.URL.Path == rafthttp.RaftSnapshotPrefix {
		if err := binary.Read(body, binary.BigEndian, &size); err != nil {
			return nil, fmt.Errorf("read length of posted snapshot message: %w", err)
		}
		if size > snapshot.MaxMessage {
			return nil, fmt.Errorf("posted snapshot message of %d bytes exceeds the limit of %d",
				size, snapshot.MaxMessage)
		}
	}

	b, err := io.ReadAll(io.LimitReader(body, int64(size)))
	if err != nil {
		return nil, fmt.Errorf("read posted message: %w", err)
	}
	if len(b) > maxPosted {
		return nil, fmt.Errorf("posted message exceeds the limit of %d bytes", maxPosted)
	}

	m, err := wire.Unmarshal(b, wire.MaxNested+len(b)/minEntrySize)
	if err != nil {
		return nil, fmt.Errorf("decode posted message: %w", err)
	}

	r.Body = struct {
		io.Reader
		io.Closer
	}{Reader: io.MultiReader(&head, r.Body), Closer: r.Body}
	return m, nil
}

// A refusal is a rejection that rafthttp can write as an HTTP response. It uses status 409,
// because 403 would tell the sender that it has been removed from the cluster.
type refusal struct{ error }

// WriteTo writes the error as the response.
func (e refusal) WriteTo(w http.ResponseWriter) { http.Error(w, e.Error(), http.StatusConflict) }

// Unwrap returns the reason for the rejection.
func (e refusal) Unwrap() error { return e.error }
