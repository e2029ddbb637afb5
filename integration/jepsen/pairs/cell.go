package pairs

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
)

// A condition holds from before the event until the end of the measurement.
type condition struct {
	name   string
	faults []string // names in the catalog of package nemesis
	// early means that the faults are injected before the clients connect.
	early bool
	// heavy means that the outcome depends on the CPUs, so that a run must have the machine to itself.
	heavy bool
	// blocksApply means that a member stops applying entries.
	blocksApply bool
	// withFive means that the default matrix also tests five members.
	withFive bool
	// leaderSessions is the number of sessions that an additional client keeps alive over one stream to
	// the leader.
	leaderSessions int
	// minUptime is as for an event.
	minUptime time.Duration
}

// An event is a fault that is healed after a short time.
type event struct {
	name  string
	fault string
	lasts time.Duration
	// stops means that the victims stop serving, so that their clients need the other endpoints.
	stops bool
	// minUptime is how long the members must have run before the event, if that exceeds warmUp.
	minUptime time.Duration
	// extraTime lengthens the measurement of an event that can take long.
	extraTime time.Duration
}

const (
	overload      = "overload"
	stalledApply  = "stalled-apply"
	stockVoter    = "stock-voter"
	memberChanges = "member-changes"

	// etcd refuses member changes until its peers have been connected for healthInterval.
	healthInterval = 5 * time.Second
	// Stock etcd waits drainTime for open streams when it shuts down.
	drainTime = 7 * time.Second
	// By rafthttpGone, etcd-dv has stopped rafthttp, and rafthttp's idle connections have timed out.
	rafthttpGone = 13 * time.Second
)

var conditions = []condition{
	{name: "watchers", faults: []string{"watchers leader"}, heavy: true, leaderSessions: 500},
	{name: "leases", leaderSessions: 1000},
	{
		name: "cpu-limit", faults: []string{"passwords leader", "cpu-limit leader"},
		heavy: true, withFive: true, leaderSessions: 1000,
	},
	{name: overload, faults: []string{"overload all"}, heavy: true},
	{name: "defrag", faults: []string{"defragment follower"}, blocksApply: true},
	{name: stalledApply, faults: []string{"stall-apply leader"}, blocksApply: true, withFive: true},
	{name: "slow-disk", faults: []string{"slow-disk leader"}},
	{name: "no-new-connections", faults: []string{"no-new-connections all"}, minUptime: rafthttpGone},
	{name: "packet-loss", faults: []string{"loss-5 all"}},
	{name: "distant", faults: []string{"delay-50ms all"}, early: true},
	{name: "member-down", faults: []string{"kill follower"}, early: true},
	{name: stockVoter, faults: []string{"swap follower"}, early: true},
}

var events = []event{
	{name: "none", fault: nemesis.None},
	{name: "pause", fault: "pause leader", lasts: 700 * time.Millisecond},
	{name: "cut", fault: "cut leader-follower", lasts: time.Second},
	{name: "kill", fault: "kill leader", lasts: time.Second, stops: true},
	{name: "restart", fault: "terminate leader", stops: true, extraTime: drainTime},
	{name: memberChanges, fault: "member two-changes", stops: true, minUptime: healthInterval},
}

// Conditions returns the names of all conditions.
func Conditions() (names []string) {
	for _, c := range conditions {
		names = append(names, c.name)
	}
	return names
}

// Events returns the names of all events.
func Events() (names []string) {
	for _, e := range events {
		names = append(names, e.name)
	}
	return names
}

// A Cell is one entry of the matrix.
type Cell struct {
	Condition string `json:"condition"`
	Event     string `json:"event"`
	Members   int    `json:"members"`
}

// String describes the cell for reports.
func (c Cell) String() string {
	return fmt.Sprintf("%s + %s, %d members", c.Condition, c.Event, c.Members)
}

func (c Cell) condition() condition { return conditions[slices.Index(Conditions(), c.Condition)] }
func (c Cell) event() event         { return events[slices.Index(Events(), c.Event)] }

func (c Cell) needs() site.Equipment {
	needs := nemesis.Named(c.event().fault).Needs
	for _, name := range c.condition().faults {
		needs |= nemesis.Named(name).Needs
	}
	return needs
}

// quick reports whether the cell belongs to the subset of ten minutes. That subset favors the events
// that stock etcd rides out, and has few of the cells that must run alone.
func (c Cell) quick() bool {
	switch {
	case c.Members == 5:
		return c.Event == memberChanges
	case c.condition().heavy:
		return c.Event == "none" || c.Event == "pause"
	case c.Event == "restart":
		return c.Condition == "leases" || c.Condition == stockVoter
	}
	return c.Event != "none"
}

// A Selection chooses cells.
type Selection struct {
	// Conditions defaults to all conditions for three members, and to a CPU limit and a stalled apply
	// for five. Events defaults to all events.
	Conditions, Events []string
	// Members lists the cluster sizes, each 3 or 5.
	Members []int
	// Quick keeps only the cells of the subset that takes ten minutes.
	Quick bool
	// Flags holds the members' flags. If they exclude stock etcd, Conditions has no stock voter by default.
	Flags jepsen.Flags
}

// Cells returns the selected cells, or an error that lists every invalid setting by its flag.
func (s Selection) Cells() (cells []Cell, err error) {
	if err := s.validate(); err != nil {
		return nil, err
	}

	for _, members := range slices.Compact(slices.Sorted(slices.Values(s.Members))) {
		for _, c := range conditions {
			for _, e := range events {
				cell := Cell{Condition: c.name, Event: e.name, Members: members}
				if s.includes(cell) {
					cells = append(cells, cell)
				}
			}
		}
	}
	if len(cells) == 0 {
		return nil, errors.New("no cell is selected: omit --quick, or choose other conditions, events or members")
	}
	return cells, nil
}

func (s Selection) includes(c Cell) bool {
	switch {
	case s.Quick && !c.quick():
		return false
	case len(s.Events) > 0 && !slices.Contains(s.Events, c.Event):
		return false
	case len(s.Conditions) > 0:
		return slices.Contains(s.Conditions, c.Condition)
	case c.Condition == stockVoter && len(s.Flags.ExcludingStock()) > 0:
		return false
	}
	return c.Members == 3 || c.condition().withFive
}

func (s Selection) validate() error {
	var errs []error
	check := func(flag string, names, valid []string) {
		for _, name := range names {
			if !slices.Contains(valid, name) {
				errs = append(errs, fmt.Errorf("--%s=%s is unknown: use %s", flag, name, strings.Join(valid, ", ")))
			}
		}
	}
	check("conditions", s.Conditions, Conditions())
	check("events", s.Events, Events())

	if flags := s.Flags.ExcludingStock(); len(flags) > 0 && slices.Contains(s.Conditions, stockVoter) {
		errs = append(errs, fmt.Errorf("%v requires etcd-dv at every voter: omit the condition %s", flags, stockVoter))
	}

	for _, n := range s.Members {
		if n != 3 && n != 5 {
			errs = append(errs, fmt.Errorf("invalid --members=%d: use 3, 5 or both", n))
		}
	}
	return errors.Join(errs...)
}
