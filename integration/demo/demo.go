package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
)

const (
	defaultLoad = 2 * time.Second
	// minMembers is the smallest cluster that survives the loss of a member.
	minMembers    = 3
	verifyTimeout = time.Minute
	writers       = 4
)

// Config configures Run. Binary is required.
type Config struct {
	// Binary is the path of etcd-dv.
	Binary string
	// Members is the size of the cluster. Default 3.
	Members int
	// TLS makes peers and clients use mutual TLS.
	TLS bool
	// Load is how long to write to each new cluster. Default 2s.
	Load time.Duration
	// Deadline is the request timeout of the clients that send one request at a time while the
	// leader is killed. Default 10s.
	Deadline time.Duration
	// Args are additional arguments for the members of etcd-dv whose leader is killed.
	Args []string
	// Stock is the optional path of a stock etcd binary, whose failover is measured for comparison.
	Stock string
	// Lab, Tool and Etcdctl are the command names to use in printed instructions. The defaults are
	// raftdv-lab, raftdv and etcdctl.
	Lab, Tool, Etcdctl string
	// Stay keeps that cluster running at the end, with a dashboard, until the context is done.
	Stay bool
	// Listen is host:port of the dashboard. Default: a free port on loopback.
	Listen string
	// Keys is the keyboard input of an interactive user, or nil if there is none. With Stay, the
	// demo kills the leader again for each line of input.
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
	cfg Config
	out io.Writer
	dv  *system // the cluster that Config.Stay keeps
}

// Run runs the demo and prints its progress to w. It returns nil if every check has passed. If ctx is canceled
// before that, it returns the cause.
func Run(ctx context.Context, cfg Config, w io.Writer) error {
	cfg = cfg.withDefaults()
	if err := cfg.Validate(); err != nil {
		return err
	}

	r := &run{cfg: cfg, out: w}
	err := r.showAll(ctx)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		// The error of a member that was starting quotes its log, which would fill the screen after Ctrl-C.
		return context.Cause(ctx)
	}
	return err
}

func (r *run) showAll(ctx context.Context) error {
	r.say("Failover: kill -9 of the leader (%d real members on this machine)", r.cfg.Members)
	dv, err := r.start(ctx, r.cfg.Binary, r.cfg.Args...)
	if err != nil {
		return err
	}
	defer dv.Close()
	r.dv = dv

	scenes := []func(context.Context) error{r.showFailover, r.showStock, r.showOrder, r.showElections, r.showAttack}
	for _, show := range scenes {
		if err := show(ctx); err != nil {
			return err
		}
	}

	r.heading("All checks passed.")
	if r.cfg.Stay {
		return r.stay(ctx)
	}
	r.say("To keep the cluster running and watch it on a dashboard: %s demo --stay", r.cfg.Lab)
	return nil
}

func (r *run) say(format string, args ...any)     { fmt.Fprintf(r.out, format+"\n", args...) }
func (r *run) heading(format string, args ...any) { r.say("\n"+format, args...) }
func (r *run) detail(format string, args ...any)  { r.say("   "+format, args...) }

// A system is a running cluster and the record of its acknowledged writes.
type system struct {
	*cluster.Cluster
	acked *ledger.Ledger
}

// start starts a cluster and writes to it for Config.Load. The caller must close it.
func (r *run) start(ctx context.Context, binary string, args ...string) (*system, error) {
	c, err := cluster.New(ctx, cluster.Config{Binary: binary, Size: r.cfg.Members, TLS: r.cfg.TLS, Args: args})
	if err != nil {
		return nil, err
	}

	s := &system{Cluster: c, acked: ledger.New(load.Prefix)}
	if err := writeFor(ctx, c, s.acked, r.cfg.Load); err != nil {
		c.Close()
		return nil, err
	}
	return s, nil
}

// verify reads all acknowledged writes back through each member.
func (s *system) verify(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()

	for _, m := range s.Members() {
		cli, err := m.Client()
		if err != nil {
			return err
		}
		err = s.acked.Verify(ctx, cli)
		cli.Close()
		if err != nil {
			return fmt.Errorf("read back the acknowledged writes from %s: %w", m.Name, err)
		}
	}
	return nil
}
