package sidecar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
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
	"github.com/raftdv/dv/internal/fsync"
)

const (
	// membersInterval is how often the member is asked who the others are, and whether it arbitrates itself.
	membersInterval = 2 * time.Second
	// restoredAfter so long with a leader in a term that was over, the cluster is another one. A member that starts shows old terms briefly.
	restoredAfter = 30 * time.Second
	// warnInterval bounds the warnings about one trouble that lasts.
	warnInterval = time.Minute
	// portOffset the peer port is that of observers. etcd-dv has datagrams on the peer port itself.
	portOffset = 1
)

// waiting is the trouble of an observer without a member.
const waiting = "waiting for the member"

// LogCampaignRequested is the message of the log after each post.
const LogCampaignRequested = "the member was told to campaign"

// Config says what an observer watches. Settings and Owners are required.
type Config struct {
	Settings Settings
	Access   Access
	// Owners are the users that the member may run as. A process of anybody else is not taken for it, though it listens on its
	// port: it could have the leader deposed, and name the files that the observer reads.
	Owners []int
	// Port is the UDP port of all observers. Default: one above each member's peer port.
	Port int
	// SuspectAfter is how long the member has to be stopped before it counts as lost. With the
	// election timeout or more, only a member whose process has ended is lost. Default: as soon as
	// it is seen, but the election timeout if that is above etcd's default of 1s.
	SuspectAfter time.Duration
	// DryRun: everything but the post, of which the log tells.
	DryRun bool
	// Logger, Metrics and Pages default to none. Pages gets StatePath.
	Logger  *zap.Logger
	Metrics prometheus.Registerer
	Pages   *http.ServeMux
}

// runner drives an observer.
type runner struct {
	Config
	began  time.Time
	peerAt *net.TCPAddr // where the member listens
	pid    atomic.Int64
	leads  atomic.Bool
	member *member
	links  *links
	group  *errgroup.Group

	// What the observer wants, each for a goroutine of its own. One more waits at most.
	polls     chan struct{}
	campaigns chan status
	timer     *time.Timer

	mu           sync.Mutex           // guards the fields below
	core         *core                // nil until the member has answered
	partialState State                // what o does not know
	peerURL      string               // the member's own
	warnedAt     map[string]time.Time // when the log has warned of each trouble last
}

// Run observes a member until ctx ends. It waits for a member that does not run or answer yet, and stays on standby while the
// member has fast elections of its own, because a supervisor would only restart an observer that exits.
// It fails if the settings cannot be used, or if another member or a restored one has taken the place of this one.
func Run(ctx context.Context, cfg Config) error {
	r := &runner{
		Config: cfg, polls: make(chan struct{}, 1), campaigns: make(chan status, 1),
		timer: time.NewTimer(0), warnedAt: map[string]time.Time{},
		partialState: State{NotReadyReason: waiting, DiskMonitoringError: waiting},
	}
	r.Logger = cmp.Or(r.Logger, zap.NewNop())
	id, at, err := r.parseSettings()
	if err != nil {
		return err
	}
	if r.links, err = newLinks(at, func() transport.TLSInfo { return r.Settings.peerTLS(r.pidNow()) }); err != nil {
		return err
	}
	defer r.links.close()
	if r.links.files().Empty() {
		r.Logger.Warn("the member has no peer certificate, so observers cannot authenticate each other: let only members reach this UDP port, even in a service mesh", zap.Stringer("udp", at))
	}
	if r.Metrics != nil { // before the member is met: an alert has to see that it never is
		if err := r.Metrics.Register(prometheus.CollectorFunc(r.collect)); err != nil {
			return err
		}
	}
	if r.Pages != nil {
		r.Pages.HandleFunc("GET "+StatePath, r.serveState)
	}
	if !r.await(ctx, func() error { return r.connectMember(ctx, &id) }) {
		return nil
	}
	defer r.member.close()
	r.mu.Lock()
	r.began = time.Now()
	r.core, err = newCore(id, uint64(r.began.UnixNano()))
	r.mu.Unlock()
	if err != nil {
		return err
	}
	r.Logger.Info("observing", zap.String("name", r.Settings.get("name")), zap.Stringer("member", id.self), zap.String("cluster", strconv.FormatUint(id.cluster, 16)),
		zap.Stringer("udp", at), zap.Duration("election-timeout", id.election), zap.Bool("dry-run", r.DryRun))
	r.group, ctx = errgroup.WithContext(ctx)
	for _, f := range []func(context.Context) error{r.links.serve, r.tick, r.watch, r.pollStatus, r.requestCampaigns, r.followMembers} {
		r.group.Go(func() error { return f(ctx) })
	}
	return r.group.Wait()
}

