package jepsen

import (
	"math/bits"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/nemesis"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/integration/rig/site"
)

// sparesMajority reports whether some majority keeps running throughout a fault, with all links among it intact.
func sparesMajority(f nemesis.Fault, members int) bool {
	scene := new(nemesis.Scene)
	for i := range members {
		scene.Hosts = append(scene.Hosts, nemesis.Host{Host: &site.Host{Index: i}})
	}

	// A victim counts as a cut of the link to itself.
	var cut []netns.Link
	for _, victim := range f.Victims(scene) {
		cut = append(cut, netns.Link{From: victim.Index, To: victim.Index})
	}
	if f.Steps != nil {
		remaining := 2 * members // of a sequence that may be endless
		for step := range f.Steps(scene) {
			cut = append(cut, step.Cut...)
			remaining--
			if remaining == 0 {
				break
			}
		}
	}

	for set := range uint(1) << members {
		isInside := func(l netns.Link) bool { return set&(1<<l.From) != 0 && set&(1<<l.To) != 0 }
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
	var allowed []string
	for _, name := range Nemeses() {
		if commandOf(name) != "" {
			allowed = append(allowed, name)
		}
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
				if f.At < healed || !sparesMajority(f.kind().Fault, members) {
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
