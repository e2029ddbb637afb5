package transport

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/transport/peerhttp"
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
	return roundTripper{peers: &t.peers, driver: &t.driver, direct: direct}
}

// HandleRequests sets the handler for requests that peers send with [Transport.RoundTripper].
// It is normally the handler of the peer listener. Until it is set, requests fail with status 503. The
// RemoteAddr of a request is the authenticated ID of its sender.
func (t *Transport) HandleRequests(h http.Handler) { t.requests.handler.Store(&h) }

type roundTripper struct {
	peers  *peerSet
	driver *driver
	direct http.RoundTripper
}

func (r roundTripper) RoundTrip(req *http.Request) (*http.Response, error) {
	target := req.URL.String()
	for _, p := range r.peers.all() {
		for _, u := range p.links.URLs() {
			if strings.HasPrefix(target, u+"/") {
				return r.roundTripTo(p, req)
			}
		}
	}
	return r.direct.RoundTrip(req)
}

func (r roundTripper) roundTripTo(p *peer, req *http.Request) (*http.Response, error) {
	p.open.count.Add(1)
	defer p.open.count.Add(-1)

	r.driver.watchRequests(p)
	return p.requests.RoundTrip(req, r.direct)
}

// A requestRouter serves the HTTP requests that peers send as frames, and keeps each peer's
// peerhttp.Link on the peer's current route. Only its goroutine, run, updates the routes.
type requestRouter struct {
	*env
	peers    *peerSet
	driver   *driver
	handler  atomic.Pointer[http.Handler] // set by HandleRequests
	rerouted chan struct{}                // asks run to call updateRoutes
}

// init connects the router to the other components. It leaves handler unchanged, because
// HandleRequests may be called before Start.
func (rr *requestRouter) init(e *env, peers *peerSet, driver *driver) {
	rr.env = e
	rr.peers = peers
	rr.driver = driver
	rr.rerouted = newSignal()
}

func (rr *requestRouter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := rr.handler.Load()
	if h == nil {
		text := fmt.Sprintf("member %v does not serve requests yet", fabric.MemberID(rr.localID))
		http.Error(w, text, http.StatusServiceUnavailable)
		return
	}
	(*h).ServeHTTP(w, r)
}

// run updates the routes whenever they may have changed, until the transport stops.
func (rr *requestRouter) run() {
	for chans.Await(rr.ctx, rr.rerouted) {
		rr.updateRoutes()
	}
}

// updateRoutes passes each peer's current route to its peerhttp.Link. Only run calls it, so
// an older route never overwrites a newer one.
func (rr *requestRouter) updateRoutes() {
	for _, p := range rr.peers.all() {
		p.requests.SetRoute(rr.routeTo(p))
	}
}

func (rr *requestRouter) routeTo(p *peer) peerhttp.Route {
	port := rr.driver.port(p, func(e *engine.Engine, id fabric.MemberID) int { return e.Router().AnswerPort(id, 0) })
	if port == nil || p.links.Paused() {
		return peerhttp.Route{}
	}

	// The stream fabric has one control stream for each direction. A request can be answered only if
	// the one that carries the peer's frames is open too.
	twoWay := port.Name != mesh.FabricStream || p.responds()
	return peerhttp.Route{
		Port:        port.Port,
		Incarnation: p.incarnation(),
		Serves:      twoWay && p.onFabric() && p.isIntroduced(),
	}
}

func (p *peer) receiveHTTP(f *fabric.Frame) error {
	err := p.requests.Receive(f)
	if errors.Is(err, peerhttp.ErrBusy) {
		return &wire.RefusedError{From: p.member, Reason: wire.RefusedBusy, Err: err}
	}
	return err
}
