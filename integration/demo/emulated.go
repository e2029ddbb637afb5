package demo

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/scheduled"
	"github.com/raftdv/dv/integration/rig/vm"
)

// These are the values of Config.Fabric.
const (
	RDMA          = "rdma"
	TimeTriggered = "time-triggered"
)

const (
	// defaultEmulatedLoad is short, because a busy second of the guest takes many seconds on the host.
	defaultEmulatedLoad = 200 * time.Millisecond
	// emulationTimeout bounds the whole run of the virtual machine, on the host's clock.
	emulationTimeout = 20 * time.Minute
	// maxEmulatedMembers is the number of members that saturates the guest's single CPU.
	maxEmulatedMembers = 5

	// The guest's memory, in megabytes, also holds the binaries and the members' data.
	guestBaseMemory   = 800
	guestMemberMemory = 400

	// guestVariable names the environment variable that passes the Config to the guest, as JSON.
	guestVariable = "RAFTDV_DEMO_IN_GUEST"
)

// validateEmulation reports the errors in a configuration that has a Fabric.
func (c Config) validateEmulation() error {
	var errs []error
	if c.Fabric != RDMA && c.Fabric != TimeTriggered {
		errs = append(errs, fmt.Errorf("unknown fabric %q: use %s or %s", c.Fabric, RDMA, TimeTriggered))
	}
	if c.Members > maxEmulatedMembers {
		errs = append(errs, fmt.Errorf("the virtual machine is too slow for %d members: use at most %d",
			c.Members, maxEmulatedMembers))
	}
	if c.Stay {
		errs = append(errs, errors.New("a cluster in the virtual machine cannot be reached from outside, "+
			"so it cannot stay: omit the fabric to keep an ordered cluster running"))
	}
	if c.Stock != "" {
		errs = append(errs, errors.New("the virtual machine runs only etcd-dv: omit stock etcd or the fabric"))
	}
	return errors.Join(errs...)
}

// bootGuest runs this program in a virtual machine, where Guest continues the demo.
func (r *run) bootGuest(ctx context.Context) error {
	if err := (cluster.Config{Binary: r.cfg.Binary}).Validate(); err != nil {
		return err
	}

	guest := r.cfg
	guest.Binary = "./" + filepath.Base(r.cfg.Binary)
	encoded, err := json.Marshal(guest)
	if err != nil {
		return err
	}

	r.say("Ordered etcd-dv on the fabric %s, EMULATED in a virtual machine", r.cfg.Fabric)
	r.detail("%d real members share one emulated CPU, whose clock counts instructions.", r.cfg.Members)
	r.detail("The times below are on that clock, and do not predict those of real hardware.")
	r.detail("The machine is starting. The demo takes a few minutes, and Ctrl-C ends it.")

	late := fmt.Errorf("the demo did not finish within %v; the host may be too busy", emulationTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, emulationTimeout, late)
	defer cancel()

	var complaint strings.Builder
	exit, err := vm.Run(ctx, vm.Config{
		Program: vm.Self,
		Env:     []string{guestVariable + "=" + string(encoded)},
		Files:   []string{r.cfg.Binary},
		Hosts:   r.cfg.Members,
		Memory:  guestBaseMemory + r.cfg.Members*guestMemberMemory,
		Counted: true,
		Stdout:  r.out,
		Stderr:  &complaint,
	})
	if err != nil {
		return err
	}
	if exit != 0 {
		return fmt.Errorf("in the virtual machine (exit status %d): %s", exit, strings.TrimSpace(complaint.String()))
	}

	r.heading("All checks passed on the emulated fabric %s.", r.cfg.Fabric)
	return nil
}

