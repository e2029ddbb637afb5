package jepsen

import (
	"errors"
	"math/bits"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/existing"
	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/integration/storm/presets"
)

// sparesMajority reports whether some majority keeps running throughout a fault, with all links among it intact.
func sparesMajority(k *faultKind, members int) bool {
	const length = time.Minute
	player := timeline.NewPlayer(timeline.Config{Timeline: k.Timeline(members), Members: members, Duration: length})

	// A victim counts as a cut of the link to itself.
	var cut []timeline.Link
	for now := player.Deadline(); now < length; now = player.Deadline() {
		for _, a := range player.Advance(now, 0) {
			cut = append(cut, a.Links...)
			for _, victim := range a.Members {
				cut = append(cut, timeline.Link{From: victim, To: victim})
			}
		}
	}

	for set := range uint(1) << members {
		isInside := func(l timeline.Link) bool { return set&(1<<l.From) != 0 && set&(1<<l.To) != 0 }
		if bits.OnesCount(set) > members/2 && !slices.ContainsFunc(cut, isInside) {
			return true
		}
	}
	return false
}

func TestAllNemesesIncludeAPauseThatStockEtcdTolerates(t *testing.T) {
	isShortPause := func(f Fault) bool { return f.Name() == "short-pause leader" && f.For < time.Second }
	firstRound := planned(t, 3, 1, Nemeses()...).Schedule[:len(Nemeses())]
	if !slices.ContainsFunc(firstRound, isShortPause) {
		t.Errorf("no pause is shorter than the default election timeout: %+v", firstRound)
	}
}

func TestNemesesSpareMajorityOfSharedCluster(t *testing.T) {
	scripts := map[timeline.Fault]existing.Scripts{timeline.Kill: {}, timeline.Pause: {}, timeline.Cut: {}}
	allowed := NemesesWith(&existing.Commands{Faults: scripts})
	if got, want := strings.Join(allowed, " "), "kill pause partition one-way bridge flap"; got != want {
		t.Errorf("an existing cluster allows %s, want %s", got, want)
	}

	for members := minMembers; members <= maxMembers; members++ {
		for _, shared := range []bool{true, false} {
			test := Test{Nemeses: allowed, Interval: time.Second, TimeLimit: 2 * time.Minute}
			test.Members = members
			test.Existing = &Existing{Shared: shared}
			if err := test.Plan(); err != nil {
				t.Fatal(err)
			}

			var harmful []string
			var healed time.Duration
			for _, f := range test.Schedule {
				if f.At < healed || !sparesMajority(f.kind(), members) {
					harmful = append(harmful, f.Name())
				}
				healed = f.At + f.For
			}
			if isSpared := len(harmful) == 0; isSpared != shared {
				t.Errorf("%d members, shared %t: the faults that hit a majority are %q", members, shared, harmful)
			}
		}
	}
}

func TestNemesisBeginsWithThePresetOfItsName(t *testing.T) {
	for _, k := range faultKinds {
		if k.Name == "" {
			t.Errorf("%s %s has no preset", k.nemesis, k.target)
		}
	}
	for _, name := range Nemeses() {
		// The preset slow-disk is milder, because scenario files depend on it.
		if got, want := kindsOf(name)[0].Name, presets.Named(name).Name; got != want && name != "slow-disk" {
			t.Errorf("the nemesis %s begins with %s, but elsewhere the name means %s", name, got, want)
		}
	}
}

func TestEveryPresetIsANemesisOrIsRefusedByName(t *testing.T) {
	for _, name := range presets.Names() {
		test := planned(t, 5, 1)
		test.Nemeses = []string{name}
		steps := presets.Named(name).Timeline(5)

		want := nemesis.CheckPlayable(steps)
		if len(steps) == 0 {
			want = errors.New("--nemesis=" + name)
		}
		if want != nil {
			wantError(t, test.Validate(), want.Error())
		} else if err := errors.Join(test.Plan(), test.Validate()); err != nil || len(test.Schedule) == 0 {
			t.Errorf("%s has the schedule %v and the error %v", name, test.Schedule, err)
		}
	}

	shared := planned(t, 3, 1)
	shared.Existing = &Existing{Shared: true, Faults: "file"}
	shared.Nemeses = []string{"kill-all"}
	wantError(t, shared.Validate(), "kill-all may cost the cluster its quorum")
}
