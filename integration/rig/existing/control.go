package existing

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

const (
	// minVoters is the size of the smallest cluster that survives a fault.
	minVoters = 3
	// expiryMargin is added to the longest fault to allow for slow commands.
	expiryMargin = 20 * time.Second
	// repairAttempts is how often Close tries each repair, and repairPause the time between two attempts.
	repairAttempts = 3
	repairPause    = time.Second
)

// safeWord matches the names and hosts that a script can use without quotes. Most come from the cluster, which
// must not be able to run commands on the user's machine.
var safeWord = regexp.MustCompile(`^[\w:][\w:./@%-]*$`)

// A FaultPlan announces the faults of a run.
type FaultPlan struct {
	Commands *Commands
	// Faults lists the faults that may be injected. Each must have passed Commands.Require.
	Faults []timeline.Fault
	// Targets names the faults together with their targets, such as "kill leader". It may contain duplicates.
	Targets []string
	// Longest is the duration of the longest fault.
	Longest time.Duration

	// Log receives the commands and their output. It must be safe for concurrent use.
	Log io.Writer
	// Grace is the time in which the user can interrupt the run after the commands have been shown.
	Grace time.Duration
}

// A Control injects faults with the user's commands. Hosts are identified by their indexes in Cluster.Members.
// It is safe for concurrent use.
//
// It records a fault before its script runs, and forgets it only when the repair has succeeded, so that
// [Cluster.Close] repairs whatever may be in force.
type Control struct {
	plan  FaultPlan
	hosts []*host
	// bypassesKernel is set if some members exchange messages that a firewall does not see.
	bypassesKernel bool
	// signals keeps a second Ctrl-C from ending the process before the repairs.
	signals chan os.Signal

	network   sync.Mutex // serializes cuts, and guards the following fields and host.filters
	cut       []netns.Link
	witnesses []*witness // of the members that the cut isolates
}

// A host holds the faults of one member.
type host struct {
	member *Member
	vars   variables
	// filters is set while the host may be dropping packets.
	filters bool
	// stops counts the faults that have ended the member's process.
	stops atomic.Int64

	process sync.Mutex     // serializes the faults of the process, and guards the following fields
	fault   timeline.Fault // empty if there is none
	witness *witness
}

