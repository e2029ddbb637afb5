package survey

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

// A pace says how long a round waits.
type pace struct {
	// limit bounds the round, and grace the time after the first answer that lists the members.
	limit time.Duration
	grace time.Duration
	// polls is set if further rounds follow, which can use the answers that are late for this one.
	polls bool
	// errLate is the error of an endpoint that has not answered in time.
	errLate error
}

// A round asks the given endpoints and the advertised client URLs, all at once.
type round struct {
	*Collector
	pace
	ctx        context.Context // ends with the round
	startGrace func()
	requests   sync.WaitGroup

	answersMu sync.Mutex
	answers   []Answer // the given endpoints first
}

func (c *Collector) askAll(ctx context.Context, p pace) []Answer {
	ctx, cancel := context.WithCancelCause(c.withToken(ctx))
	defer cancel(nil)

	end := time.Now().Add(p.limit)
	timer := time.AfterFunc(p.limit, func() { cancel(p.errLate) })
	defer timer.Stop()

	r := &round{Collector: c, pace: p, ctx: ctx}
	r.startGrace = sync.OnceFunc(func() { timer.Reset(min(p.grace, time.Until(end))) })

	r.answersMu.Lock()
	for _, endpoint := range c.client.Endpoints {
		r.start(endpoint)
	}
	r.answersMu.Unlock()

	r.discover(c.roster)
	r.requests.Wait()
	return r.answers
}

// start asks an endpoint in the background. The caller must hold answersMu.
func (r *round) start(endpoint string) {
	i := len(r.answers)
	r.answers = append(r.answers, Answer{Endpoint: endpoint})
	discovered := i >= len(r.client.Endpoints)

	r.requests.Go(func() {
		a := r.ask(endpoint, func(roster []status.MemberHealth) {
			if len(roster) > 0 {
				r.startGrace()
			}

			// An advertised URL such as http://localhost:2379 can lead to some other cluster from here.
			if !discovered {
				r.discover(roster)
			}
		})
		if errors.Is(a.Err, errLoginRequired) {
			r.startGrace()
		}
		a.Discovered = discovered

		r.answersMu.Lock()
		defer r.answersMu.Unlock()
		r.answers[i] = a
	})
}

// discover asks the client URLs in a roster that have not been asked yet.
func (r *round) discover(roster []status.MemberHealth) {
	r.answersMu.Lock()
	defer r.answersMu.Unlock()

	for _, m := range roster {
		for _, url := range m.ClientURLs {
			asked := slices.ContainsFunc(r.answers, func(a Answer) bool { return a.Endpoint == url })
			full := len(r.answers) >= len(r.client.Endpoints)+maxDiscovered
			if !asked && !full && mayFollow(r.client.Endpoints, url) {
				r.start(url)
			}
		}
	}
}

// mayFollow reports whether an advertised URL uses https or the scheme of a given endpoint. A member must
// not be able to direct the user's credentials to a plaintext URL or a local socket.
func mayFollow(endpoints []string, url string) bool {
	scheme, _, _ := strings.Cut(url, "://")
	hasScheme := func(endpoint string) bool { return strings.HasPrefix(endpoint, scheme+"://") }
	return scheme == "https" || slices.ContainsFunc(endpoints, hasScheme)
}
