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

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"

	"github.com/raftdv/dv/internal/base/durable"
)

const (
	// The pause between comparison rounds doubles from minPause to maxPause, and is reset when the
	// member becomes ready. Before that it is capped at maxStartPause, because an election may be
	// waiting for the next round.
	minPause      = 10 * time.Millisecond
	maxStartPause = 200 * time.Millisecond
	maxPause      = 2 * time.Second
	// maxClientDelay limits how long the clients of a member whose database has probably diverged wait
	// for a verdict, unless Config.Strict is set.
	maxClientDelay = 10 * time.Second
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
	// diverged before, or with a peer that is known to differ.
	Strict bool
	// Forced is true for a member that starts with --force-new-cluster, whose database is the
	// cluster's by definition.
	Forced bool
	// RolledBack reports whether this member restarted with a shorter log than its peers had seen
	// from it.
	RolledBack func() bool
	// SetUnverified is called with true if the member should not lead, and with false if it may.
	SetUnverified func(bool)
	// SetDifference is called with a description of how peers' databases differ, or with "" if none does.
	SetDifference func(string)
	// Diverged is called with the evidence if this member was restored or rolled back, and a majority
	// of the voters agrees on other data. It must stop the member.
	Diverged func(evidence string)
}

// A Checker compares one member's database with those of its peers, and serves the peers'
// comparison requests.
type Checker struct {
	cfg    Config
	server Server
	// startIndex is the index that the database had applied when the process started.
	startIndex uint64
	// startCommit is the log's commit index at that time.
	startCommit uint64
	// divergedBefore is true if an earlier process exited because the database had diverged.
	divergedBefore bool
	suspect        atomic.Bool
	committed      atomic.Uint64 // the highest commit index that was passed to Stored

	ready         chan struct{} // closed by Ready, after it has set readyRevision
	readyRevision int64
	verified      chan struct{}
	// asking and answering are semaphores that each allow one scan of the whole database at a time.
	// The first is for this member's own comparisons, and the second for those that peers request.
	asking    chan struct{}
	answering chan struct{}
	// requests and scanRequests are semaphores that each admit maxRequests of the peers' requests.
	requests     chan struct{}
	scanRequests chan struct{}

	// The remaining fields are owned by Run.
	began      time.Time
	dispute    dispute
	logDispute rate.Sometimes
}

// New returns the checker of a server that has opened its database and has not started yet.
func New(cfg Config, server Server) *Checker {
	c := &Checker{
		cfg:          cfg,
		server:       server,
		ready:        make(chan struct{}),
		verified:     make(chan struct{}),
		asking:       make(chan struct{}, 1),
		answering:    make(chan struct{}, 1),
		requests:     make(chan struct{}, maxRequests),
		scanRequests: make(chan struct{}, maxRequests),
		logDispute:   rate.Sometimes{Interval: warnEvery},
	}

	var term uint64
	server.DVWithBackend(func(b backend.Backend) { c.startIndex, term = schema.ReadConsistentIndex(b.ReadTx()) })
	info, err := os.Stat(cfg.SuspectFile)
	c.divergedBefore = err == nil && info.Size() > 0

	// No leader is ever elected in term 1, so a database at term 1 has never applied a request. Any
	// data in it was restored from a snapshot and needs verification.
	c.suspect.Store(err == nil || term == 1)

	hard, _, _ := server.DVLog().InitialState() // the log is in memory and returns no errors
	c.startCommit = hard.GetCommit()
	c.committed.Store(c.startCommit)
	return c
}

// Stored records the commit index of a Ready, after its entries were added to the log. etcd may apply
// an entry while the log still holds an uncommitted one at the same index.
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
		timeout = time.After(maxClientDelay)
	}

	select {
	case <-c.verified:
	case <-timeout:
	case <-c.server.StoppingNotify():
		return false
	}
	return true
}

func (c *Checker) isReady() bool { return isClosed(c.ready) }

func (c *Checker) isVerified() bool { return isClosed(c.verified) }

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// Run compares the database with the peers' until it is verified and no peer is known to differ, the
// member must exit, or ctx ends.
func (c *Checker) Run(ctx context.Context) {
	c.began = time.Now()
	if c.cfg.Forced {
		c.accept()
		return
	}
	if c.suspect.Load() && !c.divergedBefore {
		c.markSuspect("")
	}

	warn := rate.Sometimes{Interval: warnEvery}
	ready := c.ready
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		exit := c.round(ctx)
		if ctx.Err() != nil {
			return
		}
		if exit {
			// The evidence is saved first, because Diverged ends the process.
			c.markSuspect(c.dispute.String())
			c.cfg.Diverged(c.dispute.String())
			return
		}

		c.report()
		if c.isVerified() && !c.dispute.open() {
			return
		}

		withheld := c.cfg.Strict && !c.isVerified()
		delaysClients := withheld && (c.isReady() || c.dispute.open())
		if delaysClients && time.Since(c.began) >= warnEvery {
			warn.Do(func() {
				c.cfg.Logger.Warn("this member serves no clients until a majority has confirmed its database: " +
					"make the other members reachable, or restart this one with --dv-rollback=detect")
			})
		}

		if ready != nil {
			pause = min(pause, maxStartPause)
		}
		select {
		case <-time.After(max(pause, c.dispute.pause(time.Now()))):
		case <-ready:
			pause = minPause
			ready = nil
		case <-ctx.Done():
			return
		}
	}
}

