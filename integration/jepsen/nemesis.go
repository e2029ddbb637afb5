package jepsen

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/fault"
	"github.com/raftdv/dv/integration/netns"
)

const (
	// minFlapTime and maxFlapTime bound the time between two state changes of a flapping link. The
	// range extends from about one raft heartbeat to more than the election timeout.
	minFlapTime, maxFlapTime = 100 * time.Millisecond, 1300 * time.Millisecond
	// observeTimeout bounds the wait for a fault to take effect.
	observeTimeout = 10 * time.Second
	// slowSync is the duration of a sync on a slow disk: several heartbeats, but less than the election timeout.
	slowSync = 400 * time.Millisecond
	// restarts is how often restartWithPeerDown restarts a member. The member runs for restartPause
	// before each restart, so that the leader performs one quorum check while the member is
	// present.
	restarts     = 3
	restartPause = time.Second
)

// An injector injects a fault and returns a description of the observed effect. The order argument
// lists all hosts, starting with the leader's. If heal is not nil, the caller must call it even
// after an error.
type injector func(ctx context.Context, l *lab, order []int) (observed string, heal healer, err error)

// A healer undoes a fault and returns a description of any further observed effect.
type healer func(ctx context.Context) (observed string, err error)

type faultKind struct {
	nemesis, target string
	inject          injector
	traits          traits
}

// traits are the properties of a faultKind that the planner and the checkers need to know.
type traits uint8

const (
	// hitsLeader marks a fault that affects the leader but not all members, so that electing
	// another leader can help.
	hitsLeader traits = 1 << iota
	// longLasting marks a fault that must outlast the TTL of a client session to have a visible
	// effect. Its duration is extended by longIntervals times Test.Interval.
	longLasting
	// runsFirst marks a fault that is injected once and before all others, because it needs the
	// initial members and their complete raft log.
	runsFirst
	// needsFive marks a fault that needs five or more members.
	needsFive
	// needsSeccomp marks a fault that needs the members' system calls to be intercepted.
	needsSeccomp
)

// faultKinds lists all faults that a test can inject. They are explained in
// docs/research/jepsen.md.
var faultKinds = []faultKind{
	{"kill", "leader", kill(leader), hitsLeader},
	{"kill", "follower", kill(follower), 0},
	{"kill", "majority", kill(majority), hitsLeader},
	{"kill", "all", kill(allHosts), 0},
	{"pause", "leader", pause(leader), hitsLeader},
	{"pause", "follower", pause(follower), 0},
	{"pause", "majority", pause(majority), hitsLeader},
	{"partition", "leader", cut(aroundLeader), hitsLeader},
	{"partition", "followers", cut(func(o []int) []netns.Link { return netns.Between(o[:len(o)/2+1], o[len(o)/2+1:]) }), 0},
	{"partition", "leader-minority", cut(func(o []int) []netns.Link { return netns.Between(o[:(len(o)-1)/2], o[(len(o)-1)/2:]) }), hitsLeader | needsFive},
	{"partition", "ring", cut(ring), hitsLeader | needsFive},
	{"one-way", "to-leader", cut(func(o []int) []netns.Link { return netns.OneWay(o[1:], o[:1]) }), hitsLeader},
	{"one-way", "from-leader", cut(func(o []int) []netns.Link { return netns.OneWay(o[:1], o[1:]) }), hitsLeader},
	{"one-way", "to-follower", cut(func(o []int) []netns.Link { return netns.OneWay(o[:1], o[1:2]) }), 0},
	{"bridge", "follower", cut(func(o []int) []netns.Link { return netns.Between(o[:len(o)/2], o[len(o)/2+1:]) }), longLasting},
	{"bridge", "leader", cut(func(o []int) []netns.Link { return netns.Between(o[1:len(o)/2+1], o[len(o)/2+1:]) }), 0},
	{"flap", "leader", flap(aroundLeader), hitsLeader},
	{"flap", "link", flap(func(o []int) []netns.Link { return netns.Between(o[:1], o[1:2]) }), 0},
	{"disk", "stall-leader", stall(leader), hitsLeader | needsSeccomp},
	{"disk", "stall-follower", stall(follower), needsSeccomp},
	{"disk", "full-leader", fill(leader), hitsLeader | needsSeccomp},
	{"disk", "full-follower", fill(follower), needsSeccomp},
	{"member", "leader", replace(leader), hitsLeader},
	{"member", "follower", replace(follower), 0},
	{"swap", "leader", swap(leader), hitsLeader},
	{"swap", "follower", swap(follower), 0},
	{"slow-disk", "leader", slow(leader), hitsLeader | longLasting | needsSeccomp},
	{"slow-disk", "follower", slow(follower), needsSeccomp},
	{"slow-disk", "all", slow(allHosts), longLasting | needsSeccomp},
	{"freeze", "all", stall(allHosts), needsSeccomp},
	{"restore", "snapshot", restore(fault.SaveSnapshot), runsFirst},
	{"restore", "directory", restore(copyDataDir), 0},
	{"restart", "peer-down", restartWithPeerDown, 0},
}

