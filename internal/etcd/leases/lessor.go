package leases

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/config"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/lease/leasehttp"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/etcd/inherit"
	"github.com/raftdv/dv/internal/transport"
)

const (
	// maxFloorWait bounds the wait for entries to be applied. It equals etcd's own timeout for
	// that.
	maxFloorWait = time.Second
	// maxForwardedRequest is etcd's limit on the size of a forwarded lease request, in bytes.
	maxForwardedRequest = 64 << 10
	// slowConfirmation is how long a request waits for a leadership confirmation before it also
	// tries a linearizable read.
	slowConfirmation = 50 * time.Millisecond
	// maxReportAttempts bounds how often a time to live is read because this member was promoted or demoted
	// meanwhile.
	maxReportAttempts = 3
	// refusalPause delays the refusal to list a lease's keys for another member. etcd repeats that request at once
	// until its timeout, and each attempt needs a fresh confirmation.
	refusalPause = 50 * time.Millisecond
)

// Server is the part of the patched server that Lessor uses.
type Server interface {
	transport.StateMachine
	CommittedIndex() uint64
	AppliedIndex() uint64
	AuthStore() auth.AuthStore
	AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error)
	MemberID() types.ID
	Alarms() []*pb.AlarmMember
	DVLog() raft.Storage
	Config() config.ServerConfig
	LeaderChangedNotify() <-chan struct{}
	LinearizableReadNotify(context.Context) error
	// DVDatabaseLocked reports whether the database is being defragmented or replaced.
	DVDatabaseLocked() bool
	// DVHoldDatabase waits until the database is not being defragmented, and keeps it so until release
	// is called. It also waits for a commit that is in progress.
	DVHoldDatabase() (release func())
}

// Transport is the part of the raftdv transport that confirms a leader.
type Transport interface {
	Floor() uint64
	CanConfirmLeader() bool
	IsLeaderConfirmed() bool
	ConfirmLeader(ctx context.Context, fresh bool) error
	Fence(term uint64)
	FenceTerm(term uint64)
}

// A Tracker knows the leader even while the raft loop, which publishes it, waits for the disk.
type Tracker interface {
	Leader() types.ID
}

// Lessor wraps the lessor of the patched server so that a leader never returns stale information
// about leases. A response could be stale for two reasons:
//
//   - The leader may have been deposed without knowing it. Lessor therefore first has a majority
//     confirm the leadership (invariant L1, docs/design/requests.md#leases).
//   - A client may know of an entry that the leader has not applied, because a follower committed
//     it without waiting for the leader, or a new leader committed it. Lessor therefore waits for
//     the entries that could change the response (invariant C4).
//
// A Lessor is safe for concurrent use once Wrap and Connect have returned. Without Connect, as in
// etcd's unit tests, it adds no checks.
type Lessor struct {
	lease.Lessor
	// PermitKeys, if not nil, returns an error if this member must not tell another member the keys of a lease. It
	// must be set before Handler is called.
	PermitKeys func(context.Context) error

	server          Server
	transport       Transport       // nil until Connect
	tracker         Tracker         // nil until Connect
	inheritance     *inherit.Lessor // nil without Inherit
	electionTimeout time.Duration
	requestTimeout  time.Duration
	changes         leaseChanges
	contact         contact
	permissions     permissions
	batched         *semaphore.Weighted // counts the renewals in the batches that are being served
	fencedTerm      uint64              // the latest term passed to FenceTerm; owned by the raft loop

	mu       sync.Mutex    // guards promoted
	promoted chan struct{} // closed while the lessor is promoted
}

// Wrap initializes l with etcd's lessor and returns the lessor that the patched server must use.
func (l *Lessor) Wrap(lessor lease.Lessor, s Server) lease.Lessor {
	cfg := s.Config()
	l.Lessor = lessor
	l.server = s
	l.electionTimeout = cfg.ElectionTimeout()
	l.requestTimeout = cfg.ReqTimeout()
	l.batched = semaphore.NewWeighted(maxBatchedLeases)
	l.promoted = make(chan struct{})
	return l
}