// Control shows the plan's commands, runs their check for every member, and proves that they act on that member.
// It may be called once.
func (c *Cluster) Control(ctx context.Context, plan FaultPlan) (*Control, error) {
	if len(c.Members) < c.Voters {
		return nil, fmt.Errorf("the endpoints cover %d of %d voters, but faults need all: add the others to --endpoints",
			len(c.Members), c.Voters)
	}
	if c.Voters < minVoters {
		return nil, fmt.Errorf("a cluster of %d voters survives no fault: use %d or more", c.Voters, minVoters)
	}

	hosts, err := newHosts(c.Members, plan.Longest+expiryMargin)
	if err != nil {
		return nil, err
	}
	routes, err := c.Routes(ctx)
	if err != nil {
		return nil, err
	}

	control := &Control{
		plan:           plan,
		hosts:          hosts,
		bypassesKernel: slices.Contains(routes, "verbs") || slices.Contains(routes, "shm"),
		signals:        make(chan os.Signal, 1),
	}
	if err := control.announce(ctx); err != nil {
		return nil, err
	}

	err = control.checkHosts(ctx, c.Prefix)
	if err != nil {
		return nil, fmt.Errorf("%w\nNo fault was injected. Correct the hosts, or the units or containers in %s",
			err, plan.Commands.path)
	}

	signal.Notify(control.signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	c.control = control
	return control, nil
}

func newHosts(members []*Member, expiry time.Duration) ([]*host, error) {
	var hosts []*host
	var ports, peers []string
	for _, m := range members {
		if len(m.peerURLs) != 1 {
			return nil, fmt.Errorf("%s has %d peer URLs, but fault commands support one", m.Name, len(m.peerURLs))
		}
		peer, peerErr := url.Parse(m.peerURLs[0])
		client, clientErr := url.Parse(m.Endpoint)
		if err := errors.Join(peerErr, clientErr); err != nil {
			return nil, err
		}

		vars := variables{"NAME": m.Name, "HOST": client.Hostname(), "PEER_HOST": peer.Hostname()}
		for name, value := range vars {
			if !safeWord.MatchString(value) {
				return nil, fmt.Errorf("the member at %s has the %s %q, which is not safe in a script: "+
					"use letters, digits, dots and hyphens", m.Endpoint, name, value)
			}
		}
		hosts = append(hosts, &host{member: m, vars: vars})
		peers = append(peers, peer.Hostname()+":"+peer.Port())
		if !slices.Contains(ports, peer.Port()) {
			ports = append(ports, peer.Port())
		}
	}

	for _, h := range hosts {
		h.vars["PEERS"] = strings.Join(peers, " ")
		h.vars["PEER_PORTS"] = strings.Join(ports, ",")
		h.vars["EXPIRY"] = strconv.Itoa(int(expiry.Seconds()))
	}
	return hosts, nil
}

// announce shows the commands and their targets, and waits for the grace period.
func (c *Control) announce(ctx context.Context) error {
	log := c.plan.Log
	c.plan.Commands.show(log, c.plan.Faults)
	fmt.Fprintln(log, "  variables:")
	for _, h := range c.hosts {
		fmt.Fprintf(log, "    %v\n", h.vars)
	}

	fmt.Fprintln(log, "The faults will hit these members:")
	for _, h := range c.hosts {
		fmt.Fprintf(log, "  %s (%x) on the host %s\n", h.member.Name, h.member.id, h.vars["HOST"])
	}
	targets := slices.Compact(slices.Sorted(slices.Values(c.plan.Targets)))
	fmt.Fprintf(log, "The faults and their targets are: %s.\n", strings.Join(targets, ", "))

	fmt.Fprintln(log, "The faults affect all users of the cluster, whose requests can fail and whose leases can expire.")
	if c.plan.Grace > 0 {
		fmt.Fprintf(log, "Press Ctrl-C within %v to run none of these commands.\n", c.plan.Grace)
		task.Sleep(ctx, c.plan.Grace)
	}
	return context.Cause(ctx)
}

// checkHosts runs the check for every host, and identifies its member. The argument prefix is Cluster.Prefix.
func (c *Control) checkHosts(ctx context.Context, prefix string) error {
	return c.eachHost(func(host int) error {
		h := c.hosts[host]
		if err := c.run(host, "check", c.plan.Commands.Check, h.vars); err != nil {
			return err
		}

		process, err := c.identify(ctx, h, prefix)
		if err != nil {
			return fmt.Errorf("cannot prove that the faults act on %s: %w", h.member.Name, err)
		}
		fmt.Fprintf(c.plan.Log, "  %s is %s\n", h.member.Name, process)
		return nil
	})
}

// run runs a script for a host, and logs its output.
func (c *Control) run(host int, purpose, script string, vars variables) error {
	name := c.hosts[host].member.Name
	output, err := c.plan.Commands.run(script, vars)
	if err != nil {
		return fmt.Errorf("%s on %s: %w", purpose, name, err)
	}

	if output != "" {
		fmt.Fprintf(c.plan.Log, "  %s on %s: %s\n", purpose, name, output)
	}
	return nil
}

func (c *Control) eachHost(do func(host int) error) error {
	return errors.Join(task.Map(len(c.hosts), do)...)
}

// Inject injects a fault into the process of a host, which can have one at a time. It does nothing if ctx is
// done already. Otherwise the fault lasts until Repair is called, even if Inject fails.
func (c *Control) Inject(ctx context.Context, host int, fault timeline.Fault) error {
	h := c.hosts[host]
	h.process.Lock()
	defer h.process.Unlock()

	if err := context.Cause(ctx); err != nil {
		return err
	}
	if h.fault != "" {
		return fmt.Errorf("cannot inject %s on %s, whose %s has not been repaired", fault, h.member.Name, h.fault)
	}

	h.fault = fault
	if err := c.run(host, "inject "+string(fault), c.plan.Commands.Faults[fault].Inject, h.vars); err != nil {
		return err
	}
	if fault != timeline.Pause {
		h.stops.Add(1)
	}
	h.witness = newWitness(h.member, fault)
	return nil
}

// Repair ends the fault of a host's process, if it has one, and does not wait for the member to recover. It
// returns ErrNoEffect if the member has kept serving.
func (c *Control) Repair(host int) error {
	h := c.hosts[host]
	h.process.Lock()
	defer h.process.Unlock()

	effect := h.witness.finish()
	h.witness = nil
	if err := c.repairProcess(host); err != nil {
		return errors.Join(effect, err)
	}

	// A host or a container that restarts loses its firewall rules, and may get a new address.
	c.network.Lock()
	defer c.network.Unlock()
	return errors.Join(effect, c.eachHost(c.applyCut))
}

// repairProcess runs the repair of a host's fault. The caller must have exclusive access to host.fault.
func (c *Control) repairProcess(host int) error {
	h := c.hosts[host]
	if h.fault == "" {
		return nil
	}

	err := c.run(host, "repair "+string(h.fault), c.plan.Commands.Faults[h.fault].Repair, h.vars)
	if err == nil {
		h.fault = ""
	}
	return err
}

// Incarnation returns a number that changes whenever a fault has ended the process of a host.
func (c *Control) Incarnation(host int) int { return int(c.hosts[host].stops.Load()) }

// close repairs all faults. No other method may be running.
func (c *Control) close() error {
	defer signal.Stop(c.signals)

	// A run that has left these witnesses behind has failed already.
	_ = c.finishCutWitnesses()
	for _, h := range c.hosts {
		_ = h.witness.finish()
	}

	c.cut = nil
	for attempt := 1; ; attempt++ {
		err := c.eachHost(func(host int) error { return errors.Join(c.applyCut(host), c.repairProcess(host)) })
		if err == nil {
			return nil
		}
		if attempt == repairAttempts {
			return fmt.Errorf("%w\nThese faults may still be in force. Unless they expire, run their repairs from %s",
				err, c.plan.Commands.path)
		}
		time.Sleep(repairPause)
	}
}
