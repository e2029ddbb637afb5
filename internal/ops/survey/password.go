package survey

import (
	"context"
	"errors"
	"time"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/ops/adminclient"
)

// passwordCheckInterval is the least time between two checks of a password that has not been accepted yet.
const passwordCheckInterval = time.Minute

// A passwordCheck is the state of the logins that only try the password. A client certificate makes a login needless
// for a Collector, but etcdctl logs in whenever it has a user, and fails if it cannot.
type passwordCheck struct {
	beganAt  time.Time
	accepted bool
	err      error // the latest rejection, or nil
}

// checkPassword tries the password if no member has demanded it. The check goes on if it takes longer than patience,
// and later rounds report its result. Its token is discarded, because the certificate works without a quorum too.
func (c *Collector) checkPassword(ctx context.Context, a *Assessment, patience time.Duration) {
	var endpoints []string
	for _, m := range a.voters(func(m *Member) bool { return m.Works && m.Status != nil }) {
		endpoints = append(endpoints, m.Endpoint)
	}
	if a.Leader == 0 || len(endpoints) == 0 || !c.beginPasswordCheck() {
		return
	}

	done := make(chan struct{})
	c.background.Go(func() {
		defer close(done)
		c.endPasswordCheck(c.loginAtAny(endpoints))
	})

	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	chans.Await(ctx, done)
}

// beginPasswordCheck reports whether a check is due.
func (c *Collector) beginPasswordCheck() bool {
	c.mu.Lock()
	defer c.mu.Unlock()

	isKnown := c.password.accepted || c.session.token != "" || c.session.running
	if c.client.User == "" || isKnown || time.Since(c.password.beganAt) < passwordCheckInterval {
		return false
	}
	c.password.beganAt = time.Now()
	return true
}

func (c *Collector) endPasswordCheck(token string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// A login that stalls says nothing about the password.
	if err == nil || errors.Is(err, adminclient.ErrLogin) {
		c.password.accepted = token != ""
		c.password.err = err
	}
}

// passwordErr returns the rejection of the password, unless a login has succeeded since.
func (c *Collector) passwordErr() error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.session.token != "" {
		return nil
	}
	return c.password.err
}

// passwordProblem is only a notice, because the fault is in the command line and not in the cluster.
func (a *Assessment) passwordProblem() *Problem {
	if a.evidence.passwordErr == nil {
		return nil
	}
	return &Problem{
		Kind:     KindCluster,
		Severity: Notice,
		Title:    "the members reject the user name or password",
		Detail:   "the client certificate suffices for this report, but etcdctl fails with these credentials",
		Advice:   "Correct --user or --password, or omit both and unset their variables to use only the certificate.",
	}
}
