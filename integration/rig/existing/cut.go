package existing

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/task"
	"github.com/raftdv/dv/integration/rig/timeline"
)

// Cut cuts the given links and restores all others. Once ctx is done, it only restores links. It returns
// ErrNoEffect if a member that the previous cut should have isolated has kept serving.
func (c *Control) Cut(ctx context.Context, links []netns.Link) error {
	c.network.Lock()
	defer c.network.Unlock()

	if len(links) > 0 && ctx.Err() != nil {
		return context.Cause(ctx)
	}

	effect := c.finishCutWitnesses()
	var isolated, connected []int
	for host := range c.hosts {
		if isIsolated(host, len(c.hosts), links) {
			isolated = append(isolated, host)
		} else {
			connected = append(connected, host)
		}
	}

	isPartial := len(links) > 0 && len(isolated) == 0
	if isPartial && c.bypassesKernel {
		return errors.Join(effect, errors.New("cannot confirm a cut that isolates no member, "+
			"because verbs and shm bypass firewalls: use a partition"))
	}

	// The majority goes first. Otherwise a leader would stop committing while its followers still hear it, and
	// the delay between the commands would count as part of the failover.
	c.cut = slices.Clone(links)
	for _, hosts := range [][]int{connected, isolated} {
		if err := task.Each(hosts, c.applyCut); err != nil {
			return errors.Join(effect, err)
		}
	}

	for _, host := range isolated {
		c.witnesses = append(c.witnesses, newWitness(c.hosts[host].member, timeline.Cut))
	}
	return effect
}

// ChecksCut reports whether Cut checks the effect of cutting the given links. That needs a member that they isolate.
func (c *Control) ChecksCut(links []netns.Link) bool {
	for host := range c.hosts {
		if isIsolated(host, len(c.hosts), links) {
			return true
		}
	}
	return false
}

func (c *Control) finishCutWitnesses() error {
	var errs []error
	for _, w := range c.witnesses {
		errs = append(errs, w.finish())
	}
	c.witnesses = nil
	return errors.Join(errs...)
}

// applyCut makes a host drop what it receives on the links in c.cut. It runs the script even if the host's links
// are unchanged, which postpones their expiry. The caller must have exclusive access to c.cut.
func (c *Control) applyCut(host int) error {
	h := c.hosts[host]
	scripts := c.plan.Commands.Faults[timeline.Cut]

	var names, addresses []string
	for from, source := range c.hosts {
		if slices.Contains(c.cut, netns.Link{From: from, To: host}) {
			names = append(names, source.vars["NAME"])
			addresses = append(addresses, source.vars["PEER_HOST"])
		}
	}

	if len(names) > 0 {
		vars := maps.Clone(h.vars)
		vars["SOURCE_NAMES"] = strings.Join(names, " ")
		vars["SOURCE_HOSTS"] = strings.Join(addresses, " ")
		h.filters = true
		return c.run(host, "inject cut", scripts.Inject, vars)
	}

	if h.filters {
		if err := c.run(host, "repair cut", scripts.Repair, h.vars); err != nil {
			return err
		}
		h.filters = false
	}
	return nil
}

// isIsolated reports whether a host cannot exchange messages with a majority, not even through relays.
func isIsolated(host, hosts int, cut []netns.Link) bool {
	partners := 0
	for _, other := range reachable(host, hosts, cut) {
		if slices.Contains(reachable(other, hosts, cut), host) {
			partners++
		}
	}
	return partners <= hosts/2
}

// reachable returns the hosts to which a path leads from start, including start.
func reachable(start, hosts int, cut []netns.Link) []int {
	found := []int{start}
	for i := 0; i < len(found); i++ {
		for to := range hosts {
			isCut := slices.Contains(cut, netns.Link{From: found[i], To: to})
			if !isCut && !slices.Contains(found, to) {
				found = append(found, to)
			}
		}
	}
	return found
}
