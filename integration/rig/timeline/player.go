package timeline

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

const (
	// NoMember stands for the leader of a cluster that has none.
	NoMember = -1
	// Never is the deadline of a Player or an OutageMeter that has nothing to do.
	Never time.Duration = math.MaxInt64

	// targetPollInterval is how often a step that is due looks for its target again.
	targetPollInterval = 5 * time.Millisecond
	// maxNomineeDelay bounds the random time between a phase and the fault that it triggers. The
	// messages of that phase may thus have been sent or not.
	maxNomineeDelay = time.Millisecond
	// maxNamedLinks bounds the links that a description lists. Nine members have this many.
	maxNamedLinks = 36
)

// An Injection is one occurrence of a step's fault.
type Injection struct {
	// Step has the injection's own duration, if that varies.
	Step
	// Index is the position of the step in the timeline.
	Index int
	// Members holds the victims of a fault that acts on members, and Links those of a fault of the
	// network. Both are sorted.
	Members []int
	Links   []Link

	group []int // the members that the target has selected, unless it selects links
	until time.Duration
}

// String names the fault, its parameters and its victims, such as "slow-disk leader by 200ms (m2)".
func (in *Injection) String() string {
	return strings.TrimSpace(in.Name()+" "+in.Parameters()) + " (" + in.Victims(MemberName) + ")"
}

// Victims lists the injection's members or links, given the names of the members.
func (in *Injection) Victims(name func(member int) string) string {
	return strings.Join(slices.Concat(names(in.Members, name), in.linkNames(name)), ", ")
}

// Targets is like Victims, but names the members around which a fault of the network is arranged, if there are any.
func (in *Injection) Targets(name func(member int) string) []string {
	if !in.Fault.OnNetwork() {
		return names(in.Members, name)
	}
	if in.group != nil {
		return names(in.group, name)
	}
	return in.linkNames(name)
}

func names(members []int, name func(member int) string) (all []string) {
	for _, m := range members {
		all = append(all, name(m))
	}
	return all
}

func (in *Injection) linkNames(name func(member int) string) (all []string) {
	for _, l := range in.Links {
		if !in.HasLink(Link{From: l.To, To: l.From}) {
			all = append(all, name(l.From)+"->"+name(l.To))
		} else if l.From < l.To {
			all = append(all, name(l.From)+"<->"+name(l.To))
		}
	}

	if len(all) > maxNamedLinks {
		return append(all[:maxNamedLinks], fmt.Sprintf("and %d more", len(all)-maxNamedLinks))
	}
	return all
}

// LinkEffect describes a fault of the network that is in force, given the names of the members.
func (in *Injection) LinkEffect(name func(member int) string) string {
	if in.Fault.Cuts() {
		return "packets are lost on " + in.Victims(name)
	}
	return fmt.Sprintf("the emulated links %s have the fault %s", in.Victims(name), in.Fault)
}

// HasLink reports whether the fault acts on a link.
func (in *Injection) HasLink(l Link) bool {
	_, found := slices.BinarySearchFunc(in.Links, l, func(a, b Link) int {
		return cmp.Or(a.From-b.From, a.To-b.To)
	})
	return found
}

// An Action begins or ends an injection. Both actions of an injection have the same pointer.
type Action struct {
	*Injection
	End bool
}

// A LinkState is the combined effect of the current cuts, delays and losses on a link.
type LinkState struct {
	Cut   bool
	Delay time.Duration // in addition to the link's own
	Loss  float64       // probability, independent of the link's own losses
}

// LossWith returns the probability of a loss on a link whose own probability is base.
func (s LinkState) LossWith(base float64) float64 { return base + (1-base)*s.Loss }

// Config describes one run of a timeline.
type Config struct {
	// Timeline must be valid for Members and Duration.
	Timeline Timeline
	Members  int
	Duration time.Duration
	// Leader is the leader at the start. If it is NoMember, the seed selects the target FirstLeader.
	Leader int
	// Followers, if not nil, lists all other members in the order in which faults target them.
	Followers []int
	// Seed determines that order by default, the random phases, and the durations that vary.
	Seed uint64
}

