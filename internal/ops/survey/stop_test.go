package survey

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

// A disk is the state of a member's only volume.
type disk string

const (
	roomy    disk = "roomy"
	filled   disk = "filled"
	noInodes disk = "without inodes"
	// The member has failed to allocate a WAL segment on these two.
	overfilled disk = "overfilled"
	freed      disk = "freed"
)

func (d disk) space() *status.Space {
	free := uint64(gigabyte)
	if d == filled || d == overfilled {
		free = 0
	}

	s := &status.Space{DataFree: &free, WALFree: &free, WALSegmentFailed: d == overfilled || d == freed}
	if d == noInodes {
		s.DataFreeInodes = new(uint64(0))
	}
	return s
}

func withDisks(disks ...disk) func(int, *Answer) {
	return func(i int, a *Answer) { a.States[0].Space = disks[i-1].space() }
}

// allDisks yields every combination of disks for three voters, and for five with at most three kinds.
func allDisks() iter.Seq[[]disk] {
	kinds := []disk{roomy, filled, noInodes, overfilled, freed}
	return func(yield func([]disk) bool) {
		for _, a := range kinds {
			for _, b := range kinds {
				for _, c := range kinds {
					if !yield([]disk{a, b, c}) || !yield([]disk{a, b, b, c, c}) {
						return
					}
				}
			}
		}
	}
}

func assessDisks(disks []disk) *Assessment {
	s := scene{size: len(disks), edit: withDisks(disks...)}
	return s.assess()
}

func TestNoVoterThatIsAboutToExitCountsWithoutCaveat(t *testing.T) {
	for disks := range allDisks() {
		a := assessDisks(disks)
		for i, own := range disks {
			others := map[disk]int{}
			for _, d := range slices.Delete(slices.Clone(disks), i, i+1) {
				others[d]++
			}

			quorum := len(disks)/2 + 1
			isSafe := (own == roomy || own == freed) && others[roomy] >= quorum
			isNeeded := own == freed && others[roomy]+others[freed] >= quorum

			name := fmt.Sprint("m", i+1)
			err := a.CheckStop(name)
			if want := isSafe || isNeeded; (err == nil) != want {
				t.Errorf("%v: CheckStop(%s) = %v, want a yes: %t", disks, name, err, want)
			} else if caveats := a.StopCaveats(name); want && (len(caveats) == 0) != isSafe {
				t.Errorf("%v: the yes for %s has the caveats %q", disks, name, caveats)
			}
		}
	}
}

func TestAdviceOnDisksLeadsToHealthyCluster(t *testing.T) {
	for initial := range allDisks() {
		disks := slices.Clone(initial)

		// Each member needs at most space and a restart.
		for range 2 * len(disks) {
			a := assessDisks(disks)
			for _, p := range a.Problems {
				i := int(p.Member - idOf(1))
				if strings.Contains(p.Advice, "Grow the volume") {
					disks[i] = map[disk]disk{filled: roomy, noInodes: roomy, overfilled: freed}[disks[i]]
					break
				}
				if strings.Contains(p.Advice, "Restart the member") && a.CheckStop(a.Name(p.Member)) == nil {
					disks[i] = roomy
					break
				}
			}
		}

		if slices.ContainsFunc(disks, func(d disk) bool { return d != roomy }) {
			t.Errorf("%v: the advice ends with %v: %s", initial, disks, summarize(assessDisks(disks)))
		}
	}
}

func TestRefusalNamesVoterThatIsAboutToExit(t *testing.T) {
	for d, want := range map[disk]string{filled: "out of disk space", noInodes: "out of disk space", freed: "restart it first"} {
		err := assessDisks([]disk{roomy, roomy, d}).CheckStop("m1")
		if text := fmt.Sprint(err); !strings.Contains(text, "m3 does not count") || !strings.Contains(text, want) {
			t.Errorf("%s: CheckStop() = %v, want it to name m3, and to contain %q", d, err, want)
		}
	}
}

func TestLearnerMayStopBesideFullVoters(t *testing.T) {
	s := scene{size: 4, learners: []int{4}, edit: withDisks(filled, filled, freed, roomy)}
	a := s.assess()
	if err, caveats := a.CheckStop("m4"), a.StopCaveats("m4"); err != nil || len(caveats) > 0 {
		t.Errorf("CheckStop() = %v with the caveats %q, want a plain yes", err, caveats)
	}
}

func TestRestartThatInterruptsWritesIsAdvisedWithoutCheck(t *testing.T) {
	s := scene{learners: []int{3}, edit: withDisks(freed, roomy, roomy)}
	if p := s.assess().Problems[0]; !strings.Contains(p.Advice, "although writes fail") {
		t.Errorf("the advice for one of two voters is %q, want it to accept an outage", p.Advice)
	}
}

func TestStreakNeedsOneMajorityWithSpace(t *testing.T) {
	var streak Streak
	for n := range 4 * minStreakInspections {
		// Three of the other four have space at any time, but not the same three.
		disks := []disk{roomy, roomy, roomy, roomy, roomy}
		disks[3+n%2] = filled

		a := assessDisks(disks)
		a.evidence.Time = assessedAt.Add(time.Duration(n) * StreakLength)
		if complete, _ := streak.Add(a, "m1"); complete {
			t.Fatalf("the streak is complete after %d inspections", n+1)
		}
	}
}
