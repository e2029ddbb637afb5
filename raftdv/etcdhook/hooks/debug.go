package hooks

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/internal/base/limit"
	"github.com/raftdv/dv/internal/etcd/health"
	"github.com/raftdv/dv/raftdv/status"
)

var (
	errNeedsTLS  = errors.New("the member's clients use TLS, so its state is served only with TLS: use a client URL")
	errNeedsUser = errors.New("authentication is on, only users may read this: send a valid token or client certificate")
)

// HandleDebug registers the debug page on mux, and calls [Member.HandleServing]. The patched server calls it only for
// the client listeners. The page shows the members' addresses, so it must be no easier to reach than etcd's member
// list, and it requires the same credentials.
//
// The admin API must not be served here. These listeners often need no credentials, and gRPC buffers a
// request without limit if it arrives through an HTTP handler.
func (m *Member) HandleDebug(mux *http.ServeMux) {
	page := &debugPage{
		server:           m.server,
		state:            status.DebugHandler(m.transport.State),
		checkConnections: m.transport.CheckConnections,
		needsTLS:         slices.ContainsFunc(m.server.Config().ClientURLs, usesTLS),
	}
	mux.Handle(status.DebugPath, limit.Handler(page, limit.RequestTimeout))
	m.HandleServing(mux)
}

// HandleServing registers the check for load balancers on mux. It is as public as etcd's own, so the patched server
// also calls it for the metrics listeners.
func (m *Member) HandleServing(mux *http.ServeMux) {
	mux.Handle(health.ServingPath, limit.Handler(m.supervisor, limit.RequestTimeout))
}

func usesTLS(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" }

// A debugPage serves the state of the member to the callers that may read it.
type debugPage struct {
	server           Server
	state            http.Handler
	checkConnections func()
	// needsTLS keeps a plain listener from bypassing the check of client certificates.
	needsTLS bool
}

func (p *debugPage) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if p.needsTLS && r.TLS == nil {
		http.Error(w, errNeedsTLS.Error(), http.StatusForbidden)
		return
	}

	if _, err := permitUsers(p.server)(p.callContext(r)); err != nil {
		w.Header().Set("WWW-Authenticate", "Bearer")
		http.Error(w, errNeedsUser.Error(), http.StatusUnauthorized)
		return
	}

	if r.URL.Query().Has(status.CheckConnectionsQuery) {
		p.checkConnections()
	}
	p.state.ServeHTTP(w, r)
}

// callContext returns the context that a gRPC call with the credentials of r would have.
func (p *debugPage) callContext(r *http.Request) context.Context {
	md := metadata.MD{}
	if token := r.Header.Get("Authorization"); token != "" && !p.isFromFuture(token) {
		md.Set(rpctypes.TokenFieldNameGRPC, token)
	}

	ctx := metadata.NewIncomingContext(r.Context(), md)
	if r.TLS != nil {
		ctx = peer.NewContext(ctx, &peer.Peer{AuthInfo: credentials.TLSInfo{State: *r.TLS}})
	}
	return ctx
}

// isFromFuture reports whether token is one of etcd's simple tokens, and its login, which follows the
// log index that it names, has not been applied. etcd keeps a waiter for each such index even after the
// request has ended, so made-up tokens would fill the member's memory.
func (p *debugPage) isFromFuture(token string) bool {
	_, suffix, _ := strings.Cut(token, ".")
	index, err := strconv.ParseUint(suffix, 10, 64)
	return err == nil && index >= p.server.AppliedIndex()
}
