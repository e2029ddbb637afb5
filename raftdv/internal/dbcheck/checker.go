package dbcheck

import (
	"context"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/raftdv/dv/internal/durable"
)

const (
	// The pause between comparison rounds doubles from minPause to maxPause, and is reset when the
	// member becomes ready. Before that it is capped at maxStartPause, because an election may be
	// waiting for the next round.
	minPause, maxStartPause, maxPause = 10 * time.Millisecond, 200 * time.Millisecond, 2 * time.Second
	// disputeTimeout is how long a member whose database may have diverged waits for a majority to
	// agree with it, before it accepts the leader's database as the correct one. Without
	// Config.Strict, it also limits how long that member's clients wait.
	disputeTimeout = 10 * time.Second
	// warnEvery is the interval between warnings about a check that reaches no verdict.
	warnEvery = 10 * time.Second
)

// Config holds the settings of a Checker. All fields must be set.
type Config struct {
	Logger *zap.Logger
	// Path is the path under the peer URLs at which all members serve their Checker.
	Path string
	// SuspectFile is the path of a marker file that exists while the database needs verification,
	// so that this need survives a restart. The file is empty unless the database has diverged, in
	// which case it holds the evidence.
	SuspectFile string
	// Strict makes the member compare all keys, and serve no clients until its database is
	// verified. Otherwise a member compares all keys only if its database was restored or has
	// diverged before.
	Strict bool
	// Alarms is true if etcd's periodic corruption check is enabled. A difference from a peer that
	// applies the same log is then left to that check, unless Strict is set or this member was
	// restored from a snapshot.
	Alarms bool
	// Forced is true for a member that starts with --force-new-cluster, whose database is the cluster's by definition.
	Forced bool
	// RolledBack reports whether this member restarted with a shorter log than its peers had seen
	// from it.
	RolledBack func() bool
	// SetUnverified is called with true if the member should not lead, and with false if it may.
	SetUnverified func(bool)
	// Diverged is called with the evidence if the database does not belong to the cluster's log. It must stop the member.
	Diverged func(evidence string)
}

// A Checker compares one member's database with those of its peers, and serves the peers'
// comparison requests.
type Checker struct {
	cfg    Config
	server Server
	// startIndex is the index that the database had applied when the process started.
	startIndex uint64
	// divergedBefore is true if an earlier process exited because the database had diverged.
	divergedBefore bool
	suspect        atomic.Bool
	committed      atomic.Uint64 // the highest commit index that was passed to Stored

	ready         chan struct{} // closed by Ready, after it has set readyRevision
	readyRevision int64
	verified      chan struct{}
	// asking and answering are semaphores that each allow one scan of the whole database at a time.
	// The first is for this member's own comparisons, and the second for those that peers request.
	asking, answering chan struct{}

	disputedAt time.Time // owned by Run; zero if no peer contradicts this member
}

// New returns the checker of a server that has opened its database and has not started yet.
func New(cfg Config, server Server) *Checker {
	c := &Checker{
		cfg: cfg, server: server, ready: make(chan struct{}), verified: make(chan struct{}),
		asking: make(chan struct{}, 1), answering: make(chan struct{}, 1),
	}
	var term uint64
	server.DVWithBackend(func(b backend.Backend) { c.startIndex, term = schema.ReadConsistentIndex(b.ReadTx()) })
	info, err := os.Stat(cfg.SuspectFile)
	c.divergedBefore = err == nil && info.Size() > 0
	// No leader is ever elected in term 1, so a database at term 1 has never applied a request. Any
	// data in it was restored from a snapshot and needs verification.
	c.suspect.Store(err == nil || term == 1)
	hard, _, _ := server.DVLog().InitialState() // the log is in memory and returns no errors
	c.committed.Store(hard.GetCommit())
	return c
}

// Stored records the commit index of a Ready, after its entries were added to the log. etcd may apply an entry while the log still
// holds an uncommitted one at the same index.
func (c *Checker) Stored(commit uint64) {
	if commit != 0 {
		c.committed.Store(commit)
	}
}

// Ready must be called once, when the server has caught up and is about to serve clients. It blocks
// until the server may do so, and returns false if the server stops first.
func (c *Checker) Ready() bool {
	c.readyRevision = c.sample().Revision
	close(c.ready)
	var timeout <-chan time.Time
	if !c.cfg.Strict {
		// Delay clients only if the database has most likely diverged.
		if !c.divergedBefore && !(c.suspect.Load() && c.cfg.RolledBack()) {
			return true
		}
		timeout = time.After(disputeTimeout)
	}
	select {
	case <-c.verified:
	case <-timeout:
	case <-c.server.StoppingNotify():
		return false
	}
	return true
}

