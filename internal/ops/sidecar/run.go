package sidecar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/ops/cli"
	"github.com/raftdv/dv/internal/ops/fsync"
	"github.com/raftdv/dv/internal/transport/netstatus"
)

const (
	// membersInterval is how often the member list and the member's election mode are polled.
	membersInterval = 2 * time.Second
	// restoredAfter is how long the member must report a leader in an outdated term before the
	// cluster is assumed to have been restored. A starting member reports old terms briefly.
	restoredAfter = 30 * time.Second
	// warnInterval is the minimum time between warnings about the same persistent problem.
	warnInterval = time.Minute
	// portOffset is added to the peer port to get the default sidecar port. etcd-dv uses UDP on the
	// peer port itself.
	portOffset = 1
)

// waiting is logged as a warning, and shown as the reason for not being ready, until the member's
// process is found.
const waiting = "waiting for the member"

// LogCampaignRequested is logged after each campaign request that was sent.
const LogCampaignRequested = "asked the member to campaign"

// Config configures a sidecar. Settings and Owners are required.
type Config struct {
	Settings Settings
	Access   Access
	// Owners are the user IDs that the member may run as. A process of another user is ignored even
	// if it listens on the peer port, because it could otherwise depose the leader and choose the
	// files that the sidecar reads.
	Owners []int
	// Port is the UDP port of all sidecars. The default is each member's peer port plus one.
	Port int
	// SuspectAfter is how long the member must be stopped before it counts as failed. If it is at
	// least the election timeout, only a process exit counts. By default a stop counts immediately,
	// unless the election timeout is above etcd's default of 1s.
	SuspectAfter time.Duration
	// DryRun logs campaign requests instead of sending them.
	DryRun bool
	// Logger, Metrics and Pages are optional. If Pages is set, the sidecar serves its State there
	// at StatePath.
	Logger  *zap.Logger
	Metrics prometheus.Registerer
	Pages   *http.ServeMux
}

// runner performs a sidecar's I/O. It connects the decision logic in core to the clock, the member
// and the network.
type runner struct {
	Config
	began  time.Time
	peerAt *net.TCPAddr // the member's peer listener
	pid    atomic.Int64
	leads  atomic.Bool
	member *member
	links  *links
	group  *errgroup.Group

	// Each channel feeds one worker goroutine and buffers at most one request.
	polls     chan struct{}
	campaigns chan status
	timer     *time.Timer

	mu           sync.Mutex           // guards the fields below
	core         *core                // nil until the member has responded
	partialState State                // the parts of State that the core does not track
	peerURL      string               // the local member's peer URL
	warnedAt     map[string]time.Time // when each problem was last logged
}

// Run monitors a member until ctx is done. It waits for a member that is not running or responding
// yet, and stays on standby while the member runs fast elections itself, because a supervisor would
// only restart a sidecar that exits. Run fails if the settings are invalid, or if the member was
// replaced by another or a restored one.
func Run(ctx context.Context, cfg Config) error {
	r := &runner{
		Config:       cfg,
		polls:        make(chan struct{}, 1),
		campaigns:    make(chan status, 1),
		timer:        time.NewTimer(0),
		warnedAt:     map[string]time.Time{},
		partialState: State{NotReadyReason: waiting, DiskMonitoringError: waiting},
	}
	r.Logger = cmp.Or(r.Logger, zap.NewNop())

	id, at, err := r.parseSettings()
	if err != nil {
		return cli.Usage(err)
	}

	r.links, err = newLinks(at, func() transport.TLSInfo { return r.Settings.peerTLS(r.pidNow()) })
	if err != nil {
		return err
	}
	defer r.links.close()
	r.links.refused = func(why error) { r.warn("refused the certificate of another sidecar", why) }
	if r.links.files().Empty() {
		r.Logger.Warn("the member has no peer certificate, so sidecars cannot authenticate each other: "+
			"let only members reach this UDP port, even in a service mesh", zap.Stringer("udp", at))
	}

	if r.Metrics != nil { // register early, so that an alert can fire if the member is never found
		if err := r.Metrics.Register(prometheus.CollectorFunc(r.collect)); err != nil {
			return err
		}
	}
	if r.Pages != nil {
		r.Pages.HandleFunc("GET "+StatePath, r.serveState)
	}

	connected := r.await(ctx, func() error { return r.connectMember(ctx, &id) })
	if !connected {
		return nil
	}
	defer r.member.close()

	// The state and the metrics are already being served, and read the core.
	r.mu.Lock()
	r.began = time.Now()
	r.core, err = newCore(id, uint64(r.began.UnixNano()))
	r.mu.Unlock()
	if err != nil {
		return err
	}
	r.Logger.Info("monitoring the member",
		zap.String("name", r.Settings.get("name")),
		zap.Stringer("member", id.self),
		zap.String("cluster", strconv.FormatUint(id.cluster, 16)),
		zap.Stringer("udp", at),
		zap.Duration("election-timeout", id.election),
		zap.Bool("dry-run", r.DryRun))

	workers := []func(context.Context) error{
		r.links.serve, r.tick, r.watch, r.pollStatus, r.requestCampaigns, r.followMembers,
	}
	r.group, ctx = errgroup.WithContext(ctx)
	for _, f := range workers {
		r.group.Go(func() error { return f(ctx) })
	}
	return r.group.Wait()
}

