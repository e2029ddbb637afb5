package survey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// graceDivisor is the ratio of the client's timeout to the grace, which is thus one second by default.
	graceDivisor = 5
	// applyGraces is the number of graces within which a working member applies a committed entry.
	applyGraces = 2
	// minLoginInterval is the least time between two attempts to log in, which cost the members much CPU.
	minLoginInterval = 5 * time.Second

	// These limits apply to a cluster's members, to the client URLs of each, and to all advertised URLs.
	maxMembers    = 32
	maxURLs       = 4
	maxDiscovered = maxMembers * maxURLs
)

// A Collector asks the members of one cluster. It remembers them, so it goes on when the given endpoints
// fail. Only Watch may be called concurrently with other methods.
type Collector struct {
	// CheckConnections makes the members try new connections to their peers, which a Streak requires.
	CheckConnections bool

	client *adminclient.Client
	// grace is how long a round waits for further answers after the first that lists the members.
	grace time.Duration

	cluster   string
	roster    []status.MemberHealth
	commits   []commit // of the last applyGraces, and one earlier
	lastLogin time.Time
	loginErr  error

	mu    sync.Mutex // guards the fields below
	conns map[string]*grpc.ClientConn
	// token is shared, because learners and members without a leader accept tokens but issue none.
	token string
}

// A commit records that an index was committed at a time.
type commit struct {
	index uint64
	at    time.Time
}

// NewCollector returns a Collector for the client's endpoints. The caller must close it.
func NewCollector(client *adminclient.Client) *Collector {
	return &Collector{
		client: client,
		grace:  client.Timeout / graceDivisor,
		conns:  make(map[string]*grpc.ClientConn),
	}
}

// Close closes the connections. It does not close the client.
func (c *Collector) Close() { c.disconnectExcept(nil) }

// Observe asks every member once, and writes nothing but a login. It notices that a member is behind by
// comparison with earlier calls, so it suits a caller that polls.
func (c *Collector) Observe(ctx context.Context) *Assessment {
	deadline := time.Now().Add(-applyGraces * c.grace)
	e := c.collect(ctx)

	for len(c.commits) > 1 && c.commits[1].at.Before(deadline) {
		c.commits = c.commits[1:]
	}
	if len(c.commits) > 0 && c.commits[0].at.Before(deadline) {
		e.Due = c.commits[0].index
	}

	a := Assess(e)
	c.commits = append(c.commits, commit{index: a.committed, at: e.Time})
	return a
}

// collect runs a round, and repeats it after a login.
func (c *Collector) collect(ctx context.Context) Evidence {
	answers := c.askAll(ctx)
	if c.login(ctx, answers) {
		answers = c.askAll(ctx)
	}
	for i := range answers {
		if errors.Is(answers[i].Err, errLoginRequired) {
			answers[i].Err = cmp.Or(c.loginErr, errLoginRequired)
		}
	}

	c.selectCluster(answers)
	c.disconnectExcept(answers)
	if newest := newestAnswer(answers); newest != nil {
		c.roster = newest.roster()
	}
	return Evidence{Time: time.Now(), Answers: answers, roster: c.roster}
}

// selectCluster discards the answers of other clusters. If only another one answers at the given
// endpoints, it has replaced the cluster.
func (c *Collector) selectCluster(answers []Answer) {
	isSelected := func(a Answer) bool { return a.cluster() == c.cluster && c.cluster != "" }
	first := slices.IndexFunc(answers, func(a Answer) bool { return a.cluster() != "" && !a.Discovered })
	if first >= 0 && !slices.ContainsFunc(answers, isSelected) {
		c.cluster = answers[first].cluster()
		c.roster = nil
		c.commits = nil
	}

	for i, a := range answers {
		if a.cluster() != "" && !isSelected(a) {
			const format = "it belongs to cluster %s, and an earlier endpoint to %s: %w"
			err := fmt.Errorf(format, a.cluster(), c.cluster, ErrOtherCluster)
			answers[i] = Answer{Endpoint: a.Endpoint, Discovered: a.Discovered, Err: err}
		}
	}
}

// A round asks the given endpoints and the advertised client URLs, all at once.
type round struct {
	*Collector
	startGrace func()
	requests   sync.WaitGroup

	answersMu sync.Mutex
	answers   []Answer // the given endpoints first
}

func (c *Collector) askAll(ctx context.Context) []Answer {
	ctx, cancel := context.WithCancelCause(c.withToken(ctx))
	defer cancel(nil)

	errLate := errors.New("no answer in time: check for a stalled member or a firewall, or increase --command-timeout")
	timer := time.AfterFunc(c.client.Timeout, func() { cancel(errLate) })
	defer timer.Stop()
	r := &round{Collector: c, startGrace: sync.OnceFunc(func() { timer.Reset(c.grace) })}

	r.answersMu.Lock()
	for _, endpoint := range c.client.Endpoints {
		r.start(ctx, endpoint)
	}
	r.answersMu.Unlock()

	r.discover(ctx, c.roster)
	r.requests.Wait()
	return r.answers
}

