package health

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3"

	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/base/timing"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/etcd/redirect"
	"github.com/raftdv/dv/internal/transport"
)

// Server is the patched etcd server. Only Alarms blocks.
type Server interface {
	MemberID() types.ID
	Leader() types.ID
	CommittedIndex() uint64
	AppliedIndex() uint64
	Alarms() []*pb.AlarmMember
	// DVDatabaseLocked reports whether the database is being defragmented or replaced.
	DVDatabaseLocked() bool
}

// Transport is the part of the peer transport that a Supervisor uses.
type Transport interface {
	UpdateHealth()
	BeginTransfer(*raft.Status) (transport.Transfer, bool)
}

// Config holds the settings of a Supervisor.
type Config struct {
	Logger    *zap.Logger
	Server    Server
	Transport Transport
	// RaftStatus returns the status of the member's raft node.
	RaftStatus func() raft.Status
	// Damaged reports, without blocking, whether a record has failed its check or the member is unfit, and Unfit
	// whether it serves no data. Both may be nil.
	Damaged func() bool
	Unfit   func() bool
	// ElectionTimeout is raft's.
	ElectionTimeout time.Duration
	// Drain refuses clients while the member drains. It is nil unless draining is on.
	Drain *redirect.Drain
}

// A Supervisor acts on the health of one member. It implements transport.HealthProgram, and is safe for
// concurrent use.
type Supervisor struct {
	cfg Config

	judgment         atomic.Pointer[transport.Judgment]
	defragmentations atomic.Int32
	alarms           atomic.Pointer[[]string]
	alarmsPolled     timing.Instant

	alarmsDue    chan struct{} // signaled when the alarms must be read again
	changed      chan struct{} // signaled when the judgment has changed
	transferDue  chan struct{} // signaled while the judgment asks for a transfer
	transferring chan struct{} // holds an element during a transfer
}

// New returns the supervisor of a server that has not started yet.
func New(cfg Config) *Supervisor {
	s := &Supervisor{
		cfg:          cfg,
		alarmsDue:    make(chan struct{}, 1),
		changed:      make(chan struct{}, 1),
		transferDue:  make(chan struct{}, 1),
		transferring: make(chan struct{}, 1),
	}
	s.judgment.Store(&transport.Judgment{})
	s.alarms.Store(new([]string))
	return s
}

// Measure implements transport.HealthProgram.
func (s *Supervisor) Measure(local *health.Local) {
	local.Committed = s.cfg.Server.CommittedIndex()
	local.Applied = s.cfg.Server.AppliedIndex()
	local.Locked = s.cfg.Server.DVDatabaseLocked()
	local.Defragmenting = s.defragmentations.Load() > 0
	local.Damaged = s.cfg.Damaged != nil && s.cfg.Damaged()
}

// Judged implements transport.HealthProgram.
func (s *Supervisor) Judged(j transport.Judgment) {
	s.pollAlarms()

	if *s.judgment.Load() != j {
		s.judgment.Store(new(j))
		chans.Signal(s.changed)
	}
	if j.ShouldTransfer && s.leads() {
		chans.Signal(s.transferDue)
	}
}

func (s *Supervisor) leads() bool { return s.cfg.Server.Leader() == s.cfg.Server.MemberID() }

// Run acts on the judgments until ctx is done.
func (s *Supervisor) Run(ctx context.Context) {
	// A transfer can take an election timeout, and must not delay the refusal of clients.
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for chans.Await(ctx, s.transferDue) {
			s.transfer(ctx)
		}
	})
	wg.Go(func() { s.watchAlarms(ctx) })

	if s.cfg.Drain == nil {
		return
	}
	for chans.Await(ctx, s.changed) {
		if j := s.judgment.Load(); j.Draining {
			s.cfg.Drain.Set(j.Cause)
		} else {
			s.cfg.Drain.Set("")
		}
	}
}

// ServingPath is the path of the check for load balancers.
const ServingPath = "/dv/serving"

// ServeHTTP answers the check for load balancers. The check fails while the member is unfit, and while it
// drains, whether or not it then also refuses clients.
func (s *Supervisor) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")

	switch j := s.judgment.Load(); {
	case s.cfg.Unfit != nil && s.cfg.Unfit():
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintln(w, "unfit: a majority has contradicted this member's data")
	case j.Draining:
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, "draining: %s\n", j.Cause)
	case j.Cause != "":
		fmt.Fprintf(w, "serving: %s\n", j.Cause)
	default:
		fmt.Fprintln(w, "serving")
	}
}