// Connect gives l the server's transport, which etcd creates after its lessor. It must follow Wrap.
func (l *Lessor) Connect(t Transport, tracker Tracker) {
	l.transport = t
	l.tracker = tracker
}

// Appending is called by the raft loop before it writes or sends entries. If the entries include a
// lease grant, a revocation or a configuration change, Appending blocks until the leadership
// confirmations that this member gave to earlier leaders have expired. The first entries of a term wait for a window.
func (l *Lessor) Appending(entries []*raftpb.Entry) {
	if l.transport == nil || len(entries) == 0 {
		return
	}

	// An earlier leader that is still confirmed would go on renewing leases without knowing of
	// these entries.
	fenced := l.changes.record(entries, l.server.AppliedIndex())
	if term := entries[len(entries)-1].GetTerm(); term > l.fencedTerm {
		l.transport.FenceTerm(term)
		l.fencedTerm = term
	}
	if fenced != 0 {
		l.transport.Fence(fenced)
	}
}

// Grant is called by the apply loop. etcd's lessor would wait for the database while it holds the
// lock that all renewals need, and that the raft loop needs in an election, so Grant waits first.
func (l *Lessor) Grant(id lease.LeaseID, ttl int64) (*lease.Lease, error) {
	release := l.server.DVHoldDatabase()
	defer release()
	return l.Lessor.Grant(id, ttl)
}

// Checkpoint is called by the apply loop. It waits for the database in the same way as Grant.
func (l *Lessor) Checkpoint(id lease.LeaseID, remainingTTL int64) error {
	release := l.server.DVHoldDatabase()
	defer release()
	return l.Lessor.Checkpoint(id, remainingTTL)
}

// ChecksLeadership reports whether Renew itself verifies leadership with a majority. If not, the server
// must run etcd's own leadership check.
func (l *Lessor) ChecksLeadership() bool { return l.transport != nil }

// Confirms reports whether all voters take part in confirming leaders.
func (l *Lessor) Confirms() bool {
	return l.transport != nil && l.transport.CanConfirmLeader()
}