func (c *Checker) isReady() bool {
	select {
	case <-c.ready:
		return true
	default:
		return false
	}
}

// Run compares the database with the peers' until there is a verdict or ctx ends.
func (c *Checker) Run(ctx context.Context) {
	if c.suspect.Load() && !c.divergedBefore {
		c.markSuspect("")
	}
	began, warn := time.Now(), rate.Sometimes{Interval: warnEvery}
	for pause, ready := minPause, c.ready; ; pause = min(2*pause, maxPause) {
		v := verdict{verified: true}
		if !c.cfg.Forced {
			v = c.round(ctx)
		}
		switch {
		case ctx.Err() != nil:
			return
		case v.verified:
			c.accept(time.Since(began))
			return
		case v.diverged:
			c.markSuspect(v.dispute)
			c.cfg.Diverged(v.dispute)
			return
		case v.dispute != "" && time.Since(c.disputedAt) >= maxPause:
			// The difference has lasted long enough that a diverged peer would usually have exited
			// by now, so alert the operator.
			warn.Do(func() {
				c.cfg.Logger.Error("this member's database differs from a peer's: start any members that are down, "+
					"compare all with 'etcdctl endpoint hashkv --cluster', and replace the one that differs", zap.String("difference", v.dispute))
			})
		case c.cfg.Strict && c.isReady() && time.Since(began) >= warnEvery:
			warn.Do(func() {
				c.cfg.Logger.Warn("this member serves no clients until a majority has confirmed its database: " +
					"make the other members reachable, or restart this one with --dv-rollback=detect")
			})
		}
		if ready != nil {
			pause = min(pause, maxStartPause)
		}
		select {
		case <-time.After(pause):
		case <-ready:
			pause, ready = minPause, nil
		case <-ctx.Done():
			return
		}
	}
}

// round compares this member with all other voters in parallel, and returns as soon as the results
// allow a verdict.
func (c *Checker) round(ctx context.Context) verdict {
	id, leader := c.server.MemberID(), c.server.Leader()
	self := standing{suspect: c.suspect.Load(), leader: leader == id, overdue: !c.disputedAt.IsZero() && time.Since(c.disputedAt) > disputeTimeout}
	peers := slices.DeleteFunc(c.server.Cluster().Members(), func(m *membership.Member) bool {
		self.voter = self.voter || m.ID == id && !m.IsLearner
		return m.ID == id || m.IsLearner
	})
	// A member that is still replaying its log may not know of the other members yet.
	if len(peers) == 0 && !c.isReady() {
		c.cfg.SetUnverified(false)
		return verdict{}
	}
	type answer struct {
		i int
		finding
	}
	answers := make(chan answer, len(peers))
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for i, p := range peers {
		wg.Go(func() { answers <- answer{i, c.compareWith(ctx, p)} })
	}
	findings := make([]finding, len(peers))
	v := decide(self, findings)
	for range peers {
		a := <-answers
		a.leads = a.peer == leader
		findings[a.i] = a.finding
		if v = decide(self, findings); v.verified || v.diverged {
			return v
		}
		// Allow this member to lead right away, without waiting for peers that may be down.
		if v.mayLead && !self.suspect {
			c.cfg.SetUnverified(false)
		}
	}
	c.cfg.SetUnverified(!v.mayLead)
	if v.dispute == "" {
		c.disputedAt = time.Time{}
	} else if c.disputedAt.IsZero() {
		c.disputedAt = time.Now()
	}
	return v
}

func (c *Checker) markSuspect(evidence string) {
	if err := durable.Write(c.cfg.SuspectFile, []byte(evidence)); err != nil {
		c.cfg.Logger.Warn("failed to write the marker file for an unverified database; a restart may skip the verification", zap.Error(err))
	}
}

func (c *Checker) accept(took time.Duration) {
	c.cfg.Logger.Info("verified that the database belongs to the cluster's log", zap.Duration("took", took))
	wasSuspect := c.suspect.Swap(false)
	c.cfg.SetUnverified(false)
	close(c.verified)
	if wasSuspect {
		_ = durable.Remove(c.cfg.SuspectFile) // if removal fails, the next process verifies the database again
	}
}
