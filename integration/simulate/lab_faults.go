package simulate

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/integration/rig/timeline"
)

// A memberFault injects the fault of a step into a running member. It returns a function that ends the
// fault, or nil if there is nothing to undo.
type memberFault func(t *labTrial, m *member, s timeline.Step) (end func())

// memberFaultOf returns the implementation of a fault that acts on members, or nil.
func memberFaultOf(f timeline.Fault) memberFault {
	switch f {
	case timeline.Kill, timeline.Crash:
		return stopMember
	case timeline.Pause:
		return pauseMember
	case timeline.SlowDisk:
		return slowDisk
	case timeline.StallDisk:
		return stallDisk
	case timeline.Campaign:
		return forceCampaign
	case timeline.AlignTimers:
		return randomizeTimeouts
	}
	return nil
}

// LabFaults returns the faults that RunLab can inject.
func LabFaults() []timeline.Fault {
	return slices.DeleteFunc(timeline.Faults(), func(f timeline.Fault) bool {
		onLinks := f.Cuts() || f == timeline.Delay || f == timeline.Loss
		return !onLinks && memberFaultOf(f) == nil
	})
}

// CheckSupported returns an error that names each fault of the timeline that RunLab cannot inject.
func CheckSupported(steps timeline.Timeline) error {
	var errs []error
	for _, s := range steps {
		if !slices.Contains(LabFaults(), s.Fault) {
			errs = append(errs, fmt.Errorf("the simulator cannot inject the fault %s: "+
				"use real processes, with storm --real or jepsen --scenario", s.Fault))
		} else if s.Jitter != 0 {
			errs = append(errs, errors.New("the simulator cannot inject a delay with jitter: "+
				"use real processes, or a link model that has jitter"))
		}
	}
	return errors.Join(errs...)
}

// labFaults performs the actions of a timeline in the simulator.
type labFaults struct {
	t      *labTrial
	player *timeline.Player
	alarm  *labAlarm
	ends   map[*timeline.Injection][]func()
	cuts   cuts

	recorder timeline.Recorder
	evidence map[*timeline.Injection][]evidence // of each victim, until the injection ends

	// first is the time of the first injection. It is 0 for an empty timeline, and otherwise
	// timeline.Never until then.
	first time.Duration
}

func newLabFaults(t *labTrial, leader *member) *labFaults {
	f := &labFaults{
		t:        t,
		ends:     map[*timeline.Injection][]func(){},
		evidence: map[*timeline.Injection][]evidence{},
		cuts:     cuts{c: t.c},
	}
	f.alarm = t.newAlarm(f.advance)
	f.player = timeline.NewPlayer(timeline.Config{
		Timeline: t.Timeline,
		Members:  t.c.cfg.Members,
		Duration: t.c.cfg.Duration,
		Leader:   leader.rank,
		Seed:     t.c.cfg.Seed,
	})

	if len(t.Timeline) > 0 {
		f.first = timeline.Never
	}
	return f
}

// advance performs the actions that are due.
func (f *labFaults) advance() {
	leader := timeline.NoMember
	if m := f.t.c.leader(); m != nil {
		leader = m.rank
	}

	for _, action := range f.player.Advance(f.t.now(), leader) {
		f.t.c.cfg.log.add(f.t.c, LabEvent{Fault: &action})
		f.t.load.latency.Observe(action)

		if action.End {
			f.end(action.Injection)
		} else {
			f.begin(action.Injection)
		}

		if action.Fault.OnNetwork() {
			f.relink()
		}
		f.t.load.disturbed()
	}
	f.alarm.set(f.player.Deadline())
}

func (f *labFaults) begin(in *timeline.Injection) {
	f.first = min(f.first, f.t.now())
	f.openRecord(in)

	inject := memberFaultOf(in.Fault)
	for _, rank := range in.Members {
		if end := inject(f.t, f.t.c.members[rank], in.Step); end != nil {
			f.ends[in] = append(f.ends[in], end)
		}
	}
}

func (f *labFaults) end(in *timeline.Injection) {
	f.closeRecord(in)
	for _, end := range f.ends[in] {
		end()
	}
	delete(f.ends, in)
}

// relink applies the current faults of the network to all links.
func (f *labFaults) relink() {
	c := f.t.c

	var down [][2]*member
	for _, from := range c.members {
		for _, to := range c.members {
			if from == to {
				continue
			}

			state := f.player.Link(timeline.Link{From: from.rank, To: to.rank})
			if state.Cut {
				down = append(down, [2]*member{from, to})
			}

			link := c.siteLink(from, to)
			link.Delay += state.Delay
			link.Loss = state.LossWith(link.Loss)
			if err := c.setLink(from, to, link); err != nil {
				c.fail("exercised", "%v", err)
			}
		}
	}

	// The new cuts come first, so that a link that stays cut is never restored.
	previous := f.cuts
	f.cuts = cuts{c: c}
	f.cuts.set(down)
	previous.set(nil)
}

// reached reports that n has reached phases of an election.
func (f *labFaults) reached(n *node, phases ...timeline.Phase) {
	for _, phase := range phases {
		f.player.Reached(f.t.now(), n.m.rank, phase)
	}
	f.alarm.set(f.player.Deadline())
}

func stopMember(t *labTrial, m *member, s timeline.Step) (end func()) {
	t.deadBytes += m.node.sim.WireBytes()
	m.stop(s.Fault == timeline.Kill)
	return m.start
}

func pauseMember(t *labTrial, m *member, _ timeline.Step) (end func()) {
	return (&injection{c: t.c}).pause(m)
}

func slowDisk(_ *labTrial, m *member, s timeline.Step) (end func()) {
	m.disk.delay = s.Delay
	return func() { m.disk.delay = 0 }
}

func stallDisk(t *labTrial, m *member, s timeline.Step) (end func()) {
	m.disk.stallUntil = t.start + t.c.cfg.Duration
	if s.For != 0 {
		m.disk.stallUntil = t.c.net.Now() + s.For
	}
	return nil
}

// forceCampaign uses MsgTimeoutNow, which bypasses PreVote and CheckQuorum. A leader ignores it.
func forceCampaign(_ *labTrial, m *member, _ timeline.Step) (end func()) {
	node := m.node.rn
	_ = node.Step(&raftpb.Message{
		Type: raftpb.MsgTimeoutNow.Enum(),
		From: new(uint64(m.id)),
		To:   new(uint64(m.id)),
		Term: new(node.BasicStatus().GetTerm()),
	})
	m.node.settle()
	return nil
}

// randomizeTimeouts ends the period in which raft draws equal election timeouts. The members keep the
// timeouts that they have until their terms or roles change.
func randomizeTimeouts(t *labTrial, _ *member, _ timeline.Step) (end func()) {
	t.timeouts.over = true
	return nil
}

// zerosFirst is a random source that returns zeros until over is set.
type zerosFirst struct {
	over bool
	then *rand.Rand
}

func (z *zerosFirst) Uint64() uint64 {
	if z.over {
		return z.then.Uint64()
	}
	return 0
}