// parseSettings validates the settings and returns the sidecar's timeouts and listen address.
func (r *runner) parseSettings() (id identity, at *net.UDPAddr, err error) {
	// Report all faults at once.
	var timeoutErr, peerErr, suspectErr error
	id.election, timeoutErr = r.Settings.timer("election-timeout")
	r.peerAt, peerErr = r.Settings.peerAddress()
	id.suspectAfter = r.SuspectAfter
	if r.SuspectAfter < 0 {
		suspectErr = fmt.Errorf("--suspect-after=%v is negative: use a duration like 50ms, or leave it out",
			r.SuspectAfter)
	}
	if err := errors.Join(timeoutErr, peerErr, suspectErr, r.Settings.checkTLSVersion()); err != nil {
		return id, nil, err
	}

	at = &net.UDPAddr{IP: r.peerAt.IP, Port: cmp.Or(r.Port, r.peerAt.Port+portOffset)}
	if at.Port == r.peerAt.Port {
		return id, nil, fmt.Errorf("--port=%d is the peer port, which etcd-dv uses for UDP: choose another port",
			r.Port)
	}
	if strings.Count(r.Settings.get("listen-peer-urls"), ",") > 0 {
		at.IP = nil // listen on all addresses, because k3s lists loopback first
	}
	return id, at, nil
}

func (r *runner) pidNow() int { return int(r.pid.Load()) }

// await calls try until it succeeds, and logs the failures. It returns false if ctx is done first.
func (r *runner) await(ctx context.Context, try func() error) bool {
	for {
		err := try()
		r.warn(waiting, err)
		if err == nil {
			return true
		}

		r.updateState(func(s *State) { s.NotReadyReason = waiting + ": " + err.Error() })
		if !chans.Await(ctx, time.After(checkInterval)) {
			return false
		}
	}
}

func (r *runner) find() error {
	pid, err := listener(r.peerAt, r.Owners)
	if err == nil {
		r.pid.Store(int64(pid))
	}
	return err
}

// connectMember finds the member's process, connects to it, and stores its member and cluster IDs
// in id.
func (r *runner) connectMember(ctx context.Context, id *identity) (err error) {
	if err := r.find(); err != nil {
		return err
	}
	r.member, err = newMember(r.Settings, r.Access, r.pidNow)
	if err != nil {
		return err
	}

	s, err := r.member.status(ctx)
	if err != nil {
		r.member.close()
		return fmt.Errorf("%w: see --endpoint, --cacert, --cert, --key and --user", err)
	}
	id.cluster = s.Header.ClusterId
	id.self = fabric.MemberID(s.Header.MemberId)
	return nil
}

// warn logs a problem when it first occurs and then once per warnInterval. A nil err marks the
// problem as resolved.
func (r *runner) warn(trouble string, err error) {
	r.mu.Lock()
	due := err != nil && time.Since(r.warnedAt[trouble]) >= warnInterval
	if due {
		r.warnedAt[trouble] = time.Now()
	} else if err == nil {
		delete(r.warnedAt, trouble)
	}
	r.mu.Unlock()

	if due && !errors.Is(err, context.Canceled) {
		r.Logger.Warn(trouble, zap.Error(err))
	}
}

func (r *runner) now() time.Duration { return time.Since(r.began) }

// input applies change to the core and dispatches the resulting actions without blocking.
func (r *runner) input(change func(o *core, now time.Duration)) {
	r.mu.Lock()
	now := r.now()
	out := r.core.input(now, func() { change(r.core, now) })
	if out.report != nil {
		r.links.publish(out.report)
	}
	r.timer.Reset(r.core.deadline - now)
	s := r.core.status
	r.mu.Unlock()

	r.leads.Store(s.leader == r.core.self)
	if out.poll {
		chans.Offer(r.polls, struct{}{})
	}
	if out.campaign.term != 0 {
		chans.Offer(r.campaigns, out.campaign)
	}

	if out.lost.lost() {
		r.updateState(func(s *State) { s.LeadersLost++ })
		r.Logger.Info("the leader "+out.lost.String(), zap.Stringer("leader", s.leader), zap.Uint64("term", s.term))
	}
}

