package inherit

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/base/chans"
)

const (
	// answerTimeouts is how long a new leader waits for the expiries, in election timeouts.
	answerTimeouts = 3
	// margin is added to each inherited lease, for the renewals that waited at the previous leader. etcd
	// repeats them every 50 ms.
	margin = 200 * time.Millisecond
	// maxPromises bounds the leases that are tracked while the expiries are awaited. Beyond it, the TTLs restart.
	maxPromises = 1 << 20
)

// These are reasons for which the TTLs restart.
var (
	errNoPredecessor = errors.New("this member did not follow the previous leader")
	errMixedCluster  = errors.New("a voter runs stock etcd, or is reachable only over rafthttp")
	errAbandoned     = errors.New("the expiries arrived too late")
)

// A promise is what a new leader has told a client about a lease. A greater value overrides a lesser one.
type promise uint8

const (
	noPromise     promise = iota
	remainingTime         // the answer to a request for the time to live
	fullTTL               // the answer to a grant or a renewal
)

// An inheritance is a new leader's wait for the expiries of its predecessor.
type inheritance struct {
	began    time.Time
	done     <-chan struct{} // closed when the expiries were adopted, or never will be
	cancel   context.CancelFunc
	promises map[lease.LeaseID]promise // guarded by Lessor.mu
}

func (in *inheritance) record(id lease.LeaseID, p promise) {
	if len(in.promises) == maxPromises {
		in.cancel()
		return
	}
	in.promises[id] = max(in.promises[id], p)
}

// beginInheritance asks for the expiries in the background. previous is the entry before this leader's first.
// The caller must hold l.mu.
func (l *Lessor) beginInheritance(previous Position) {
	// A leader answers no client before it has committed an entry. So if the previous entry has the term of
	// the leader that this member followed, no leader in between has made a promise.
	c := l.following.contactWith(previous.Term)

	ctx, cancel := context.WithTimeout(context.Background(), answerTimeouts*l.cfg.ElectionTimeout)
	in := &inheritance{
		began:    time.Now(),
		done:     ctx.Done(),
		cancel:   cancel,
		promises: map[lease.LeaseID]promise{},
	}
	l.pending = in

	go func() {
		expiries, err := l.fetch(ctx, c, previous)
		if err == nil {
			err = l.adopt(in, expiries, c.began)
		}
		l.endInheritance(in)
		l.report(len(expiries), err)
	}()
}

// fetch returns the expiries of the previous leader, on this member's clock. c may be nil.
func (l *Lessor) fetch(ctx context.Context, c *contact, previous Position) (map[lease.LeaseID]time.Time, error) {
	switch {
	case c == nil:
		return nil, errNoPredecessor
	case !l.member.Confirms():
		return nil, errMixedCluster
	case !chans.Await(ctx, c.done):
		return nil, errAbandoned
	case c.err != nil:
		return nil, c.err
	}

	q := query{previous: previous, interrupted: c.interrupted}
	body, err := l.request(ctx, http.MethodGet, c.leader, q.values())
	if err != nil {
		return nil, fmt.Errorf("ask the previous leader: %w", err)
	}

	// Counting from now adds the time in transit to each lease, and needs no synchronized clocks.
	return decodeExpiries(body, time.Now())
}

// adopt replaces the restarted TTLs by the inherited expiries. Clients may have been unable to renew their
// leases since the time interrupted, which therefore does not count against them.
func (l *Lessor) adopt(in *inheritance, expiries map[lease.LeaseID]time.Time, interrupted time.Time) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if chans.IsClosed(in.done) {
		return errAbandoned
	}

	l.DVUpdateExpiries(func(id lease.LeaseID, current time.Time) time.Time {
		inherited, known := expiries[id]
		promised := in.promises[id]

		// The clock is read for each lease, because renewals also wait for this loop.
		now := time.Now()
		credited := inherited.Add(now.Sub(interrupted) + margin)

		// A client whose stream has ended with the previous leader needs time to open another.
		if earliest := now.Add(l.cfg.ElectionTimeout); credited.Before(earliest) {
			credited = earliest
		}

		switch {
		case !known || promised == fullTTL || !current.After(now):
			return current
		case inherited.After(current):
			// Each promotion delays different leases to spread their expiries, and the previous leader may
			// have reported its delay.
			return inherited
		case promised == noPromise && credited.Before(current):
			return credited
		}
		return current
	})
	return nil
}

func (l *Lessor) endInheritance(in *inheritance) {
	l.mu.Lock()
	defer l.mu.Unlock()

	in.cancel()
	if l.pending == in {
		l.pending = nil
	}
}

// report logs and counts the result of an inheritance.
func (l *Lessor) report(leases int, err error) {
	if err != nil {
		promotions.WithLabelValues(restartedLabel).Inc()
		l.cfg.Logger.Info("the TTLs of all leases restart with this leader", zap.String("reason", err.Error()))
		return
	}

	promotions.WithLabelValues(inheritedLabel).Inc()
	l.cfg.Logger.Info("leases keep the time that they had left at the previous leader", zap.Int("leases", leases))
}