// A selector picks the hosts that a fault targets. Its argument lists all hosts, starting with the
// leader's.
type selector func(order []int) []int

func leader(order []int) []int   { return order[:1] }
func follower(order []int) []int { return order[1:2] }
func majority(order []int) []int { return order[:len(order)/2+1] }
func allHosts(order []int) []int { return order }

func aroundLeader(order []int) []netns.Link { return netns.Between(order[:1], order[1:]) }

// ring returns the links to cut so that each member reaches only its neighbors in a ring. Every
// member still reaches a majority, but no two members reach the same one.
func ring(order []int) (links []netns.Link) {
	n := len(order)
	reach := (n/2 + 1) / 2 // number of neighbors on each side
	for i := range n {
		for j := i + reach + 1; j < i+n-reach; j++ {
			links = append(links, netns.Link{From: order[i], To: order[j%n]})
		}
	}
	return links
}

func names(members []*cluster.Member) string {
	var all []string
	for _, m := range members {
		all = append(all, m.Name)
	}
	return strings.Join(all, ", ")
}

func each(members []*cluster.Member, do func(*cluster.Member) error) (err error) {
	for _, m := range members {
		err = errors.Join(err, do(m))
	}
	return err
}

func kill(choose selector) injector {
	return func(_ context.Context, l *lab, order []int) (string, healer, error) {
		victims := l.members(choose(order))
		l.expectedDown = victims
		err := each(victims, func(m *cluster.Member) error {
			if m.Kill(); m.Pid() != 0 {
				return fmt.Errorf("%s is still running after SIGKILL", m.Name)
			}
			return nil
		})
		return names(victims) + " exited", func(context.Context) (string, error) { return "", each(victims, (*cluster.Member).Start) }, err
	}
}

func pause(choose selector) injector {
	return func(ctx context.Context, l *lab, order []int) (string, healer, error) {
		victims := l.members(choose(order))
		err := each(victims, (*cluster.Member).Pause)
		if err == nil {
			ctx, cancel := context.WithTimeout(ctx, observeTimeout)
			defer cancel()
			err = each(victims, func(m *cluster.Member) error { return m.WaitPaused(ctx) })
		}
		return "the kernel reports " + names(victims) + " as stopped", func(context.Context) (string, error) { return "", each(victims, (*cluster.Member).Resume) }, err
	}
}

// describe returns a description of the cut links. A link that is cut in both directions is listed
// once.
func (l *lab) describe(links []netns.Link) string {
	var all []string
	for _, k := range links {
		ends := l.members([]int{k.From, k.To})
		if !slices.Contains(links, netns.Link{From: k.To, To: k.From}) {
			all = append(all, ends[0].Name+"→"+ends[1].Name)
		} else if k.From < k.To {
			all = append(all, ends[0].Name+"↔"+ends[1].Name)
		}
	}
	return "probes are lost on " + strings.Join(all, ", ")
}

func cut(links func(order []int) []netns.Link) injector {
	return func(ctx context.Context, l *lab, order []int) (string, healer, error) {
		return l.describe(links(order)), func(ctx context.Context) (string, error) { return "", l.network.Cut(ctx, nil) }, l.network.Cut(ctx, links(order))
	}
}

func flap(links func(order []int) []netns.Link) injector {
	return func(ctx context.Context, l *lab, order []int) (string, healer, error) {
		observed, healLinks, err := cut(links)(ctx, l, order)
		if err != nil {
			return observed, healLinks, err
		}
		stop, done, changes := make(chan struct{}), make(chan error, 1), 1
		go func() {
			var err error
			rng := rand.New(rand.NewPCG(l.test.Seed, uint64(l.faultCount)))
			for err == nil && sleep(stop, minFlapTime+time.Duration(rng.Int64N(int64(maxFlapTime-minFlapTime)))) {
				err = l.network.Cut(ctx, [][]netns.Link{links(order), nil}[changes%2])
				changes++
			}
			done <- err
		}()
		return observed, func(ctx context.Context) (string, error) {
			close(stop)
			flapped := <-done
			_, err := healLinks(ctx)
			return fmt.Sprintf("cut and restored %d times", (changes+1)/2), errors.Join(flapped, err)
		}, nil
	}
}

