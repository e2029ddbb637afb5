package jepsen

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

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

func (f *Fault) fits(t *Test) bool {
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

func (d *deck) deal(rng *rand.Rand) (card string) {
	if len(d.left) == 0 {
		d.left = slices.Clone(d.all)
		rng.Shuffle(len(d.left), func(i, j int) { d.left[i], d.left[j] = d.left[j], d.left[i] })
	}
	card, d.left = d.left[0], d.left[1:]
	return card
}

// Plan makes the schedule of a valid test: one fault at a time, every nemesis once before any comes again, and so with the targets
// of each. It fails if a nemesis does not get its turn.
func (t *Test) Plan() error {
	t.Schedule = nil
	if len(t.Nemeses) == 0 {
		return nil
	}
	nemeses, targets := deck{all: slices.Sorted(slices.Values(t.Nemeses))}, map[string]*deck{}
	for _, name := range t.Nemeses {
		targets[name] = new(deck)
	}
	for _, k := range faultKinds {
		if d := targets[k.nemesis]; d != nil && t.Members >= k.members {
			d.all = append(d.all, k.target)
		}
	}
	rng := rand.New(rand.NewPCG(t.Seed, 1<<63))
	// Each fault has two intervals to itself, and begins after a part of the first.
	for at := time.Duration(0); at+2*t.Interval <= t.TimeLimit; at += 2 * t.Interval {
		f := Fault{Nemesis: nemeses.deal(rng), For: t.Interval/2 + time.Duration(rng.Int64N(int64(t.Interval))), Followers: rng.Perm(t.Members - 1)}
		f.Target, f.At, f.For = targets[f.Nemesis].deal(rng), at+t.Interval/2, f.For.Round(time.Millisecond)
		t.Schedule = append(t.Schedule, f)
	}
	if n := len(t.Nemeses); len(t.Schedule) < n {
		return fmt.Errorf("--time-limit=%v is too short for %s: each fault takes twice --nemesis-interval=%v: use --time-limit=%v or more, or a shorter interval",
			t.TimeLimit.Seconds(), strings.Join(t.Nemeses, ", "), t.Interval.Seconds(), (2 * time.Duration(n) * t.Interval).Seconds())
	}
	return nil
}
