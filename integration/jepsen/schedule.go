package jepsen

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/site"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

// longIntervals is the extra duration of a long-lasting fault, in multiples of Test.Interval.
const longIntervals = 3

// briefDuration is half of etcd's default election timeout. Only etcd-dv replaces a leader that pauses for so
// short a time, and the successor inherits the leases.
const briefDuration = 500 * time.Millisecond

// A Fault is an entry of a schedule. The nemesis injects the fault and later heals it.
type Fault struct {
	Nemesis string `json:"nemesis"`
	Target  string `json:"target"`
	// At is the earliest start of the fault, which also waits until the cluster has recovered from
	// the previous fault. For is its duration.
	At  time.Duration `json:"at"`
	For time.Duration `json:"for"`
	// Followers is the order in which the fault targets the followers. Its elements are indexes
	// into the followers at the time of the fault.
	Followers []int `json:"followers"`
}

// Name returns the nemesis and the target, such as "kill leader".
func (f *Fault) Name() string { return strings.TrimSpace(f.Nemesis + " " + f.Target) }

// order returns all hosts in the order in which the fault targets them: the leader's host first, and
// then the hosts of the followers.
func (f *Fault) order(leaderHost int) []int {
	hosts := len(f.Followers) + 1
	order := []int{leaderHost}
	for _, place := range f.Followers {
		order = append(order, (leaderHost+1+place)%hosts)
	}
	return order
}

func (f *Fault) validFor(t *Test) bool {
	places := slices.Sorted(slices.Values(f.Followers))
	for i, place := range places {
		if place != i {
			return false
		}
	}
	return len(places) == t.Members-1 && slices.Contains(t.Nemeses, f.Nemesis) && f.kind() != nil
}

func (f *Fault) kind() *faultKind {
	for _, k := range kindsOf(f.Nemesis) {
		if k.target == f.Target {
			return &k
		}
	}
	return nil
}

// Nemeses returns the names of all fault categories, which Jepsen calls nemeses.
func Nemeses() (names []string) {
	for _, k := range faultKinds {
		names = append(names, k.nemesis)
	}
	return slices.Compact(names)
}

// A deck returns its elements in random order, and reshuffles them after all have been dealt.
type deck struct{ all, left []string }

func (d *deck) shuffle(rng *rand.Rand) {
	d.left = slices.Clone(d.all)
	rng.Shuffle(len(d.left), func(i, j int) { d.left[i], d.left[j] = d.left[j], d.left[i] })
}

func (d *deck) deal(rng *rand.Rand) (card string) {
	if len(d.left) == 0 {
		d.shuffle(rng)
	}
	card, d.left = d.left[0], d.left[1:]
	return card
}

// kinds returns the faults that the test's nemeses can inject into a cluster of the test's size.
// In a cluster that may have other users, they spare a majority.
func (t *Test) kinds() []faultKind {
	isShared := t.Existing != nil && t.Existing.Shared
	var all []faultKind
	for _, name := range t.Nemeses {
		all = append(all, kindsOf(name)...)
	}
	return slices.DeleteFunc(all, func(k faultKind) bool {
		return max(t.Members, minMembers) < k.Members || (isShared && k.traits&hitsMajority != 0)
	})
}

// validateNemesis returns an error unless the test can inject a fault of the nemesis.
func (t *Test) validateNemesis(name string) error {
	k := kindsOf(name)[0]
	switch {
	case name == "clock":
		return errors.New("--nemesis=clock is not supported, because members on one machine share a clock: " +
			"use raftdv-lab sim for clocks that drift and jump")
	case presets.Named(name).Name == "" || k.Name == presets.None:
		return fmt.Errorf("--nemesis=%s is unknown: use all or none alone, any of %s, or another of the presets %s",
			name, strings.Join(Nemeses(), ", "), strings.Join(presets.Names(), ", "))
	case t.Members < minMembers || slices.ContainsFunc(t.kinds(), func(k faultKind) bool { return k.nemesis == name }):
		return nemesis.CheckPlayable(k.Timeline(t.Members))
	case t.Members < k.Members:
		return fmt.Errorf("--nemesis=%s needs %d or more members", name, k.Members)
	}
	return fmt.Errorf("--nemesis=%s may cost the cluster its quorum: omit --shared, or use --scenario", name)
}