// report publishes the state of the dispute.
func (c *Checker) report() {
	c.cfg.SetDifference(c.dispute.String())
	if !c.dispute.open() {
		return
	}
	c.logDispute.Do(func() {
		c.cfg.Logger.Error("this member's database differs from a peer's, so clients may get inconsistent results: "+
			"save every member's data with 'etcdctl snapshot save', "+
			"and compare their keys before you replace any member, "+
			"because even a majority may lack writes", zap.String("difference", c.dispute.String()))
	})
}

// peersToCompare returns the other voters, and whether this member is a voter. Once the database is
// verified, it returns only the peers that are known to differ.
func (c *Checker) peersToCompare() (peers []*membership.Member, voter bool) {
	for _, m := range c.server.Cluster().Members() {
		switch {
		case m.IsLearner:
		case m.ID == c.server.MemberID():
			voter = true
		case !c.isVerified() || c.dispute.includes(m.ID):
			peers = append(peers, m)
		}
	}
	return peers, voter
}

// round compares this member with its peers in parallel, and reports whether it must exit. It acts on
// each result as it arrives, so that a peer that is down delays no verdict.
func (c *Checker) round(ctx context.Context) (exit bool) {
	// Until this member has replayed its own log, the absence of a difference means nothing. It must not
	// lead on that basis, because nothing would depose it once the difference is found.
	if !c.isReady() && c.sample().Low < c.startCommit {
		return false
	}

	peers, voter := c.peersToCompare()
	c.dispute.retain(func(id types.ID) bool {
		return slices.ContainsFunc(peers, func(m *membership.Member) bool { return m.ID == id })
	})
	if len(peers) == 0 {
		c.cfg.SetUnverified(false)
		// A member that has not caught up may not know of the other members yet.
		if voter && c.isReady() && !c.isVerified() {
			c.accept()
		}
		return false
	}

	// On return, the comparisons are first canceled and then awaited, so that none outlives the
	// round.
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	scanCtx, cancelScans := context.WithCancel(ctx)
	defer cancelScans()

	self := standing{suspect: c.suspect.Load(), rolledBack: c.cfg.RolledBack(), voter: voter}
	leader := c.server.Leader()
	answers := make(chan finding, len(peers))
	for _, p := range peers {
		// Only a scan ends a dispute, because new writes push a difference out of the recent changes.
		scan := c.cfg.Strict || self.suspect || c.dispute.includes(p.ID)
		wg.Go(func() { answers <- c.compareWith(ctx, scanCtx, p, scan) })
	}

	agree := func(a, b finding) bool { return c.peersAgree(ctx, a, b) }
	findings := make([]finding, len(peers))
	for i := range findings {
		f := <-answers
		f.leads = f.peer == leader
		findings[i] = f
		c.dispute.record(time.Now(), f)
		if c.isVerified() || ctx.Err() != nil {
			continue
		}

		switch v := decide(self, findings); {
		case v.verified:
			c.accept()
			cancelScans()
		case f.result == different && mustExit(self, findings, agree):
			return true
		case i == len(findings)-1:
			c.cfg.SetUnverified(!v.mayLead)
		case v.mayLead && !self.suspect:
			c.cfg.SetUnverified(false)
		}
	}
	return false
}

func (c *Checker) markSuspect(evidence string) {
	if err := durable.Write(c.cfg.SuspectFile, []byte(evidence)); err != nil {
		c.cfg.Logger.Warn("failed to write the marker file for an unverified database; "+
			"a restart may skip the verification", zap.Error(err))
	}
}

func (c *Checker) accept() {
	c.cfg.Logger.Info("verified that the database belongs to the cluster's log",
		zap.Duration("took", time.Since(c.began)))

	wasSuspect := c.suspect.Swap(false)
	c.cfg.SetUnverified(false)
	close(c.verified)
	if wasSuspect {
		_ = durable.Remove(c.cfg.SuspectFile) // if removal fails, the next process verifies the database again
	}
}
