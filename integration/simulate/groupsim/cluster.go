package groupsim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/core/multiraft"
)

const (
	numHosts  = 5
	maxHosts  = 7 // a group needs that many to survive its leader and two nominees
	numGroups = 50
	episodes  = 3 // periods of faults in a run, each followed by the liveness checks

	heartbeat     = 75 * time.Millisecond
	maxFrame      = 96 << 10
	ticketTimeout = 2 * time.Second
	pollInterval  = 50 * time.Millisecond // how often await evaluates its condition

	// checkCore is reported if the core or raft panics, or if the core violates its API.
	checkCore = "core"
)

// A cluster is the state of one run.
type cluster struct {
	cfg    Config
	rng    *rand.Rand
	net    *sim.Network
	report *Report
	hosts  []*host
	groups []*group

	// These settings differ between seeds.
	link         sim.Faults    // a link without faults
	maxMessage   uint64        // raft.Config.MaxSizePerMsg
	inflight     int           // raft.Config.MaxInflightMsgs
	openSnapshot time.Duration // the longest time to open a snapshot
	// savedSnapshots means that raft gets the snapshot on disk, and not one of the current state.
	savedSnapshots bool
	balance        bool // multiraft.Config.BalanceLeaders

	cuts     [maxHosts + 1][maxHosts + 1]int // active cuts, by sender and receiver
	active   []*fault
	requests []*request // indexed by request.number
	activity int        // counts the batches, and the frames other than heartbeats
}

// A group holds what the simulator and its checkers know about one Raft group.
type group struct {
	id       multiraft.ID
	size     int                    // the number of voters between moves
	replicas [maxHosts + 1]*replica // by host ID; nil if the host has none
	// tombstones holds the terms and votes of deleted replicas, by host ID.
	tombstones [maxHosts + 1]*raftpb.HardState

	// committed is indexed by log index. It holds the entries that some replica has applied.
	committed []commit
	// confs lists the configurations that some replica has applied, oldest first.
	confs     []configuration
	leaders   map[uint64]fabric.MemberID // by term
	entries   map[position]logRecord
	campaigns int
	candidate *host // the host that campaigned last
	move      *move // nil if no replica is being moved
}

// A configuration is a group's membership and the index of the entry that established it.
type configuration struct {
	index uint64
	*raftpb.ConfState
}

func (g *group) conf() configuration { return g.confs[len(g.confs)-1] }

func (g *group) commitIndex() uint64 { return uint64(len(g.committed) - 1) }

// leader returns the running replica that leads the highest term so far, or nil.
func (g *group) leader() *replica {
	var leader *replica
	var term uint64
	for _, r := range g.replicas {
		if r.running() && r.leads && r.term > term {
			leader = r
			term = r.term
		}
	}
	return leader
}

// Run simulates one seed and checks the invariants.
func Run(cfg Config) (report *Report) {
	c := newCluster(cfg)
	defer func() {
		report = c.report
		report.Simulated = c.net.Now()
		c.hash(c.net.Hash())

		// A checker ends the run by panicking with its Failure.
		switch p := recover().(type) {
		case nil:
		case *Failure:
			report.Failure = p
		default:
			report.Failure = &Failure{
				Check:   checkCore,
				At:      c.net.Now(),
				Message: fmt.Sprintf("panic: %v\n%s", p, debug.Stack()),
			}
		}
	}()

	for _, h := range c.hosts {
		h.start()
	}
	c.checkRecovery()

	switch {
	case cfg.failedNominees > 0:
		c.checkFailedNominees()
		return c.report
	case c.balance:
		c.checkBalance()
	default:
		c.checkFailover()
	}
	if cfg.faults != nil && len(cfg.faults) == 0 {
		return c.report
	}

	for range episodes {
		c.injectFaults()
		c.checkMajoritiesCommit()
		c.checkMinoritiesSleep()
		c.endFaults(func(*fault) bool { return true })
		c.checkRecovery()
	}
	if c.balance {
		c.checkLeadersSettle()
	}
	return c.report
}

func newCluster(cfg Config) *cluster {
	c := &cluster{cfg: cfg, rng: rand.New(rand.NewPCG(cfg.Seed, 1)), report: &Report{Seed: cfg.Seed, Counts: Counts{}}}
	c.link.Delay = c.between(20*time.Microsecond, 500*time.Microsecond)
	c.link.Jitter = c.link.Delay / 4
	c.maxMessage = pick[uint64](c, 64, 1<<10)
	c.inflight = pick(c, 2, 16, 256)
	c.openSnapshot = pick(c, maxOpenSnapshot, maxTurnDelay)
	c.savedSnapshots = c.chance(0.5)
	c.balance = c.chance(0.3) && cfg.failedNominees == 0

	net, err := sim.New(sim.Config{
		Seed:          cfg.Seed,
		Faults:        c.link,
		TicketTimeout: ticketTimeout,
		Wire:          c.chance(0.25),
		MaxFrame:      maxFrame,
		QueueBytes:    2 * maxFrame,
	})
	if err != nil {
		panic(err) // The configuration above is valid for every seed.
	}
	c.net = net

	hosts := numHosts
	sizes := []int{1, 3, 3, 3, 3, 5, 5}
	if cfg.failedNominees > 0 {
		hosts = maxHosts
		sizes = []int{maxHosts}
	}
	for id := range fabric.MemberID(hosts) {
		c.hosts = append(c.hosts, &host{
			c:        c,
			id:       id + 1,
			syncTime: c.between(200*time.Microsecond, 2*time.Millisecond),
		})
	}
	for id := range multiraft.ID(numGroups) {
		c.groups = append(c.groups, c.newGroup(id+1, pick(c, sizes...)))
	}
	return c
}