// A Player decides when and where the faults of a timeline strike. The caller
//
//  1. calls Advance at the start, and whenever Deadline has come before the end of the timeline,
//  2. performs the returned actions in order, and then applies Link to every link,
//  3. reports the phases of elections to Reached if a step targets the nominee, and
//  4. calls Finish to end the remaining faults.
//
// A fault that acts on members passes over those that are stopped or paused, and a fault of the disk also
// over those whose disk has one already. A step that has no victim waits for one, until its next
// repetition is due. A fault that begins late keeps its duration, and its next repetition waits for its end.
//
// A Player is not safe for concurrent use.
type Player struct {
	rng     *rand.Rand
	order   []int // see roster
	cursors []*cursor
	active  []*Injection
	strikes []strike
}

// A cursor is the progress of one step.
type cursor struct {
	Step
	index int           // in the timeline
	total int           // number of injections
	next  int           // index of the next one
	retry time.Duration // the earliest time at which the step looks for a victim again

	// These fields are set if the step targets the nominee.
	phase       Phase
	struckUntil map[int]time.Duration // the end of the step's latest fault at each member
}

// due returns the time at which the step looks for its target next.
func (c *cursor) due() time.Duration {
	if c.phase != "" || c.next >= c.total {
		return Never
	}
	return max(c.At+time.Duration(c.next)*c.Every, c.retry)
}

// A strike is an injection into a nominee that is about to begin.
type strike struct {
	cursor  *cursor
	nominee int
	at      time.Duration
}

// NewPlayer returns a Player at the start of the timeline.
func NewPlayer(cfg Config) *Player {
	p := &Player{rng: rand.New(rand.NewPCG(cfg.Seed, 0))}

	p.order = slices.DeleteFunc(p.rng.Perm(cfg.Members), func(m int) bool { return m == cfg.Leader })
	if cfg.Followers != nil {
		p.order = slices.Clone(cfg.Followers)
	}
	if cfg.Leader != NoMember {
		p.order = append(p.order, cfg.Leader)
	}

	for i, s := range cfg.Timeline {
		c := &cursor{Step: s, index: i, total: s.injections(cfg.Duration)}
		if s.Target.HasNominee() {
			c.phase = cmp.Or(s.Phase, AtCampaign)
			c.struckUntil = map[int]time.Duration{}
		}
		if c.phase == AtRandom {
			phases := Phases()
			c.phase = phases[p.rng.IntN(len(phases)-1)]
		}

		p.cursors = append(p.cursors, c)
	}
	return p
}

// Deadline returns the time at which Advance must be called next, or Never.
func (p *Player) Deadline() time.Duration {
	deadline := Never
	for _, in := range p.active {
		deadline = min(deadline, in.until)
	}
	for _, s := range p.strikes {
		deadline = min(deadline, s.at)
	}
	for _, c := range p.cursors {
		deadline = min(deadline, c.due())
	}
	return deadline
}

// Advance returns the actions that are due, with the ends of faults first. The argument leader is the
// member that leads in the highest term, or NoMember.
func (p *Player) Advance(now time.Duration, leader int) []Action {
	actions := p.end(now)
	stillActive := len(p.active)

	var later []strike
	for _, s := range p.strikes {
		if s.at > now {
			later = append(later, s)
			continue
		}

		r := &roster{order: p.order, leader: NoMember, nominee: s.nominee}
		if p.begin(now, s.cursor, r) == nil {
			// The step waits for another nominee.
			s.cursor.next--
			delete(s.cursor.struckUntil, s.nominee)
		}
	}
	p.strikes = later

	for _, c := range p.cursors {
		if c.due() <= now {
			p.advanceStep(now, c, leader)
		}
	}

	for _, in := range p.active[stillActive:] {
		actions = append(actions, Action{Injection: in})
	}
	return actions
}

