package survey

import (
	"context"
	"errors"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/ops/adminclient"
)

const (
	// minLoginInterval is the least time between two logins, which cost the members much CPU.
	minLoginInterval = 5 * time.Second
	// maxLoginHeadStart bounds Collector.loginHeadStart.
	maxLoginHeadStart = time.Second
)

// A session is the state of a Collector's logins.
type session struct {
	// token is shared, because learners and members without a leader accept tokens but issue none.
	token string
	// err says why the last login has brought no token, or has brought none yet.
	err     error
	running bool
	endedAt time.Time
}

// login logs in if an endpoint demands it, and reports whether there is a new token. The login goes on if it takes
// longer than patience.
func (c *Collector) login(ctx context.Context, answers []Answer, patience time.Duration) bool {
	endpoints := c.beginLogin(answers)
	if len(endpoints) == 0 {
		return false
	}

	var token string
	done := make(chan struct{})
	c.background.Go(func() {
		defer close(done)
		var err error
		token, err = c.loginAtAny(endpoints)
		c.endLogin(token, err)
	})

	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return chans.Await(ctx, done) && token != ""
}

// beginLogin returns the endpoints at which to log in now, if any.
func (c *Collector) beginLogin(answers []Answer) (endpoints []string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	s := &c.session
	if c.client.User == "" || s.running || time.Since(s.endedAt) < minLoginInterval {
		return nil
	}
	for _, a := range answers {
		// Before the first login, the member may have taken the name in the client certificate for the user.
		if errors.Is(a.Err, errLoginRequired) || (errors.Is(a.Err, errDenied) && s.endedAt.IsZero()) {
			endpoints = append(endpoints, a.Endpoint)
		}
	}

	if len(endpoints) > 0 {
		s.running = true

		// A password stays rejected while it is tried again.
		if !errors.Is(s.err, adminclient.ErrLogin) {
			s.err = errLoginStalled
		}
	}
	return endpoints
}

func (c *Collector) endLogin(token string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	s := &c.session
	s.running = false
	s.endedAt = time.Now()
	s.err = err
	if token != "" {
		s.token = token
	}
}

// loginAtAny tries the endpoints in turn. It does not wait long for each, because a login at an impaired member
// hangs. It cancels no attempt, because etcd would count that as a failed proposal.
func (c *Collector) loginAtAny(endpoints []string) (token string, err error) {
	type result struct {
		token string
		err   error
	}
	results := make(chan result, len(endpoints))

	next := time.NewTimer(0)
	defer next.Stop()
	for waiting := len(endpoints); waiting > 0; {
		select {
		case <-next.C:
			if len(endpoints) == 0 {
				continue
			}
			endpoint := endpoints[0]
			endpoints = endpoints[1:]
			c.background.Go(func() {
				token, err := c.loginAt(endpoint)
				results <- result{token: token, err: err}
			})
			next.Reset(c.loginHeadStart)

		case r := <-results:
			if r.token != "" || errors.Is(r.err, adminclient.ErrLogin) {
				return r.token, r.err
			}
			if r.err != nil {
				err = errLoginStalled
			}
			waiting--
			next.Reset(0)
		}
	}
	return "", err
}

// loginAt has a connection of its own, because that of an endpoint without answers may be closed at any time.
func (c *Collector) loginAt(endpoint string) (token string, err error) {
	conn, err := c.client.Dial(endpoint)
	if err != nil {
		return "", err
	}
	defer conn.Close()

	ctx, cancel := context.WithTimeout(c.lifetime, c.client.Timeout)
	defer cancel()
	return c.client.Login(ctx, conn)
}

// explainRefusals gives the endpoints that demand a login the reason why there is none.
func (c *Collector) explainRefusals(answers []Answer) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for i := range answers {
		if errors.Is(answers[i].Err, errLoginRequired) && c.session.err != nil {
			answers[i].Err = c.session.err
		}
	}
}

func (c *Collector) withToken(ctx context.Context) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	return adminclient.WithToken(ctx, c.session.token)
}