// start asks an endpoint in the background. The caller must hold answersMu.
func (r *round) start(ctx context.Context, endpoint string) {
	i := len(r.answers)
	r.answers = append(r.answers, Answer{Endpoint: endpoint})
	discovered := i >= len(r.client.Endpoints)

	r.requests.Go(func() {
		a := r.ask(ctx, endpoint, func(roster []status.MemberHealth) {
			if len(roster) > 0 {
				r.startGrace()
			}

			// An advertised URL such as http://localhost:2379 can lead to some other cluster from here.
			if !discovered {
				r.discover(ctx, roster)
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
func (r *round) discover(ctx context.Context, roster []status.MemberHealth) {
	r.answersMu.Lock()
	defer r.answersMu.Unlock()

	for _, m := range roster {
		for _, url := range m.ClientURLs {
			asked := slices.ContainsFunc(r.answers, func(a Answer) bool { return a.Endpoint == url })
			full := len(r.answers) >= len(r.client.Endpoints)+maxDiscovered
			if !asked && !full && mayFollow(r.client.Endpoints, url) {
				r.start(ctx, url)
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

// login logs in if an endpoint demands it, and reports whether there is a new token. It tries all those
// endpoints at once, because a login at an impaired member hangs.
func (c *Collector) login(ctx context.Context, answers []Answer) bool {
	if c.client.User == "" || time.Since(c.lastLogin) < minLoginInterval {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, c.client.Timeout)
	defer cancel()

	tokens := make([]string, len(answers))
	errs := make([]error, len(answers))
	var tried bool
	var attempts sync.WaitGroup
	for i, a := range answers {
		// Before the first login, the member may have taken the name in the client certificate for the user.
		mayHelp := errors.Is(a.Err, errLoginRequired) || (errors.Is(a.Err, errDenied) && c.lastLogin.IsZero())
		conn, err := c.connection(a.Endpoint)
		if err != nil || !mayHelp {
			continue
		}

		tried = true
		attempts.Go(func() {
			tokens[i], errs[i] = c.client.Login(ctx, conn)
			if tokens[i] != "" {
				cancel()
			}
		})
	}
	attempts.Wait()
	if tried {
		c.lastLogin = time.Now()
	}

	token := cmp.Or(tokens...)
	if token == "" {
		c.loginErr = explainLogin(errs)
		return false
	}

	c.loginErr = nil
	c.mu.Lock()
	defer c.mu.Unlock()
	c.token = token
	return true
}

// explainLogin returns the most specific of the errors of several attempts, or nil if there is none.
func explainLogin(errs []error) error {
	for _, err := range errs {
		if errors.Is(err, adminclient.ErrLogin) {
			return err
		}
	}
	if cmp.Or(errs...) == nil {
		return nil
	}
	return errLoginStalled
}

func (c *Collector) withToken(ctx context.Context) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	return adminclient.WithToken(ctx, c.token)
}

func (c *Collector) connection(endpoint string) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.conns[endpoint] == nil {
		conn, err := c.client.Dial(endpoint)
		if err != nil {
			return nil, err
		}
		c.conns[endpoint] = conn
	}
	return c.conns[endpoint], nil
}

// disconnectExcept closes the connections to all endpoints but those that have answered over gRPC. A new
// connection to a member that returns does not have to wait for gRPC's backoff.
func (c *Collector) disconnectExcept(answers []Answer) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for endpoint, conn := range c.conns {
		works := func(a Answer) bool { return a.Endpoint == endpoint && a.header() != nil }
		if !slices.ContainsFunc(answers, works) {
			conn.Close()
			delete(c.conns, endpoint)
		}
	}
}

// Watch passes the buffered events of the member at an endpoint, and all later ones, to handle. It
// returns at the first error, or when the endpoint has failed to answer in a round.
func (c *Collector) Watch(ctx context.Context, endpoint string, handle func(*status.Event)) error {
	ctx, cancel := context.WithCancel(c.withToken(ctx))
	defer cancel()

	conn, err := c.connection(endpoint)
	if err != nil {
		return err
	}
	stream, err := adminpb.NewAdminClient(conn).Watch(ctx, &adminpb.WatchRequest{})
	if err != nil {
		return err
	}

	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		event, err := adminclient.DecodeEvent(response)
		if err != nil {
			return err
		}
		if event != nil {
			handle(event)
		}
	}
}