func stall(choose selector) injector { return impedeSyncs(choose, "hang", (*disk).Stall) }

func slow(choose selector) injector {
	return impedeSyncs(choose, fmt.Sprintf("take %v for the WAL", slowSync), func(d *disk) { d.SlowDown(slowSync) })
}

// impedeSyncs applies impede to the disks of the selected hosts, and waits until a sync has been
// delayed on each disk.
func impedeSyncs(choose selector, effect string, impede func(*disk)) injector {
	return func(ctx context.Context, l *lab, order []int) (string, healer, error) {
		victims := choose(order)
		for _, i := range victims {
			impede(l.hosts[i].disk)
		}
		var err error
		for _, i := range victims {
			err = errors.Join(err, retry(ctx, observeTimeout, func(context.Context) error { return l.hosts[i].disk.Delayed() }))
		}
		return "syncs of " + names(l.members(victims)) + " " + effect, func(context.Context) (string, error) {
			for _, i := range victims {
				l.hosts[i].disk.Resume()
			}
			return "", nil
		}, err
	}
}

// restartWithPeerDown takes down as many followers as the cluster can tolerate, and cuts their
// links so that their hosts do not even refuse connections. It then repeatedly restarts another
// follower, without which the leader has no quorum.
func restartWithPeerDown(ctx context.Context, l *lab, order []int) (string, healer, error) {
	up := majority(order)
	down := order[len(up):]
	dead, m := l.members(down), l.hosts[follower(order)[0]].member
	l.expectedDown = dead
	heal := func(ctx context.Context) (string, error) {
		return "", errors.Join(l.network.Cut(ctx, nil), each(dead, (*cluster.Member).Start))
	}
	err := l.network.Cut(ctx, netns.Between(up, down))
	for _, d := range dead {
		d.Kill()
	}
	for i := 0; i < restarts && err == nil && sleep(ctx.Done(), min(restartPause, l.test.Interval)); i++ {
		m.Kill()
		err = m.Restart(ctx)
	}
	return fmt.Sprintf("%s was restarted %d times with %s down", m.Name, restarts, names(dead)), heal, err
}

func fill(choose selector) injector {
	return func(_ context.Context, l *lab, order []int) (string, healer, error) {
		h := l.hosts[choose(order)[0]]
		l.expectedDown = []*cluster.Member{h.member}
		return "the disk of " + h.member.Name + " has no space left", func(context.Context) (string, error) {
			observed := "the member exited"
			if h.member.Pid() != 0 {
				observed = "the member was still running and was restarted"
			}
			h.member.Kill() // The member may be about to exit.
			if err := h.disk.Free(); err != nil {
				return observed, err
			}
			return observed, h.member.Start()
		}, h.disk.Fill()
	}
}

// replace returns an injector that removes a member from the cluster. Undoing the fault adds a new
// member on the same host.
func replace(choose selector) injector {
	return func(ctx context.Context, l *lab, order []int) (string, healer, error) {
		i := choose(order)[0]
		name := l.hosts[i].member.Name
		if err := l.remove(ctx, i); err != nil {
			return "", nil, err
		}
		return "the cluster has removed " + name, func(ctx context.Context) (string, error) {
			if err := l.add(ctx, i); err != nil {
				return "", err
			}
			return l.hosts[i].member.Name + " has joined", nil
		}, nil
	}
}

// swap returns an injector that stops a member gracefully and restarts it with the other binary
// (stock etcd instead of etcd-dv, or the reverse). Undoing the fault restores the original binary.
func swap(choose selector) injector {
	return func(ctx context.Context, l *lab, order []int) (string, healer, error) {
		m := l.hosts[choose(order)[0]].member
		to := func(ctx context.Context, transport string) (string, error) {
			m.Stop()
			m.SetBinary(l.test.Binaries[transport].Path)
			if err := m.Restart(ctx); err != nil {
				return "", err
			}
			states, err := m.States(ctx)
			if err == nil && (len(states) > 0) != (transport == DV) {
				err = fmt.Errorf("%s does not run as %s: check that %s is the right binary", m.Name, transport, m.Binary())
			}
			return m.Name + " now runs as " + transport, err
		}
		observed, err := to(ctx, map[string]string{DV: Stock, Stock: DV}[l.test.Transport])
		return observed, func(ctx context.Context) (string, error) { return to(ctx, l.test.Transport) }, err
	}
}