// confirm waits until a majority has confirmed that this member is the leader. If the confirmation
// is slow or unavailable, confirm also tries a linearizable read, which works over any transport.
// It returns
//
//   - lease.ErrNotPrimary if this member is not the leader, so that etcd forwards the request;
//   - ErrLeaderChanged after the timeout, so that the client tries another member or a [PatientRenewer]
//     tries again.
func (l *Lessor) confirm(ctx context.Context, timeout time.Duration, fresh bool) error {
	// The channel is taken before the check, so that no change of leader falls between them.
	changed := l.server.LeaderChangedNotify()
	if !l.leads() {
		return lease.ErrNotPrimary
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	// The first result counts. The channel has room for both, so neither sender is left behind.
	results := make(chan error, 2)
	read := time.AfterFunc(slowConfirmation, func() { results <- l.server.LinearizableReadNotify(ctx) })
	defer read.Stop()
	go func() {
		err := l.transport.ConfirmLeader(ctx, fresh)
		if !errors.Is(err, transport.ErrCannotConfirm) {
			results <- err
		} else if read.Stop() {
			// No confirmation will come, so the read need not wait for its timer.
			results <- l.server.LinearizableReadNotify(ctx)
		}
	}()

	var err error
	select {
	case err = <-results:
	case <-changed:
		return lease.ErrNotPrimary
	}

	switch {
	case err == nil && l.leads():
		// A linearizable read also succeeds at a follower, so the role is checked again.
		return nil
	case err == nil, l.follows():
		return lease.ErrNotPrimary
	}
	return etcderrors.ErrLeaderChanged
}

// awaitLeadership returns nil when this member is confirmed as the leader. Its errors are those of
// confirm. It also returns lease.ErrNotPrimary if entries of earlier terms are not applied yet.
func (l *Lessor) awaitLeadership(ctx context.Context, fresh bool) error {
	var err error
	switch {
	case l.transport == nil:
		return nil
	case !fresh && l.isConfirmed():
		// A leader that renews leases is nearly always confirmed already, and then needs no timer or goroutine.
	case l.Confirms():
		err = l.confirm(ctx, l.electionTimeout, fresh)
	default:
		err = l.awaitContact(ctx)
	}
	if err != nil {
		return err
	}

	if l.lacksEarlierTerms() {
		return lease.ErrNotPrimary
	}
	return nil
}

// isConfirmed reports whether this member leads, and has a confirmation of that which is still valid.
func (l *Lessor) isConfirmed() bool {
	return l.transport != nil && l.leads() && l.transport.IsLeaderConfirmed()
}

// lacksEarlierTerms reports whether this leader has yet to apply entries of earlier terms. Their grants and revocations
// may be untracked, so it cannot answer for any lease until then.
func (l *Lessor) lacksEarlierTerms() bool { return l.server.AppliedIndex() < l.changes.firstOfTerm() }

// awaitLeadershipToRenew is awaitLeadership for renewals. A deposed leader whose raft loop waits for the disk still
// takes itself for the leader, and must forward them nevertheless.
func (l *Lessor) awaitLeadershipToRenew(ctx context.Context) error {
	if l.isReplaced() {
		return lease.ErrNotPrimary
	}

	err := l.awaitLeadership(ctx, false)
	if err != nil && l.isReplaced() {
		return lease.ErrNotPrimary
	}
	return err
}

// isReplaced reports whether another member is known to lead, which the raft loop may not have published yet.
func (l *Lessor) isReplaced() bool {
	if l.tracker == nil {
		return false
	}

	leader := l.tracker.Leader()
	return leader != l.server.MemberID() && leader != types.ID(raft.None)
}

// awaitRenewal returns nil when this member may renew a lease as the leader.
//
// Of the entries of its own term, it waits only for the grants and revocations of that lease. Leases
// therefore survive a slow disk or a defragmentation of the leader.
func (l *Lessor) awaitRenewal(id lease.LeaseID) error {
	if err := l.awaitLeadershipToRenew(context.Background()); err != nil {
		return err
	}

	change := l.changes.last(id)
	if change.index == 0 {
		return nil
	}

	// The wait is made in steps, because a revocation can become overdue during it.
	for range maxFloorWait / health.MaxApplyDelay {
		if l.isOverdueRevocation(change) {
			return lease.ErrLeaseNotFound
		}

		ctx, cancel := context.WithTimeout(context.Background(), health.MaxApplyDelay)
		applied := l.await(ctx, change.index)
		cancel()
		if applied {
			return nil
		}
	}
	return lease.ErrNotPrimary
}

// Renew renews a lease, for a client of this member or for another member. After
// lease.ErrNotPrimary, etcd retries at the current leader.
func (l *Lessor) Renew(id lease.LeaseID) (int64, error) {
	extension := time.AfterFunc(slowConfirmation, func() { l.extend(id) })
	err := l.awaitRenewal(id)
	extension.Stop()
	if err != nil {
		return -1, err
	}
	return l.Lessor.Renew(id)
}

// extend renews those of the leases that have not expired, for renewals that cannot be answered yet.
// Only the response has to wait. Extending a lease early is safe, and keeps it from expiring meanwhile.
func (l *Lessor) extend(ids ...lease.LeaseID) {
	began := time.Now()
	for _, id := range ids {
		// A renewal can block. The rest is then given up, so that no lease is extended long after its
		// client asked.
		if time.Since(began) > maxRenewalAge {
			return
		}
		if found := l.Lookup(id); found != nil && found.Remaining() > 0 {
			_, _ = l.Lessor.Renew(id)
		}
	}
}

// MayCheckpoint returns nil if this member is confirmed as the leader and may therefore propose a
// checkpoint. The member can be deposed before it does, so the proposal must also be restricted to its
// term; see leaderterm.ProposeOnce.
func (l *Lessor) MayCheckpoint(ctx context.Context) error {
	if l.transport == nil {
		return nil
	}

	// The confirmation must be fresh. In a window, a checkpoint would stay uncommitted, and could later undo the
	// renewals that follow it.
	return l.confirm(ctx, l.requestTimeout, true)
}

// MayExpire is like MayCheckpoint, for the revocation of a lease that this member found to have expired.
func (l *Lessor) MayExpire(ctx context.Context, id lease.LeaseID) error {
	if l.transport == nil {
		return nil
	}
	if err := l.confirm(ctx, l.requestTimeout, false); err != nil {
		return err
	}

	// If this member was deposed and elected again since it found the lease expired, etcd has
	// extended the lease, which must then not be revoked. It also does that when it applies the first entry of its term.
	if l.lacksEarlierTerms() {
		return errExtended
	}
	if found := l.Lookup(id); found != nil && found.Remaining() > 0 {
		return errExtended
	}
	return nil
}

var errExtended = errors.New("the lease is no longer expired, because a leader change extended it")

// Leases lists the leases. It first waits for the grants and revocations that raft has delivered as committed,
// which a follower may have applied before this leader. If those are not applied within one second, Leases returns
// the local state, as stock etcd always does.
func (l *Lessor) Leases() []*lease.Lease {
	l.await(context.Background(), min(l.server.CommittedIndex(), l.changes.lastOfAny()))
	return l.Lessor.Leases()
}

// awaitTimeToLive returns nil when this member may answer r as the leader. Any entry may attach a
// key to a lease. A request for the keys therefore needs a leadership confirmation that starts
// after the request, and waits until all entries that followers may have committed are applied.
func (l *Lessor) awaitTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) error {
	if l.transport != nil && !l.leads() {
		return lease.ErrNotPrimary
	}
	if !l.await(ctx, l.changes.firstOfTerm()) {
		return lease.ErrNotPrimary
	}

	if err := l.awaitLeadership(ctx, r.GetKeys()); err != nil {
		return err
	}

	index := l.changes.last(lease.LeaseID(r.GetID())).index
	if r.GetKeys() {
		index = max(index, l.floor())
	}
	if !l.await(ctx, index) {
		return lease.ErrNotPrimary
	}
	return nil
}