// has reports whether any fault that the test can inject has the given trait.
func (t *Test) has(trait traits) bool {
	return slices.ContainsFunc(t.kinds(), func(k faultKind) bool { return k.traits&trait != 0 })
}

// steps returns all steps that the test can play.
func (t *Test) steps() (all timeline.Timeline) {
	if t.Scenario != nil {
		return t.Scenario.Timeline
	}
	if t.Pair != nil {
		return slices.Concat(t.Pair.Steps(t.Members))
	}
	for _, k := range t.kinds() {
		all = append(all, k.Timeline(t.Members)...)
	}
	return all
}

// needs returns the equipment for the test's faults and links.
func (t *Test) needs() site.Equipment {
	needs := nemesis.Needs(t.steps())
	if s := t.Scenario; s != nil && (s.RTT > 0 || s.Loss > 0 || len(s.Distances) > 0) {
		needs |= site.EmulatedLinks
	}
	return needs
}

// intervals returns the time that the schedule reserves for a fault and the pause after it, in
// multiples of Test.Interval.
func (k *faultKind) intervals() int {
	if k.traits&longLasting != 0 {
		return 2 + longIntervals
	}
	return 2
}

// IntervalsPerRound returns the time that suffices to run each of the given nemeses once with any
// seed, in multiples of Test.Interval.
func IntervalsPerRound(nemeses []string) (intervals int) {
	for _, name := range nemeses {
		longest := 0
		for _, k := range kindsOf(name) {
			longest = max(longest, k.intervals())
		}
		intervals += longest
	}
	return intervals
}

// Plan computes the Schedule of a valid test. Faults never overlap. Every nemesis runs once before
// any nemesis is repeated, and the same holds for the targets of each nemesis. Plan returns an
// error if the time limit is too short for every nemesis to run.
func (t *Test) Plan() error {
	t.Schedule = nil
	if len(t.Nemeses) == 0 {
		return nil
	}
	if round := time.Duration(IntervalsPerRound(t.Nemeses)) * t.Interval; t.TimeLimit < round {
		return fmt.Errorf(
			"--time-limit=%v is too short for %s with --nemesis-interval=%v: use --time-limit=%v or more, or a shorter interval",
			t.TimeLimit.Seconds(),
			strings.Join(t.Nemeses, ", "),
			t.Interval.Seconds(),
			round.Seconds(),
		)
	}
	rng := rand.New(rand.NewPCG(t.Seed, 1<<63))
	nemeses, targets := deck{all: slices.Sorted(slices.Values(t.Nemeses))}, map[string]*deck{}
	for _, name := range t.Nemeses {
		targets[name] = new(deck)
	}
	for _, k := range t.kinds() {
		if k.traits&runsFirst == 0 {
			targets[k.nemesis].all = append(targets[k.nemesis].all, k.target)
			continue
		}
		targets[k.nemesis].left = []string{k.target}
		nemeses.shuffle(rng)
		i := slices.Index(nemeses.left, k.nemesis)
		nemeses.left[0], nemeses.left[i] = nemeses.left[i], nemeses.left[0]
	}
	// Each fault has a slot of several intervals, and starts half an interval into its slot.
	for at := time.Duration(0); ; {
		f := Fault{
			Nemesis:   nemeses.deal(rng),
			At:        at + t.Interval/2,
			For:       time.Duration(rng.Int64N(int64(t.Interval))),
			Followers: rng.Perm(t.Members - 1),
		}
		f.Target = targets[f.Nemesis].deal(rng)
		reserved := time.Duration(f.kind().intervals()) * t.Interval
		if at += reserved; at > t.TimeLimit {
			return nil
		}
		f.For = (f.For + reserved - 3*t.Interval/2).Round(time.Millisecond)
		if f.kind().traits&brief != 0 {
			f.For = min(f.For, briefDuration)
		}
		t.Schedule = append(t.Schedule, f)
	}
}
