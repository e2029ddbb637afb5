package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/ledger"
	"github.com/raftdv/dv/integration/rig/load"
	"github.com/raftdv/dv/raftdv/status"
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
	// Fabric is RDMA or TimeTriggered to run ordered etcd-dv on that fabric in a virtual machine, or empty
	// to run on loopback. A program that sets it must call [Guest] first. It excludes Stock and Stay.
	Fabric string
	// Members is the size of the cluster. Default 3.
	Members int
	// TLS makes peers and clients use mutual TLS.
	TLS bool
	// Load is how long to write to each new cluster. Default 2s, or 200ms with a Fabric.
	Load time.Duration
	// Deadline is the request timeout of the clients that send one request at a time while the
	// leader is killed. Default 10s.
	Deadline time.Duration
	// Args are additional arguments for the members of etcd-dv. If they choose a fabric, the demo fails
	// unless the members use it.
	Args []string
	// Stock is the optional path of a stock etcd binary, whose failover is measured for comparison.
	Stock string
	// Lab, Tool and Etcdctl are the command names to use in printed instructions. The defaults are
	// raftdv-lab, raftdv and etcdctl.
	Lab, Tool, Etcdctl string
	// Stay keeps the ordered cluster running at the end, with a dashboard, until the context is done.
	Stay bool
	// Listen is host:port of the dashboard. Default: a free port on loopback.
	Listen string
	// Keys is the keyboard input of an interactive user, or nil if there is none. With Stay, the
	// demo kills the leader again for each line of input.
	Keys io.Reader `json:"-"`
}

func (c Config) withDefaults() Config {
	if c.Members == 0 {
		c.Members = minMembers
	}
	if c.Load == 0 {
		c.Load = defaultLoad
		if c.Fabric != "" {
			c.Load = defaultEmulatedLoad
		}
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
	if c.Fabric != "" {
		errs = append(errs, c.validateEmulation())
	}
	return errors.Join(errs...)
}

// A run holds the state of one demo.
type run struct {
	cfg     Config
	out     io.Writer
	ordered *system // the cluster with ordered delivery, once it has started
}

// Run runs the demo and prints its progress to w. It returns nil if every check has passed. If ctx is canceled
// before that, it returns the cause.
func Run(ctx context.Context, cfg Config, w io.Writer) error {
	cfg = cfg.withDefaults()
	if err := cfg.Validate(); err != nil {
		return err
	}

	r := &run{cfg: cfg, out: w}
	show := r.showAll
	if cfg.Fabric != "" {
		show = r.bootGuest
	}

	err := show(ctx)
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		// The error of a member that was starting quotes its log, which would fill the screen after Ctrl-C.
		return context.Cause(ctx)
	}
	return err
}

func (r *run) showAll(ctx context.Context) error {
	defer func() {
		if r.ordered != nil {
			r.ordered.Close()
		}
	}()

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
	r.say("To keep the ordered cluster running and watch it on a dashboard: %s demo --stay", r.cfg.Lab)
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

// start starts a cluster with the demo's size and TLS setting, and writes to it for Config.Load. The caller
// must close it.
func (r *run) start(ctx context.Context, cfg cluster.Config) (*system, error) {
	cfg.Size = r.cfg.Members
	cfg.TLS = r.cfg.TLS
	c, err := cluster.New(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err := c.AwaitChosenFabric(ctx); err != nil {
		c.Close()
		return nil, err
	}

	s := &system{Cluster: c, acked: ledger.New(load.Prefix)}
	if err := writeFor(ctx, c, s.acked, r.cfg.Load); err != nil {
		c.Close()
		return nil, err
	}
	return s, nil
}

// states returns the state of each member, in the order of Members. Every state has an Order.
func (s *system) states(ctx context.Context) ([]status.Member, error) {
	var all []status.Member
	for _, m := range s.Members() {
		states, err := m.States(ctx)
		if err != nil {
			return nil, err
		}
		if len(states) == 0 || states[0].Order == nil {
			return nil, fmt.Errorf("%s reports no order, because it does not run etcd-dv's transport", m.Name)
		}
		all = append(all, states[0])
	}
	return all, nil
}

// names maps the IDs in the result of states to the members' names.
func (s *system) names(states []status.Member) map[fabric.MemberID]string {
	names := map[fabric.MemberID]string{}
	for i, m := range s.Members() {
		names[states[i].Member] = m.Name
	}
	return names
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
