package inherit

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/base/chans"
)

// keepTimeouts is how long a former leader keeps its expiries, in election timeouts. It covers the election
// and the successor's request.
const keepTimeouts = 2 + answerTimeouts

// These are the reasons for which a former leader does not pass on its expiries.
var (
	errNotSaved  = errors.New("it has no expiries for that term")
	errNoLeader  = errors.New("it has not learned of the new leader")
	errRequested = errors.New("an operator or a shutdown requested the transfer")
	errOrdinary  = errors.New("stock etcd would have changed its leader too")
)

// savedExpiries holds the expiries of a former leader. It is immutable.
type savedExpiries struct {
	last     Position // the end of the log at the demotion
	expiries []expiry

	ordered   bool // the leader had just told another member to campaign
	requested bool // an operator or a shutdown had just asked for a transfer
}

type expiry struct {
	id lease.LeaseID
	at time.Time
}

// transfers records the latest transfers of leadership that this member has begun.
type transfers struct {
	ordered   occurrence // raft has sent MsgTimeoutNow
	requested occurrence // an operator or a shutdown has asked for a transfer
}

// An occurrence records when something last happened. It is safe for concurrent use.
type occurrence struct {
	mu   sync.Mutex
	term uint64
	at   time.Time
}

func (o *occurrence) set(term uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.term = term
	o.at = time.Now()
}

// within reports whether it happened in the given term, and less than d ago.
func (o *occurrence) within(term uint64, d time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.term == term && time.Since(o.at) < d
}

// TransferRequested must be called when the server asks raft for a transfer of leadership in the given term. Such a
// transfer restarts the TTLs, as in stock etcd. The transport's own transfers reach raft as messages instead.
func (l *Lessor) TransferRequested(term uint64) { l.transfers.requested.set(term) }

// save keeps the expiries of a leader that is being demoted. The caller must hold l.mu.
func (l *Lessor) save() {
	// The grants are listed first, because the apply loop continues meanwhile.
	last, grants, ok := l.member.Unapplied()
	if !ok {
		return
	}
	slices.Sort(grants)

	// A requested transfer can give its order up to a request timeout later, and must be remembered for as long
	// as that order.
	saved := &savedExpiries{
		last:      last,
		ordered:   l.transfers.ordered.within(last.Term, l.cfg.RequestTimeout),
		requested: l.transfers.requested.within(last.Term, 2*l.cfg.RequestTimeout),
	}
	l.DVUpdateExpiries(func(id lease.LeaseID, at time.Time) time.Time {
		// After a revocation and a new grant, the ID names another lease at the successor.
		if _, granted := slices.BinarySearch(grants, id); !granted {
			saved.expiries = append(saved.expiries, expiry{id: id, at: at})
		}
		return at
	})
	l.saved = saved

	epoch := l.epoch
	time.AfterFunc(keepTimeouts*l.cfg.ElectionTimeout, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.epoch == epoch {
			l.saved = nil
		}
	})
}

// Handler returns a handler that serves the requests of this member's successor, and passes all others to next.
// It must serve only requests from the transport, whose RemoteAddr is the authenticated ID of their sender.
func (l *Lessor) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != expiriesPath {
			next.ServeHTTP(w, r)
			return
		}

		// The ID of a lease suffices to renew or revoke it, unless it has protected keys.
		sender, err := types.IDFromString(r.RemoteAddr)
		if err != nil || l.cfg.PeerURLs(sender) == nil {
			http.Error(w, "only a member of the cluster may list the leases", http.StatusForbidden)
			return
		}

		// A contact needs only an empty response.
		if r.Method != http.MethodHead {
			l.serveExpiries(w, r)
		}
	})
}

func (l *Lessor) serveExpiries(w http.ResponseWriter, r *http.Request) {
	q, err := parseQuery(r.URL.Query())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	saved, err := l.awaitSuccessor(r.Context(), q)
	if err != nil {
		http.Error(w, err.Error(), http.StatusGone)
		return
	}
	_, _ = w.Write(encodeExpiries(saved.expiries, time.Now())) // The transport buffers the response.
}

// awaitSuccessor returns the saved expiries once this member follows another leader. A refusal of q waits only
// for the demotion.
//
// A member with a slow disk can step down long before it learns who leads, and the renewals of its clients may wait
// until then. The successor credits that time to the leases only if the response waits too.
func (l *Lessor) awaitSuccessor(ctx context.Context, q query) (*savedExpiries, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeouts*l.cfg.ElectionTimeout)
	defer cancel()

	for {
		l.mu.Lock()
		promoted := l.promoted
		saved := l.saved
		changed := l.demoted.Next()
		l.mu.Unlock()

		if !promoted {
			if err := saved.check(q); err != nil {
				return nil, err
			}
			if l.member.Follows() {
				return saved, nil
			}
		}
		if !chans.Await(ctx, changed) {
			return nil, errNoLeader
		}
	}
}

// check returns nil if the sender of q may inherit the expiries. s may be nil.
func (s *savedExpiries) check(q query) error {
	switch {
	case s == nil || s.last.Term != q.previous.Term:
		return errNotSaved
	case s.last.Index < q.previous.Index:
		// The Ready that demoted this member held further entries, which may grant leases.
		return errNotSaved
	case s.requested:
		return errRequested
	case !s.ordered && !q.interrupted:
		return errOrdinary
	}
	return nil
}