// serve calls do for each value received from c, until do fails or ctx is done.
func serve[T any](ctx context.Context, c <-chan T, do func(T) error) error {
	for {
		select {
		case v := <-c:
			if err := do(v); err != nil {
				return err
			}
		case <-ctx.Done():
			return nil
		}
	}
}

func (r *runner) tick(ctx context.Context) error {
	return serve(ctx, r.timer.C, func(time.Time) error {
		r.input(func(*core, time.Duration) {})
		return nil
	})
}

// watch monitors the member's process, and finds the new process after each restart.
func (r *runner) watch(ctx context.Context) error {
	for {
		var p *process
		found := r.await(ctx, func() (err error) {
			if err := r.find(); err != nil {
				return err
			}
			p, err = openProcess(r.pidNow())
			return err
		})
		if !found {
			return nil
		}

		// Without eBPF, the sidecar still detects exits and stops.
		var err error
		p.syncs, err = fsync.Watch(p.pid)
		r.warn("disk monitoring is unavailable", err)
		r.updateState(func(s *State) {
			s.DiskMonitoring = err == nil
			s.DiskMonitoringError = netstatus.ErrorText(err)
		})

		p.watch(ctx, r.core.election/2, r.leads.Load, func(h health) {
			r.input(func(o *core, now time.Duration) { o.setProcess(now, h) })
		})

		// Detaching the eBPF programs can be slow, and the next process may already be running.
		r.group.Go(func() error {
			p.close()
			return nil
		})
		if ctx.Err() != nil {
			return nil
		}
	}
}

func (r *runner) pollStatus(ctx context.Context) error {
	var term uint64 // highest term seen
	// when the member last gave a response that did not name a leader of an outdated term
	var termAt time.Duration

	return serve(ctx, r.polls, func(struct{}) error {
		asked := r.now()
		s, err := r.member.status(ctx)
		r.warn("the member does not respond", err)
		if err != nil {
			termAt = asked
			return nil
		}

		// The core ignores the leaders of earlier terms, so it would be useless after a restore.
		if s.RaftTerm >= term || s.Leader == 0 {
			term = max(term, s.RaftTerm)
			termAt = asked
		} else if asked-termAt > restoredAfter {
			return fmt.Errorf("the member's raft term decreased from %d to %d, probably after a restore: "+
				"restart the sidecar", term, s.RaftTerm)
		}

		if s.Header.ClusterId != r.core.cluster || fabric.MemberID(s.Header.MemberId) != r.core.self {
			return fmt.Errorf("member %x of cluster %x has replaced member %s: restart the sidecar",
				s.Header.MemberId, s.Header.ClusterId, r.core.self)
		}

		r.input(func(o *core, now time.Duration) {
			o.setStatus(now, status{
				asked:  asked,
				term:   s.RaftTerm,
				leader: fabric.MemberID(s.Leader),
				commit: s.RaftIndex,
			})
		})
		return nil
	})
}

func (r *runner) requestCampaigns(ctx context.Context) error {
	return serve(ctx, r.campaigns, func(was status) error {
		lg := r.Logger.With(zap.Stringer("leader", was.leader), zap.Uint64("term", was.term))
		if r.DryRun {
			r.updateState(func(s *State) { s.CampaignRequests.DryRun++ })
			lg.Info("dry run: would ask the member to campaign")
			return nil
		}

		// Give up on the request at this deadline, because the other sidecars' endorsements have expired
		// by then.
		ctx, cancel := context.WithDeadline(ctx, r.began.Add(was.asked+2*attemptTimeout))
		defer cancel()

		r.mu.Lock()
		at := r.peerURL
		r.mu.Unlock()
		secure, err := r.links.clientTLS()
		if err == nil {
			err = r.member.requestCampaign(ctx, at, secure, was)
		}

		switch {
		case err == nil:
			r.updateState(func(s *State) { s.CampaignRequests.Sent++ })
			lg.Info(LogCampaignRequested)
		case errors.Is(err, errTermChanged):
			r.updateState(func(s *State) { s.CampaignRequests.Unnecessary++ })
		default:
			r.updateState(func(s *State) { s.CampaignRequests.Failed++ })
			lg.Warn("campaign request failed; falling back to raft's election timeout", zap.Error(err))
		}
		return nil
	})
}