// Guest checks whether Run has started this process in a virtual machine. If so, it does the guest's part
// of the demo and never returns. Otherwise it returns immediately.
func Guest() {
	vm.Guest()
	encoded, inGuest := os.LookupEnv(guestVariable)
	if !inGuest {
		return
	}

	r := &run{out: os.Stdout}
	err := json.Unmarshal([]byte(encoded), &r.cfg)
	if err == nil {
		err = r.showEmulated(context.Background())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(0)
}

// A network connects the members inside the virtual machine, and ends with that machine.
type network interface {
	// String describes the network in a heading.
	String() string
	// fabric returns the name of the fabric that must carry raft's messages.
	fabric() string
	// clusterConfig returns the arguments and the placement of the members.
	clusterConfig() cluster.Config
	// observe calls write, which returns what each member has sent meanwhile. It prints the kernel's
	// evidence that the network carried this traffic, and fails if there is none.
	observe(ctx context.Context, r *run, write func() ([]traffic, error)) error
}

// A traffic is the number of bytes that a member says it has sent over a network's fabric.
type traffic struct {
	member string
	bytes  uint64
}

// newNetwork returns the network for Config.Fabric.
func newNetwork(ctx context.Context, cfg Config) (network, error) {
	if cfg.Fabric == RDMA {
		return rdmaCards{count: cfg.Members}, nil
	}

	links, err := scheduled.New(ctx, cfg.Members, scheduled.Gates)
	if err != nil {
		return nil, err
	}
	return gatedLinks{Network: links}, nil
}

// showEmulated is the demo inside the virtual machine.
func (r *run) showEmulated(ctx context.Context) error {
	net, err := newNetwork(ctx, r.cfg)
	if err != nil {
		return err
	}

	cfg := net.clusterConfig()
	cfg.Binary = r.cfg.Binary
	cfg.Args = slices.Concat(cfg.Args, r.cfg.Args, []string{orderedFlag})
	r.heading("1. The routes in use (emulated: %v)", net)
	r.detail("%s %s", filepath.Base(cfg.Binary), strings.Join(cfg.Args, " "))
	s, err := r.start(ctx, cfg)
	if err != nil {
		return err
	}
	defer s.Close()
	if err := r.showTraffic(ctx, s, net); err != nil {
		return err
	}

	r.heading("2. The common order")
	if err := r.showDigests(ctx, s); err != nil {
		return err
	}
	if err := r.showTrace(ctx, s); err != nil {
		return err
	}

	r.heading("3. Failover: kill -9 of the leader (emulated times)")
	if err := r.failOver(ctx, "etcd-dv", s, 0); err != nil {
		return err
	}

	// The old leader serves clients before it has rejoined the view, and its trace would miss their writes.
	if _, err := awaitDelivery(ctx, s); err != nil {
		return err
	}

	r.heading("4. The routes and the order after the old leader's return")
	if err := r.showTraffic(ctx, s, net); err != nil {
		return err
	}
	if err := r.showTrace(ctx, s); err != nil {
		return err
	}

	states, err := s.states(ctx)
	if err != nil {
		return err
	}
	r.showUnordered(sumDelivery(states))
	return s.verify(ctx)
}

// showTraffic prints the routes, and checks that the network carries raft's messages during more writes.
func (r *run) showTraffic(ctx context.Context, s *system, net network) error {
	if _, err := r.showRoutes(ctx, s); err != nil {
		return err
	}

	return net.observe(ctx, r, func() ([]traffic, error) {
		return r.writeOver(ctx, s, net.fabric())
	})
}

// writeOver writes for Config.Load, and fails unless the members send raft's messages over the named fabric.
// It returns the traffic of each member.
func (r *run) writeOver(ctx context.Context, s *system, fabricName string) ([]traffic, error) {
	before, err := s.states(ctx)
	if err != nil {
		return nil, err
	}
	earlier := s.acked.Writes()
	if err := writeFor(ctx, s.Cluster, s.acked, r.cfg.Load); err != nil {
		return nil, err
	}
	after, err := s.states(ctx)
	if err != nil {
		return nil, err
	}

	frames, err := checkAppends(before, after, fabricName)
	if err != nil {
		return nil, err
	}
	r.detail("%d writes took %d frames with raft's messages, all over %s.",
		s.acked.Writes()-earlier, frames, fabricName)

	var sent []traffic
	for i, m := range s.Members() {
		bytes := bytesSent(&after[i], fabricName) - bytesSent(&before[i], fabricName)
		sent = append(sent, traffic{member: m.Name, bytes: bytes})
	}
	return sent, nil
}
