package transport

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
)

// A member can miss the commit of its own removal, because its peers then close their links. It normally
// learns of the removal from the response to its next dial. In case no new connection is possible, each
// peer sends it a notice first. Otherwise it would keep running, and its clients would lose their leases.

const (
	// removalPath is the path of the notice, which is accepted only over a fabric.
	removalPath = mesh.Path + "/removed"
	// removalTimeout limits how long the notice delays RemovePeer.
	removalTimeout = 50 * time.Millisecond
)

// notifyRemoval tells the peer that it has been removed from the cluster, if a fabric reaches it.
func (p *peer) notifyRemoval() {
	ctx, cancel := context.WithTimeout(p.ctx, removalTimeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://peer"+removalPath, nil)
	if err != nil {
		return
	}
	if resp, err := p.requests.RoundTrip(req, noDirectRequests{}); err == nil {
		resp.Body.Close()
	}
}

// noDirectRequests fails the requests that no fabric can carry.
type noDirectRequests struct{}

func (noDirectRequests) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("no fabric reaches the peer")
}

// acceptRemoval returns a handler that records the peer's notice, and passes its other requests to next.
// The member stops only when a dial fails, so that it has as much time to answer its clients as usual.
func (p *peer) acceptRemoval(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != removalPath || !p.env.hasFallback {
			next.ServeHTTP(w, r)
			return
		}

		p.reportedRemoval.Store(true)
		w.WriteHeader(http.StatusNoContent)
	})
}