// TimeToLive serves a LeaseTimeToLive request. answer is etcd's own implementation, which forwards
// the request if this member is not the leader.
func (l *Lessor) TimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest,
	answer func(context.Context, *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error),
) (*pb.LeaseTimeToLiveResponse, error) {
	for range maxReportAttempts {
		if err := l.awaitTimeToLive(ctx, r); err != nil {
			forwards := errors.Is(err, lease.ErrNotPrimary) && !l.leads()
			if !forwards {
				break
			}
		}

		valid := l.beginReport(ctx, r.GetID())
		resp, err := answer(ctx, r)
		if err == nil {
			err = l.mayRead(ctx, resp.GetKeys())
		}

		if err != nil {
			return nil, err
		}
		if valid() {
			return resp, nil
		}
	}

	// Clients retry ErrLeaderChanged, but not lease.ErrNotPrimary.
	return nil, etcderrors.ErrLeaderChanged
}

// mayRead checks that the user may read the keys in a response. etcd checked only the keys that
// were attached to the lease when the request arrived.
func (l *Lessor) mayRead(ctx context.Context, keys [][]byte) error {
	if len(keys) == 0 || l.server == nil || !l.server.AuthStore().IsAuthEnabled() {
		return nil
	}

	who, err := l.server.AuthInfoFromCtx(ctx)
	if err != nil || who == nil {
		return cmp.Or(err, auth.ErrUserEmpty)
	}

	store := l.server.AuthStore()
	if store.IsAdminPermitted(who) == nil {
		return nil
	}
	for _, key := range keys {
		if err := store.IsRangePermitted(who, key, nil); err != nil {
			return err
		}
	}
	return nil
}

