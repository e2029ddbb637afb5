package jepsen

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// longIntervals is the number of intervals by which a long fault outlasts an ordinary one.
const longIntervals = 3

// A Fault is one thing that the nemesis does, and undoes.
type Fault struct {
	Nemesis string `json:"nemesis"`
	Target  string `json:"target"`
	// At is when it begins, unless the cluster has not recovered from the one before. For is how long it lasts.
	At  time.Duration `json:"at"`
	For time.Duration `json:"for"`
	// Followers is the order in which they are struck, by their places among the followers of that moment.
	Followers []int `json:"followers"`
}

// Name is its nemesis and its target.
func (f *Fault) Name() string { return f.Nemesis + " " + f.Target }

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
	for i, k := range faultKinds {
		if k.nemesis == f.Nemesis && k.target == f.Target {
			return &faultKinds[i]
		}
	}
	return nil
}

// Nemeses are the names of all.
func Nemeses() (names []string) {
	for _, k := range faultKinds {
		names = append(names, k.nemesis)
	}
	return slices.Compact(names)
}

// deck deals each card once, and is then shuffled again.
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

// kinds returns the faults that the test's nemeses can make in a cluster of its size.
func (t *Test) kinds() []faultKind {
	return slices.DeleteFunc(slices.Clone(faultKinds), func(k faultKind) bool {
		return !slices.Contains(t.Nemeses, k.nemesis) || k.traits&needsFive != 0 && t.Members < 5
	})
}

// has reports whether any fault that the test can make has the trait.
func (t *Test) has(trait traits) bool {
	return slices.ContainsFunc(t.kinds(), func(k faultKind) bool { return k.traits&trait != 0 })
}

// intervals returns the number of intervals that the schedule reserves for a fault and the rest after it.
func (k *faultKind) intervals() int {
	if k.traits&longLasting != 0 {
		return 2 + longIntervals
	}
	return 2
}

// IntervalsPerRound returns the number of intervals within which each of the nemeses gets a turn, whatever the seed.
func IntervalsPerRound(nemeses []string) (intervals int) {
	for _, name := range nemeses {
		longest := 0
		for _, k := range faultKinds {
			if k.nemesis == name {
				longest = max(longest, k.intervals())
			}
		}
		intervals += longest
	}
	return intervals
}

// Plan makes the schedule of a valid test: one fault at a time, every nemesis once before any comes again, and so with the targets
// of each. It fails if a nemesis might not get its turn.
func (t *Test) Plan() error {
	t.Schedule = nil
	if len(t.Nemeses) == 0 {
		return nil
	}
	if round := time.Duration(IntervalsPerRound(t.Nemeses)) * t.Interval; t.TimeLimit < round {
		return fmt.Errorf("--time-limit=%v is too short for %s with --nemesis-interval=%v: use --time-limit=%v or more, or a shorter interval",
			t.TimeLimit.Seconds(), strings.Join(t.Nemeses, ", "), t.Interval.Seconds(), round.Seconds())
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
	// Each fault has some intervals to itself, and begins after a part of the first.
	for at := time.Duration(0); ; {
		f := Fault{Nemesis: nemeses.deal(rng), At: at + t.Interval/2, For: time.Duration(rng.Int64N(int64(t.Interval))), Followers: rng.Perm(t.Members - 1)}
		f.Target = targets[f.Nemesis].deal(rng)
		reserved := time.Duration(f.kind().intervals()) * t.Interval
		if at += reserved; at > t.TimeLimit {
			return nil
		}
		f.For = (f.For + reserved - 3*t.Interval/2).Round(time.Millisecond)
		t.Schedule = append(t.Schedule, f)
	}
}
