package survey

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/raftdv/admin/adminpb"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// graceDivisor is the ratio of the client's timeout to the grace, which is thus one second by default.
	graceDivisor = 5
	// applyGraces is the number of graces within which a working member applies a committed entry.
	applyGraces = 2

	// MaxPollingRound and maxPollingGrace bound the waits of Observe, however long the client's timeout is.
	MaxPollingRound = 2 * time.Second
	maxPollingGrace = 500 * time.Millisecond

	// maxConnectWait bounds the wait for gRPC's connection before HTTP is tried. It leaves half of a poll's grace.
	maxConnectWait = maxPollingGrace / 2

	// These limits apply to a cluster's members, to the client URLs of each, and to all advertised URLs.
	maxMembers    = 32
	maxURLs       = 4
	maxDiscovered = maxMembers * maxURLs
)

var (
	errLateForPoll       = errors.New("no answer in time: check for a stalled member or a firewall")
	errLateForInspection = fmt.Errorf("%w, or increase --command-timeout", errLateForPoll)
)

// A Collector asks the members of one cluster. It remembers them, so it goes on when the given endpoints
// fail. Only Watch may be called concurrently with other methods.
type Collector struct {
	// CheckConnections makes the members try new connections to their peers, which a Streak requires.
	CheckConnections bool

	client *adminclient.Client
	// grace is the unit of the time that a working member may take.
	grace      time.Duration
	polling    pace // of Observe
	inspecting pace // of Inspect
	// loginHeadStart is how long a login at one endpoint runs before the next endpoint is tried too.
	loginHeadStart time.Duration

	// The calls and logins that outlast a round end with lifetime.
	lifetime   context.Context
	stop       context.CancelFunc
	background sync.WaitGroup

	cluster string
	roster  []status.MemberHealth
	commits []commit // of the last applyGraces, and one earlier

	mu       sync.Mutex // guards the fields below
	sources  map[string]*source
	session  session
	password passwordCheck
}

// A commit records that an index was committed at a time.
type commit struct {
	index uint64
	at    time.Time
}

// NewCollector returns a Collector for the client's endpoints. The caller must close it.
func NewCollector(client *adminclient.Client) *Collector {
	grace := client.Timeout / graceDivisor
	c := &Collector{
		client: client,
		grace:  grace,
		polling: pace{
			limit:   min(client.Timeout, MaxPollingRound),
			grace:   min(grace, maxPollingGrace),
			polls:   true,
			errLate: errLateForPoll,
		},
		inspecting:     pace{limit: client.Timeout, grace: grace, errLate: errLateForInspection},
		loginHeadStart: min(grace, maxLoginHeadStart),
		sources:        make(map[string]*source),
	}
	c.lifetime, c.stop = context.WithCancel(context.Background())
	return c
}

// Close ends all calls and closes the connections. It does not close the client.
func (c *Collector) Close() {
	c.stop()
	c.background.Wait()
	c.disconnectFailed(nil)
}

// Observe asks every member once, and writes nothing but a login. It suits a caller that polls: it notices that a
// member is behind by comparison with earlier calls, and it hardly waits for a slow member, whose answer a later
// call uses.
func (c *Collector) Observe(ctx context.Context) *Assessment {
	deadline := time.Now().Add(-applyGraces * c.grace)
	e := c.collect(ctx, c.polling)

	for len(c.commits) > 1 && c.commits[1].at.Before(deadline) {
		c.commits = c.commits[1:]
	}
	if len(c.commits) > 0 && c.commits[0].at.Before(deadline) {
		e.Due = c.commits[0].index
	}

	a := Assess(e)
	c.checkPassword(ctx, a, 0)
	c.commits = append(c.commits, commit{index: a.committed, at: e.Time})
	return a
}

// collect runs a round, and repeats it after a login.
func (c *Collector) collect(ctx context.Context, p pace) Evidence {
	asked := time.Now()
	answers := c.askAll(ctx, p)

	// A login must not hold back what is known already.
	patience := p.limit
	if p.polls {
		patience -= time.Since(asked)
		if newestAnswer(answers) != nil {
			patience = p.grace - time.Since(asked)
		}
	}
	if c.login(ctx, answers, patience) {
		asked = time.Now()
		answers = c.askAll(ctx, p)
	}
	c.explainRefusals(answers)

	c.selectCluster(answers)
	c.disconnectFailed(answers)
	if newest := newestAnswer(answers); newest != nil {
		c.roster = newest.roster()
	}
	return Evidence{Asked: asked, Time: time.Now(), Answers: answers, roster: c.roster, passwordErr: c.passwordErr()}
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
			if s := a.state(); s != nil && s.Twin != nil {
				answers[i].twin = s
			}
		}
	}
}

// Watch passes the buffered events of the member at an endpoint, and all later ones, to handle. It
// returns at the first error, or when the endpoint has ceased to answer.
func (c *Collector) Watch(ctx context.Context, endpoint string, handle func(*status.Event)) error {
	ctx, cancel := context.WithCancel(c.withToken(ctx))
	defer cancel()

	_, conn, err := c.connect(endpoint)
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
