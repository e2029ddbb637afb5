package pairs

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/raftdv/dv/integration/jepsen"
	"github.com/raftdv/dv/integration/jepsen/workload"
	"github.com/raftdv/dv/integration/storm/presets"
)

// A condition holds from before the event until the end of the measurement.
type condition struct {
	// name is that of a preset, unless the condition consists only of clients.
	name string
	// early means that the faults are injected before the clients connect.
	early bool
	// heavy means that the outcome depends on the CPUs, so that a run must have the machine to itself.
	heavy bool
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
	name  string // of a preset
	lasts time.Duration
	// minUptime is how long the members must have run before the event, if that exceeds warmUp.
	minUptime time.Duration
	// extraTime lengthens the measurement of an event that can take long.
	extraTime time.Duration
}

const (
	stalledApply  = "stalled-apply"
	stockVoter    = "stock-voter"
	memberChanges = "member-changes"

	// warmUp is the least time from the start of the cluster to the event. A member of etcd-dv is slow
	// to suspect its peers for its first three seconds.
	warmUp = 3500 * time.Millisecond
	// aftermath is how long the condition holds after the event has begun. A session that is no longer
	// renewed is lost within that time, since clientv3 checks its deadlines once per second.
	aftermath = jepsen.PairTTL + 1500*time.Millisecond

	// etcd refuses member changes until its peers have been connected for healthInterval.
	healthInterval = 5 * time.Second
	// Stock etcd waits drainTime for open streams when it shuts down.
	drainTime = 7 * time.Second
	// By rafthttpGone, etcd-dv has stopped rafthttp, and rafthttp's idle connections have timed out.
	rafthttpGone = 13 * time.Second
)

var conditions = []condition{
	{name: "watchers", heavy: true, leaderSessions: 500},
	{name: "leases", leaderSessions: 1000},
	{name: "cpu-limit", heavy: true, withFive: true, leaderSessions: 1000},
	{name: "overload", heavy: true},
	{name: "defrag"},
	{name: stalledApply, withFive: true},
	{name: "slow-disk-leader"},
	{name: "no-new-connections", minUptime: rafthttpGone},
	{name: "packet-loss"},
	{name: "distant", early: true},
	{name: "member-down", early: true},
	{name: stockVoter, early: true},
}

var events = []event{
	{name: "none"},
	{name: "pause", lasts: 700 * time.Millisecond},
	{name: "leader-follower", lasts: time.Second},
	{name: "kill", lasts: time.Second},
	{name: "terminate", extraTime: drainTime},
	{name: memberChanges, minUptime: healthInterval},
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

// condition returns the cell's condition, which may be a preset that the default matrix lacks.
func (c Cell) condition() condition {
	if i := slices.Index(Conditions(), c.Condition); i >= 0 {
		return conditions[i]
	}
	return condition{name: c.Condition}
}

// event is like condition.
func (c Cell) event() event {
	if i := slices.Index(Events(), c.Event); i >= 0 {
		return events[i]
	}
	return event{name: c.Event, lasts: time.Second}
}

// test returns the test of the cell on one system, without its flags and binaries.
func (c Cell) test(transport string, seed uint64) *jepsen.Test {
	condition, event := c.condition(), c.event()
	pair := &jepsen.Pair{
		Condition:      c.Condition,
		Event:          c.Event,
		Early:          condition.early,
		LeaderSessions: condition.leaderSessions,
		At:             max(warmUp, event.minUptime, condition.minUptime),
		For:            event.lasts,
		Aftermath:      aftermath + event.extraTime,
	}

	// The workloads are light, so that they do not become a condition themselves.
	workloads := workload.Config{
		Workloads:   []string{"register", "append", "set"},
		Rate:        50,
		Concurrency: 2 * c.Members,
		Members:     c.Members,
		OpsPerKey:   100,
		Seed:        seed,
	}
	return &jepsen.Test{Transport: transport, Config: workloads, Pair: pair, TimeLimit: pair.At + pair.Aftermath}
}

// check returns an error unless the cell can run on this machine with the members' flags.
func (c Cell) check(flags jepsen.Flags) error {
	t := c.test(jepsen.DV, 0)
	t.SetFlags(flags)
	if err := errors.Join(t.Validate(), t.CheckMachine()); err != nil {
		return fmt.Errorf("cannot run %v: %w", c, err)
	}
	return nil
}

// quick reports whether the cell belongs to the subset of ten minutes. That subset favors the events
// that stock etcd rides out, and has few of the cells that must run alone.
func (c Cell) quick() bool {
	switch {
	case c.Members == 5:
		return c.Event == memberChanges
	case c.condition().heavy:
		return c.Event == "none" || c.Event == "pause"
	case c.Event == "terminate":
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
		for _, condition := range orAll(s.Conditions, Conditions()) {
			for _, event := range orAll(s.Events, Events()) {
				cell := Cell{Condition: condition, Event: event, Members: members}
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

// Check returns the error of the first cell that cannot run on this machine.
func (s Selection) Check(cells []Cell) (err error) {
	for _, c := range cells {
		err = cmp.Or(err, c.check(s.Flags))
	}
	return err
}

// distinct returns the first occurrence of each name.
func distinct(names []string) (all []string) {
	for _, name := range names {
		if !slices.Contains(all, name) {
			all = append(all, name)
		}
	}
	return all
}

// orAll returns the distinct names, or all if there are none.
func orAll(names, all []string) []string {
	if len(names) == 0 {
		return all
	}
	return distinct(names)
}

func (s Selection) includes(c Cell) bool {
	switch {
	case s.Quick && !c.quick():
		return false
	case len(s.Conditions) > 0:
		return true
	case c.Condition == stockVoter && len(s.Flags.ExcludingStock()) > 0:
		return false
	}
	return c.Members == 3 || c.condition().withFive
}

func (s Selection) validate() error {
	var errs []error
	check := func(flag string, names, valid []string) {
		for _, name := range names {
			if _, err := presets.Lookup(name); err != nil && !slices.Contains(valid, name) {
				errs = append(errs, fmt.Errorf("--%s=%s: %w", flag, name, err))
			}
		}
	}
	check("conditions", s.Conditions, Conditions())
	check("events", s.Events, Events())

	for _, n := range s.Members {
		if n != 3 && n != 5 {
			errs = append(errs, fmt.Errorf("invalid --members=%d: use 3, 5 or both", n))
		}
	}
	return errors.Join(errs...)
}
