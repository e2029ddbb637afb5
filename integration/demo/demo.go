package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/internal/ops/dashboard"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	defaultLoad = 3 * time.Second
	// minMembers is the smallest cluster that survives the loss of a member.
	minMembers    = 3
	verifyTimeout = time.Minute
	writers       = 4
)

// Config configures Run. Binary is required.
type Config struct {
	// Binary is the path of the etcd-dv or etcd binary.
	Binary string
	// Members is the size of the cluster. Default 3.
	Members int
	// TLS makes peers and clients use mutual TLS.
	TLS bool
	// Load is how long to write before and after the loss of the leader.
	// Default 3s.
	Load time.Duration
	// Deadline is the request timeout of the clients that send one request at a time while the
	// leader is killed. Default 10s.
	Deadline time.Duration
	// Args are additional arguments for every member.
	Args []string
	// Ordered runs the members with totally ordered message delivery, and checks that all of them
	// delivered the same sequence.
	Ordered bool
	// Stock is the optional path of a stock etcd binary, whose failover is measured for comparison.
	Stock string
	// Lab, Tool and Etcdctl are the command names to use in printed instructions. The defaults are
	// raftdv-lab, raftdv and etcdctl.
	Lab, Tool, Etcdctl string
	// Stay keeps the cluster running after the writes have been verified, until the context is
	// done.
	Stay bool
	// Listen is host:port of the dashboard. Default: a free port on loopback.
	Listen string
	// Keys is the keyboard input of an interactive user, or nil if there is none. If it is set, the
	// demo waits for the user to open the dashboard, and with Stay it kills the leader again for
	// each line of input.
	Keys io.Reader
}

func (c Config) withDefaults() Config {
	if c.Members == 0 {
		c.Members = minMembers
	}
	if c.Load == 0 {
		c.Load = defaultLoad
	}
	if c.Deadline == 0 {
		c.Deadline = load.DefaultDeadline
	}
	if c.Listen == "" {
		c.Listen = "127.0.0.1:0"
	}
	if c.Lab == "" {
		c.Lab = "raftdv-lab"
	}
	if c.Tool == "" {
		c.Tool = "raftdv"
	}
	if c.Etcdctl == "" {
		c.Etcdctl = "etcdctl"
	}
	return c
}

// Validate reports all errors in the configuration.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	if c.Members < minMembers {
		errs = append(errs, fmt.Errorf("%d members cannot tolerate a failure: use %d or more", c.Members, minMembers))
	}
	if c.Load < 0 {
		errs = append(errs, fmt.Errorf("invalid load of %v: use a positive duration", c.Load))
	}
	if c.Deadline < 0 {
		errs = append(errs, fmt.Errorf("invalid deadline of %v: use a positive duration", c.Deadline))
	}
	return errors.Join(errs...)
}

// A run holds the state of one demo.
type run struct {
	cfg     Config
	out     *printer
	cluster *cluster.Cluster
	acked   *ledger.Ledger
	page    *dashboard.Dashboard
	pulse   sync.WaitGroup
	enter   chan struct{} // nil without Config.Keys

	recovery recovery
	election *status.LastElection // as reported by the new leader; nil if it reports none
	stock    *recovery            // recovery of stock etcd; nil if it was not measured
	rate     float64              // acknowledged puts per second before the failover
	damage   string               // the outcome of flipping a bit; empty if none was flipped
	routes   []string             // see noteRoutes
}

// Run runs the demo and prints its progress to w. It returns nil if every acknowledged write was
// read back from every member.
func Run(ctx context.Context, cfg Config, w io.Writer) error {
	cfg = cfg.withDefaults()
	if err := cfg.Validate(); err != nil {
		return err
	}
	r := &run{cfg: cfg, out: newPrinter(w), acked: ledger.New(load.Prefix)}
	defer r.close()
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	err := each(ctx, r.start, r.show, r.write, r.compareOrder, r.waitForViewer, r.killLeader, r.linger,
		r.restart, r.check, r.compareOrder, r.compare, r.noteRoutes, r.flipBit)
	if err != nil {
		return err
	}
	r.summary()
	if cfg.Stay {
		r.stay(ctx)
	}
	return nil
}

// each runs the steps in order and stops at the first error.
func each(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) close() {
	r.pulse.Wait()
	if r.page != nil {
		r.page.Close()
	}
	if r.cluster != nil {
		r.out.step("stopping all members and removing %s", r.cluster.Dir())
		r.cluster.Close()
	}
}

