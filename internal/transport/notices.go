package transport

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"github.com/raftdv/dv/internal/network"
)

// A notice is an empty request, which is sent once and accepted only over a fabric.
const (
	// removedNotice tells a member of its removal. It can miss that commit, because its peers then close their
	// links, and normally learns of it from the response to its next dial. If no new connection is possible,
	// it would keep running without the notice, and its clients would lose their leases.
	removedNotice = network.Path + "/removed"
	// stoppedNotice tells a member that the sender has stopped rafthttp for it. The member's rafthttp would
	// otherwise keep writing messages to the closed streams for seconds.
	stoppedNotice = network.Path + "/stopped"
)

const (
	// removalTimeout limits how long removedNotice delays RemovePeer.
	removalTimeout = 50 * time.Millisecond
	// removalMemory is how long removedNotice is valid. It exceeds etcd's longest dial timeout.
	removalMemory = time.Minute
)

// notify sends a notice to the peer, if a fabric reaches it.
func (p *peer) notify(notice string, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(p.ctx, timeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://peer"+notice, nil)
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

// acceptNotices returns a handler that processes the peer's notices, and passes its other requests to next.
func (p *peer) acceptNotices(next http.Handler) http.Handler {
	if !p.env.hasFallback {
		return next
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case removedNotice:
			// The member stops only when a dial fails, so that it has as much time to answer its clients as usual.
			if p.reportedRemoval.Every(time.Now(), logInterval) {
				p.env.lg.Warn("peer reports that this member has been removed", p.env.idField(),
					slog.String("remote-peer-id", p.member.String()))
			}
		case stoppedNotice:
			p.discardRafthttpStreams()
		default:
			next.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	})
}