// advanceStep begins the injection of a step that is due, or lets it wait for a target.
func (p *Player) advanceStep(now time.Duration, c *cursor, leader int) {
	if c.Every != 0 {
		// The latest repetition replaces those that are still waiting.
		latest := int((now - c.At) / c.Every)
		c.next = min(latest, c.total-1)
	}

	r := &roster{order: p.order, leader: leader, followers: p.followers(leader), turn: c.next}
	if in := p.begin(now, c, r); in != nil {
		c.next++
		c.retry = now + in.For
	} else {
		c.retry = now + targetPollInterval
	}
}

// followers returns the members other than the leader, with those that run first.
func (p *Player) followers(leader int) []int {
	var running, stopped []int
	for _, m := range p.order {
		switch {
		case m == leader:
		case p.hasFault(m, process):
			stopped = append(stopped, m)
		default:
			running = append(running, m)
		}
	}
	return append(running, stopped...)
}

// begin adds an injection to the active ones. It returns nil if the step has no victim.
func (p *Player) begin(now time.Duration, c *cursor, r *roster) *Injection {
	s := c.Step
	if s.Vary != 0 {
		s.For += time.Duration(p.rng.Int64N(2*int64(s.Vary))) - s.Vary
	}

	in := &Injection{Step: s, Index: c.index, until: Never}
	if s.For != 0 || s.Fault.resource() == raft {
		in.until = now + s.For
	}

	target := s.Target.parse()
	if s.Fault.OnNetwork() {
		in.Links = r.links(s.Fault, target)
		if target.to == nil {
			in.group = r.group(target.from)
		}
	} else {
		in.Members = slices.DeleteFunc(r.group(target.from), func(m int) bool {
			return p.hasFault(m, process) || p.hasFault(m, s.Fault.resource())
		})
	}
	if len(in.Links)+len(in.Members) == 0 {
		return nil
	}

	p.active = append(p.active, in)
	return in
}

// end ends the injections whose time is over.
func (p *Player) end(now time.Duration) []Action {
	var actions []Action
	var remaining []*Injection
	for _, in := range p.active {
		if in.until <= now {
			actions = append(actions, Action{Injection: in, End: true})
		} else {
			remaining = append(remaining, in)
		}
	}

	p.active = remaining
	return actions
}

func (p *Player) hasFault(member int, on resource) bool {
	return slices.ContainsFunc(p.active, func(in *Injection) bool {
		return slices.Contains(in.Members, member) && in.Fault.resource() == on
	})
}

// Reached reports that a member has reached a phase of an election. It can change the Deadline. A
// repeated report has no effect while a step's fault lasts at that member.
func (p *Player) Reached(now time.Duration, member int, phase Phase) {
	for _, c := range p.cursors {
		armed := c.phase == phase && c.At <= now && c.next < c.total
		if !armed || now < c.struckUntil[member] {
			continue
		}

		at := now + time.Duration(p.rng.Int64N(int64(maxNomineeDelay)))
		p.strikes = append(p.strikes, strike{cursor: c, nominee: member, at: at})
		c.next++

		c.struckUntil[member] = Never
		if c.For != 0 {
			c.struckUntil[member] = at + c.For
		}
	}
}

// Link returns the state of a link. The links of a member that has crashed are not reported as cut.
func (p *Player) Link(l Link) LinkState {
	var state LinkState
	for _, in := range p.active {
		switch {
		case !in.HasLink(l):
		case in.Fault == Delay:
			state.Delay += in.Delay
		case in.Fault == Loss:
			state.Loss = state.LossWith(in.Loss)
		case in.Fault.Cuts():
			state.Cut = true
		}
	}
	return state
}

// Active returns the injections that have begun and not ended. The caller must not modify them.
func (p *Player) Active() []*Injection { return p.active }

// Finish returns the actions that end all remaining faults. No fault begins afterwards.
func (p *Player) Finish() []Action {
	p.cursors = nil
	p.strikes = nil
	return p.end(Never)
}