func (r *run) start(ctx context.Context) (err error) {
	r.out.step("starting %d members of %s on loopback", r.cfg.Members, r.cfg.Binary)
	args := r.cfg.Args
	if r.cfg.Ordered {
		args = append([]string{"--dv-delivery=ordered"}, args...)
	}
	r.cluster, err = cluster.New(ctx, cluster.Config{
		Binary: r.cfg.Binary, Size: r.cfg.Members, TLS: r.cfg.TLS, Args: args,
	})
	if err != nil {
		return err
	}
	for _, m := range r.cluster.Members() {
		r.out.detail("%s: pid %d, clients %s, peers %s", m.Name, m.Pid(), m.ClientURL, m.PeerURL)
	}
	return nil
}

func (r *run) write(ctx context.Context) error {
	r.out.step("writing for %v from %d writers", r.cfg.Load, writers)
	if err := writeFor(ctx, r.cluster, r.acked, r.cfg.Load); err != nil {
		return err
	}
	r.rate = float64(r.acked.Writes()) / r.cfg.Load.Seconds()
	r.out.detail("%d puts acknowledged (%.0f/s)", r.acked.Writes(), r.rate)
	return r.verifyAt(ctx, r.cluster.Members()...)
}

// verifyAt reads all acknowledged writes back through each of the members.
func (r *run) verifyAt(ctx context.Context, members ...*cluster.Member) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	for _, m := range members {
		cli, err := m.Client()
		if err != nil {
			return err
		}
		err = r.acked.Verify(ctx, cli)
		cli.Close()
		if err != nil {
			return fmt.Errorf("read back the acknowledged writes from %s: %w", m.Name, err)
		}
	}
	r.out.detail("all %d acknowledged puts read back through %d members", r.acked.Writes(), len(members))
	return nil
}

func (r *run) killLeader(ctx context.Context) (err error) {
	r.recovery, err = measureFailover(ctx, r.cluster, r.acked, r.cfg.Deadline, func(m *cluster.Member) {
		r.out.step("kill -9 of the leader %s (pid %d)", m.Name, m.Pid())
	})
	if err != nil {
		return err
	}
	next, err := r.cluster.Leader(ctx)
	if err != nil {
		return err
	}
	r.out.detail("first put acknowledged %v after the kill; %s leads", r.recovery.firstWrite.Round(time.Millisecond), next.Name)
	r.out.detail("sequential clients of the other members: %v", r.recovery.requests)
	if r.election = lastElection(ctx, next); r.election != nil {
		r.out.detail("the election: %s", describe(r.election))
	}
	return nil
}

// compare repeats the failover on a cluster of stock etcd.
func (r *run) compare(ctx context.Context) error {
	if r.cfg.Stock == "" {
		r.out.step("no stock etcd to compare with (make stock builds one)")
		return nil
	}
	r.out.step("repeating with stock etcd: %d members of %s", r.cfg.Members, r.cfg.Stock)
	c, err := cluster.New(ctx, cluster.Config{Binary: r.cfg.Stock, Size: r.cfg.Members, TLS: r.cfg.TLS})
	if err != nil {
		return err
	}
	defer c.Close()
	if err := writeFor(ctx, c, ledger.New(load.Prefix), r.cfg.Load); err != nil {
		return err
	}
	stock, err := measureFailover(ctx, c, ledger.New(load.Prefix), r.cfg.Deadline, func(m *cluster.Member) {
		r.out.detail("kill -9 of the leader %s (pid %d)", m.Name, m.Pid())
	})
	if err != nil {
		return err
	}
	r.stock = &stock
	r.out.detail("first put acknowledged %v after the kill of %s", stock.firstWrite.Round(time.Millisecond), stock.killed.Name)
	r.out.detail("sequential clients of the other members: %v", stock.requests)
	return nil
}

func (r *run) restart(ctx context.Context) error {
	killed := r.recovery.killed
	r.out.step("starting %s again, under load", killed.Name)
	before := r.acked.Writes()
	if err := writeDuring(ctx, r.cluster, r.acked, killed.Restart); err != nil {
		return err
	}
	r.out.detail("%s is back (pid %d); %d puts acknowledged meanwhile", killed.Name, killed.Pid(), r.acked.Writes()-before)
	return nil
}

func (r *run) check(ctx context.Context) error {
	r.out.step("checking that no acknowledged put is lost")
	return r.verifyAt(ctx, r.cluster.Members()...)
}