// parseSettings returns what the settings say, and where this observer listens.
func (r *runner) parseSettings() (id identity, at *net.UDPAddr, err error) {
	var errs [3]error
	if id.suspectAfter = r.SuspectAfter; r.SuspectAfter < 0 {
		errs[2] = fmt.Errorf("--suspect-after=%v is negative: use a duration like 50ms, or leave it out", r.SuspectAfter)
	}
	id.election, errs[0] = r.Settings.timer("election-timeout")
	first, _, _ := strings.Cut(r.Settings.get("listen-peer-urls"), ",")
	u, err := url.Parse(first)
	if err != nil || u.Port() == "" {
		errs[1] = fmt.Errorf("etcd's listen-peer-urls begin with %q, and no URL with a host and a port", first)
	} else {
		r.peerAt, errs[1] = net.ResolveTCPAddr("tcp", u.Host)
	}
	if err := errors.Join(errs[:]...); err != nil {
		return id, nil, err
	}
	if at = (&net.UDPAddr{IP: r.peerAt.IP, Port: cmp.Or(r.Port, r.peerAt.Port+portOffset)}); at.Port == r.peerAt.Port {
		return id, nil, fmt.Errorf("--port=%d is the peer port, on which etcd-dv has datagrams: use another one", r.Port)
	}
	if strings.Count(r.Settings.get("listen-peer-urls"), ",") > 0 {
		at.IP = nil // k3s has loopback first
	}
	return id, at, nil
}

func (r *runner) pidNow() int { return int(r.pid.Load()) }

// await tries until it works, and says why it does not; false: ctx has ended.
func (r *runner) await(ctx context.Context, try func() error) bool {
	for {
		err := try()
		if r.warn(waiting, err); err == nil {
			return true
		}
		r.updateState(func(s *State) { s.NotReadyReason = waiting + ": " + err.Error() })
		if !sleep(ctx, checkInterval) {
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

// connectMember finds the member, and asks who it is.
func (r *runner) connectMember(ctx context.Context, id *identity) (err error) {
	if err := r.find(); err != nil {
		return err
	}
	if r.member, err = newMember(r.Settings, r.Access, r.pidNow); err != nil {
		return err
	}
	s, err := r.member.status(ctx)
	if err != nil {
		r.member.close()
		return fmt.Errorf("%w: see --endpoint, --cacert, --cert, --key and --user", err)
	}
	id.cluster, id.self = s.Header.ClusterId, fabric.MemberID(s.Header.MemberId)
	return nil
}

// warn warns of a trouble when it begins, and again while it lasts; nil: it is over.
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

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

func (r *runner) now() time.Duration { return time.Since(r.began) }

// input gives the observer something, and has done what it wants. Nothing here waits.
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
	offer(r.polls, struct{}{}, out.poll)
	offer(r.campaigns, out.campaign, out.campaign.term != 0)
	if out.lost.lost() {
		r.updateState(func(s *State) { s.LeadersLost++ })
		r.Logger.Info("the leader "+out.lost.String(), zap.Stringer("leader", s.leader), zap.Uint64("term", s.term))
	}
}

func offer[T any](c chan T, v T, wanted bool) {
	if wanted {
		select {
		case c <- v:
		default:
		}
	}
}

// serve calls do for all that comes, until it fails or ctx ends.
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
	return serve(ctx, r.timer.C, func(time.Time) error { r.input(func(*core, time.Duration) {}); return nil })
}

// watch follows the member from process to process.
func (r *runner) watch(ctx context.Context) error {
	for {
		var p *process
		if !r.await(ctx, func() (err error) {
			if err = r.find(); err == nil {
				p, err = openProcess(r.pidNow())
			}
			return err
		}) {
			return nil
		}
		var err error
		p.syncs, err = fsync.Watch(p.pid)
		r.warn("a disk that hangs will not be seen", err)
		r.updateState(func(s *State) {
			if s.DiskMonitoring, s.DiskMonitoringError = err == nil, ""; err != nil {
				s.DiskMonitoringError = err.Error()
			}
		})
		p.watch(ctx, r.core.election/2, r.leads.Load, func(h health) { r.input(func(o *core, now time.Duration) { o.setProcess(now, h) }) })
		r.group.Go(func() error { p.close(); return nil }) // the kernel takes a second
		if ctx.Err() != nil {
			return nil
		}
	}
}

func (r *runner) pollStatus(ctx context.Context) error {
	var term uint64          // the highest one
	var termAt time.Duration // when it was shown last, or no leader was
	return serve(ctx, r.polls, func(struct{}) error {
		asked := r.now()
		s, err := r.member.status(ctx)
		if r.warn("the member does not answer", err); err != nil {
			termAt = asked
			return nil
		}
		if s.RaftTerm >= term || s.Leader == 0 {
			term, termAt = max(term, s.RaftTerm), asked
		} else if asked-termAt > restoredAfter {
			return fmt.Errorf("the term has fallen from %d to %d, as after a restore: start the observer again", term, s.RaftTerm)
		}
		if s.Header.ClusterId != r.core.cluster || fabric.MemberID(s.Header.MemberId) != r.core.self {
			return fmt.Errorf("member %x of cluster %x has taken the place of %s: start the observer again", s.Header.MemberId, s.Header.ClusterId, r.core.self)
		}
		r.input(func(o *core, now time.Duration) {
			o.setStatus(now, status{asked, s.RaftTerm, fabric.MemberID(s.Leader), s.RaftIndex})
		})
		return nil
	})
}

func (r *runner) requestCampaigns(ctx context.Context) error {
	return serve(ctx, r.campaigns, func(was status) error {
		lg := r.Logger.With(zap.Stringer("leader", was.leader), zap.Uint64("term", was.term))
		if r.DryRun {
			r.updateState(func(s *State) { s.CampaignRequests.DryRun++ })
			lg.Info("dry run: the member would be told to campaign now")
			return nil
		}
		// Others count on it for no longer.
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
			lg.Warn("the member could not be told to campaign: raft's own timers decide", zap.Error(err))
		}
		return nil
	})
}