// newGroup creates the disks of a group on randomly chosen hosts.
func (c *cluster) newGroup(id multiraft.ID, size int) *group {
	conf := &raftpb.ConfState{}
	for _, i := range c.rng.Perm(len(c.hosts))[:size] {
		conf.Voters = append(conf.Voters, uint64(c.hosts[i].id))
	}

	g := &group{
		id:        id,
		size:      size,
		committed: []commit{{}, {term: 1, state: state{confIndex: 1}}},
		confs:     []configuration{{index: 1, ConfState: conf}},
		leaders:   map[uint64]fabric.MemberID{},
		entries:   map[position]logRecord{},
	}

	for _, id := range conf.Voters {
		r := newReplica(c.host(id), g, &raftpb.HardState{Term: new(uint64(1)), Commit: new(uint64(1))})
		snap := newSnapshot(1, 1, conf, g.committed[1].state)
		if c.cfg.bug == splitBrain && id <= 2 {
			snap.Metadata.ConfState.Voters = []uint64{id}
		}
		r.must(r.ApplySnapshot(snap))
		g.replicas[id] = r
	}
	return g
}

func (c *cluster) host(id uint64) *host { return c.hosts[id-1] }

// await runs the simulation until problem returns no message for any group. If that takes longer
// than limit, the run fails with one of the messages.
func (c *cluster) await(check string, limit time.Duration, problem func(*group) string) {
	deadline := c.net.Now() + limit
	for i := 0; i < len(c.groups); {
		g := c.groups[i]
		switch what := problem(g); {
		case what == "":
			i++
		case c.net.Now() >= deadline:
			c.fail(check, g, "after %v, %s%s", limit, what, g.describe())
		default:
			c.net.Advance(pollInterval)
			i = 0 // All groups must be free of problems at the same time.
		}
	}
}

// describe returns one line for each replica.
func (g *group) describe() string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n    committed %d, %v", g.commitIndex(), g.conf().ConfState)
	for _, r := range g.replicas {
		if r == nil {
			continue
		}

		fmt.Fprintf(&b, "\n    host %v: last index %d, %v", r.host.id, r.lastIndex(), r.conf)
		if r.host.core != nil {
			status, _ := r.host.core.Status(g.id) // The zero value is good enough for a description.
			fmt.Fprintf(&b, ", %v in term %d, vote %x, leader %x, commit %d %v",
				status.RaftState, status.GetTerm(), status.GetVote(), status.Lead,
				status.GetCommit(), progress(&status))
			fmt.Fprintf(&b, ", responsive %v, awake %v", r.host.responsive(), r.host.core.Awake(g.id))
		}
	}
	return b.String()
}

// progress describes a leader's view of its followers.
func progress(status *raft.Status) (s []string) {
	for _, id := range slices.Sorted(maps.Keys(status.Progress)) {
		s = append(s, fmt.Sprintf("%x: %v;", id, new(status.Progress[id])))
	}
	return s
}

// fail ends the run. The group may be nil.
func (c *cluster) fail(check string, g *group, format string, args ...any) {
	f := &Failure{Check: check, At: c.net.Now(), Message: fmt.Sprintf(format, args...)}
	if g != nil {
		f.Group = g.id
		f.Message = fmt.Sprintf("group %d: %s", g.id, f.Message)
	}
	panic(f)
}

// trace adds a line to the timeline. The group may be nil.
func (c *cluster) trace(g *group, format string, args ...any) {
	otherGroup := g != nil && c.cfg.TraceGroup != 0 && c.cfg.TraceGroup != g.id
	if c.cfg.Trace == nil || otherGroup {
		return
	}

	if g != nil {
		format = fmt.Sprintf("group %d: %s", g.id, format)
	}
	fmt.Fprintf(c.cfg.Trace, "%10.6f  %s\n", c.net.Now().Seconds(), fmt.Sprintf(format, args...))
}

// detailed reports whether the timeline includes the details of g.
func (c *cluster) detailed(g *group) bool { return c.cfg.TraceGroup == g.id }

func (c *cluster) count(what string) { c.report.Counts[what]++ }

func (c *cluster) hash(v uint64) { c.report.Hash = mix(c.report.Hash, v) }

// mix combines a digest with a value.
func mix(digest, v uint64) uint64 {
	digest = (digest ^ v) * 0x9e3779b97f4a7c15
	return digest ^ digest>>29
}

func (c *cluster) chance(p float64) bool { return c.rng.Float64() < p }

func (c *cluster) between(lo, hi time.Duration) time.Duration {
	return lo + time.Duration(c.rng.Int64N(int64(hi-lo)))
}

func pick[T any](c *cluster, from ...T) T { return from[c.rng.IntN(len(from))] }
