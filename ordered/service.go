package ordered

import (
	"fmt"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A service adds large messages, state transfer, durability, seals and queries to an Endpoint. Like the
// endpoint, it is a deterministic state machine without I/O. See docs/design/order.md#group-services.
//
// An ordered event passes through these stages, of which a group without state transfer needs only the
// first and the last:
//
//	endpoint -> backlog -> history -> durable log, until committed -> the application's queue
//
// The service only routes inputs to its parts; see inputs.go. Each part refers only to those that precede it
// in the list of fields, and none refers to the service.
//
// The caller passes packets to the service and all other network input to the endpoint. It uses the
// service's send, take and deadline instead of those of the endpoint, and calls setQueue
// instead of SetFull. It reports the outcome of a write or a callback to the part that has asked for it.
type service struct {
	*local
	router   *router
	roster   *roster
	watchdog *watchdog

	// These parts lead ordered events to the application.
	replica   *replica
	retention *retention
	backlog   *backlog
	throttle  *throttle
	commits   *commits

	// These parts move large messages and the state.
	uploader   *uploader
	downloader *downloader
	transfers  *transfers
	donor      *donor
	state      *stateTransfer

	// These parts exchange records outside the order.
	channels *channels
	queries  *queries
	consumer *consumer
	producer *producer

	// These parts add and remove members.
	membership *membership
	changer    *changer
	departure  *departure

	// These slices are the storage of the last output, which the next take reuses.
	events       []event
	ready        []event
	acknowledged []acknowledgement
}

// startService returns the service and the endpoint of a process that has just started. The error wraps
// viewchange.ErrState if the votes are damaged or do not belong to the log.
func startService(cfg serviceConfig, ec endpoint.Config, dir *dirContents, now endpoint.Instant) (*service, error) {
	state, addresses, err := parseVotes(dir.votes)
	if err != nil {
		return nil, err
	}

	// Without saved votes, the member waits in this configuration for a view, and does not vote.
	group := dir.log.header.group
	ec.Config = viewchange.Config{Epoch: group, Voters: []fabric.MemberID{ec.Self}}
	e, err := endpoint.New(ec, state, now)
	if err != nil {
		return nil, err
	}

	if group != 0 && group != e.View().Origin {
		return nil, fmt.Errorf("%w: the votes belong to the group %x, but the log to %x (if Recover was interrupted, "+
			"repeat it instead of what follows)", viewchange.ErrState, e.View().Origin, group)
	}
	return newService(cfg, e, &dir.log, addresses), nil
}

// newService returns the service for a process that has just started. stored is used only in a durable
// group.
func newService(cfg serviceConfig, e *endpoint.Endpoint, stored *storedLog, addresses addressBook) *service {
	l := newLocal(cfg, e)
	s := &service{local: l}
	s.router = &router{local: l}
	s.roster = &roster{local: l}
	s.watchdog = &watchdog{local: l, readyAt: e.Now().Mono, waitingSince: e.Now().Mono, contradictedSince: never}

	s.replica = newReplica(l, stored)
	s.retention = &retention{local: l, roster: s.roster, replica: s.replica, progress: map[fabric.MemberID]position{}}
	s.backlog = &backlog{local: l, replica: s.replica}
	s.throttle = &throttle{local: l, router: s.router, backlog: s.backlog, log: s.replica.log}
	s.commits = &commits{
		local:        l,
		router:       s.router,
		roster:       s.roster,
		backlog:      s.backlog,
		log:          s.replica.log,
		delayedSince: never,
	}

	s.uploader = &uploader{local: l, router: s.router, roster: s.roster, throttle: s.throttle, commits: s.commits}
	s.downloader = &downloader{local: l, router: s.router, backlog: s.backlog, throttle: s.throttle}
	s.transfers = &transfers{local: l, uploader: s.uploader, downloader: s.downloader}
	s.donor = &donor{local: l, replica: s.replica, backlog: s.backlog, uploader: s.uploader}
	s.state = &stateTransfer{
		local:     l,
		roster:    s.roster,
		replica:   s.replica,
		retention: s.retention,
		backlog:   s.backlog,
		commits:   s.commits,
		transfers: s.transfers,
		donor:     s.donor,
		announced: true,
	}

	s.channels = &channels{local: l, router: s.router}
	s.queries = &queries{local: l, roster: s.roster, backlog: s.backlog, throttle: s.throttle, channels: s.channels}
	s.consumer = &consumer{local: l, channels: s.channels, queries: s.queries, open: map[string]*openKey{}}
	s.producer = &producer{
		local:    l,
		channels: s.channels,
		throttle: s.throttle,
		unsealed: map[string]bool{},
		sealed:   map[string]bool{},
	}

	s.membership = &membership{local: l, roster: s.roster, backlog: s.backlog, log: s.replica.log}
	s.membership.load(addresses)
	s.changer = &changer{local: l, membership: s.membership, state: s.state, commits: s.commits}
	s.departure = &departure{
		local:       l,
		roster:      s.roster,
		throttle:    s.throttle,
		uploader:    s.uploader,
		state:       s.state,
		channels:    s.channels,
		connectedAt: e.Now().Mono,
	}
	return s
}

// checkSender returns an error unless the application may send.
func (s *service) checkSender() error {
	if s.departure.begun {
		return errLeaving
	}
	return s.roster.checkCurrent()
}

// isJoining reports whether the local member belongs to the view, but its application has not been sent
// the group's state. In a durable group, that includes the entries whose commit it has not seen yet.
func (s *service) isJoining() bool {
	awaitsCommit := s.view != nil && s.replica.log != nil && !s.replica.log.member
	return s.roster.joining || awaitsCommit
}

// reached returns the position of the last entry that was delivered, or in a durable group committed.
func (s *service) reached() position {
	if s.cfg.mode == modeDurable {
		return s.commits.upTo
	}
	return s.last.at
}

// awaited returns the members for which the next delivery or commit waits.
func (s *service) awaited() []fabric.MemberID {
	// Reports can be held up in the order, so its own wait is the better explanation.
	if members := s.endpoint.Awaited(); len(members) > 0 {
		return members
	}
	return s.commits.awaited()
}

// passed returns a timestamp up to which all messages have been queued for the application.
func (s *service) passed() fabric.Timestamp {
	// The core's answer holds only if nothing that it has delivered is still on its way to the queue.
	delayed := s.backlog.active() || s.failure != nil || s.endpoint.HasEvents()
	switch {
	case s.replica.log != nil && (delayed || !s.replica.log.isDrained()):
		return s.replica.log.passed
	case delayed:
		return s.backlog.passed
	}
	return s.endpoint.DeliveredUpTo()
}

// deadline returns the monotonic time by which take must be called. Timeouts of a second or more
// are not included, because the endpoint's heartbeats are frequent enough for them.
func (s *service) deadline() time.Duration {
	at := s.endpoint.Deadline()
	if s.failure != nil {
		return at
	}

	// take releases a limited number of events, and its control messages leave output in the core.
	moreLog := s.replica.log != nil && !s.throttle.queue.all.full && s.replica.log.canRelease()
	moreKeyed := !s.throttle.queue.keyed.full && s.consumer.more
	moreEvents := s.backlog.canRelease(s.throttle.queue.all) || moreLog || moreKeyed
	if moreEvents || s.endpoint.HasOutput() {
		return s.now.Mono
	}
	return min(at, s.uploader.deadline(), s.channels.deadline(), s.membership.dueAt)
}
