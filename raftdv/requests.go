package raftdv

import (
	"errors"
	"net/http"
	"strings"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/engine"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/raftdv/internal/bootstrap"
	"github.com/raftdv/dv/raftdv/internal/peerhttp"
)

// RoundTripper returns a round tripper for HTTP requests to peer URLs. A request takes the same
// route as raft's messages, including relays, and is served by the handler that the peer has passed
// to [Transport.HandleRequests]. Requests to a peer that no fabric reaches, and to other URLs, are
// passed to direct.
//
// Requests and responses are buffered. They are limited to 1 MiB and 127 MiB. A request survives a
// change from one fabric to another. If the peer restarts, or the route changes between a fabric and
// none, a GET is repeated and any other request fails at once; the peer may have served it.
func (t *Transport) RoundTripper(direct http.RoundTripper) http.RoundTripper {
	return roundTripper{t, direct}
}

// HandleRequests sets the handler for requests that peers send with [Transport.RoundTripper].
// It is normally the handler of the peer listener. Until it is set, requests fail with status 503.
func (t *Transport) HandleRequests(h http.Handler) { t.requestHandler.Store(&h) }

type roundTripper struct {
	t      *Transport
	direct http.RoundTripper
}

func (r roundTripper) RoundTrip(req *http.Request) (*http.Response, error) {
	target := req.URL.String()
	for _, p := range r.t.peers.all() {
		for _, u := range p.control.URLs() {
			if strings.HasPrefix(target, u+"/") {
				return p.requests.RoundTrip(req, r.direct)
			}
		}
	}
	return r.direct.RoundTrip(req)
}

func (t *Transport) serveRequest(w http.ResponseWriter, r *http.Request) {
	h := t.requestHandler.Load()
	if h == nil {
		http.Error(w, "member "+t.ID.String()+" does not serve requests yet", http.StatusServiceUnavailable)
		return
	}
	(*h).ServeHTTP(w, r)
}

func (p *peer) receiveHTTP(f *fabric.Frame) error {
	err := p.requests.Receive(f)
	if errors.Is(err, peerhttp.ErrBusy) {
		return &wire.RefusedError{From: p.member, Reason: wire.RefusedBusy, Err: err}
	}
	return err
}

// routeRequests tells each peer's link its current route. Only watch calls it, so that an older
// route never overwrites a newer one.
func (t *Transport) routeRequests() {
	for _, p := range t.peers.all() {
		p.requests.SetRoute(p.requestRoute())
	}
}

func (p *peer) requestRoute() peerhttp.Route {
	port := p.t.driver.port(p, func(e *engine.Engine, id fabric.MemberID) int { return e.AnswerPort(id, 0) })
	if port == nil || p.paused.Load() {
		return peerhttp.Route{}
	}
	// The stream fabric has one connection for each direction, and the response needs the other one.
	twoWay := port.name != FabricStream || p.control.Dialled() || p.control.Relayed()
	return peerhttp.Route{
		Port: port.port, Incarnation: p.incarnation(),
		Serves: twoWay && p.route.Load() >= 0 && p.said().Features&bootstrap.FeatureRequests != 0,
	}
}