// Handler returns the handler for the lease requests that other members forward. It rejects a
// LeaseTimeToLive request unless this member may answer it as the leader, and the sender then
// retries. Renewals are checked by Renew.
//
// etcd lets each forwarded request wait for applied, which returns a channel that is closed when
// the committed entries have been applied. That can take a whole defragmentation, so a renewal
// waits only for the entries that concern its lease.
func (l *Lessor) Handler(lessor lease.Lessor, applied func() <-chan struct{}) http.Handler {
	closed := make(chan struct{})
	close(closed)
	waiting := leasehttp.NewHandler(lessor, applied)
	immediate := leasehttp.NewHandler(lessor, func() <-chan struct{} { return closed })

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == leasehttp.LeasePrefix && l.transport != nil {
			if r.Method == batchMethod {
				l.serveBatch(w, r)
			} else {
				immediate.ServeHTTP(w, r)
			}
			return
		}

		if r.URL.Path == leasehttp.LeaseInternalPrefix {
			// etcd's handler reads the body again and reports any error in it.
			var body bytes.Buffer
			_, _ = body.ReadFrom(io.LimitReader(r.Body, maxForwardedRequest+1))
			r.Body = io.NopCloser(&body)

			var req leasepb.LeaseInternalRequest
			if proto.Unmarshal(body.Bytes(), &req) == nil && req.LeaseTimeToLiveRequest != nil {
				if err := l.admitForwarded(r.Context(), req.LeaseTimeToLiveRequest); err != nil {
					http.Error(w, err.Error(), http.StatusServiceUnavailable)
					return
				}
				valid := l.beginReport(r.Context(), req.LeaseTimeToLiveRequest.GetID())
				w = reportWriter{ResponseWriter: w, valid: valid}
			}
		}

		waiting.ServeHTTP(w, r)
	})
}

// admitForwarded returns nil when this member may answer a LeaseTimeToLive request that another has forwarded.
func (l *Lessor) admitForwarded(ctx context.Context, r *pb.LeaseTimeToLiveRequest) error {
	if err := l.awaitTimeToLive(ctx, r); err != nil || !r.Keys || l.PermitKeys == nil {
		return err
	}

	err := l.PermitKeys(ctx)
	if err != nil {
		chans.Await(ctx, time.After(refusalPause))
	}
	return err
}

// AwaitFloor waits for at most one second until the server has applied every entry that followers
// may have committed without waiting for the leader. It reports whether the server has done so.
func (l *Lessor) AwaitFloor(ctx context.Context) (applied bool) {
	floor := l.floor()
	return l.await(ctx, floor) || floor <= l.server.AppliedIndex()
}

func (l *Lessor) floor() uint64 {
	if l.transport != nil {
		return l.transport.Floor()
	}
	return 0
}

// await reports whether the server applies index within maxFloorWait and before ctx is done. A new
// leader also waits for Promote.
func (l *Lessor) await(ctx context.Context, index uint64) bool {
	if l.transport == nil {
		return true
	}

	ctx, cancel := context.WithTimeout(ctx, maxFloorWait)
	defer cancel()

	// Until its promotion, etcd's lessor treats every lease as one that never expires.
	if l.leads() && !chans.Await(ctx, l.promotion()) {
		return false
	}
	return index <= l.server.AppliedIndex() || chans.Await(ctx, l.server.ApplyWait(index))
}

func (l *Lessor) leads() bool { return l.server.Lead() == uint64(l.server.MemberID()) }

// follows reports whether another member is known to lead.
func (l *Lessor) follows() bool { return !l.leads() && l.server.Lead() != raft.None }

// promotion returns a channel that is closed while the lessor is promoted.
func (l *Lessor) promotion() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.promoted
}

// Promote is called by the server when it leads and has applied an empty entry. That is usually
// the first entry of its term, but it can be an older one.
func (l *Lessor) Promote(extend time.Duration) {
	l.Lessor.Promote(extend)
	l.setPromoted(true)
}

// Demote is called by the server whenever raft reports that this member is not the leader.
func (l *Lessor) Demote() {
	l.setPromoted(false)
	l.Lessor.Demote()
}

func (l *Lessor) setPromoted(is bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	select {
	case <-l.promoted:
		// etcd repeats both Promote and Demote, so the channel changes only with the state.
		if !is {
			l.promoted = make(chan struct{})
		}
	default:
		if is {
			close(l.promoted)
		}
	}
}
