//go:build long

package groupsim

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
)

// maxSearchSeeds bounds the search for one planted bug.
const maxSearchSeeds = 300

// detectedPrefix precedes the seed in the output of a test binary whose core has a planted bug.
const detectedPrefix = "the bug was detected with the seed "

var edited = flag.Bool("edited", false, "the test binary was built with the edits of the selected bug")

func TestCheckersCatchPlantedBugs(t *testing.T) {
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			t.Parallel()
			if *edited {
				fmt.Println(detectedPrefix, bug.search(t))
				return
			}

			search := bug.search
			if bug.edits != nil {
				search = bug.searchInEditedBuild
			}
			cfg := bug.cfg
			cfg.Seed = search(t)
			cfg.bug = 0
			if r := Run(cfg); r.Failure != nil {
				t.Errorf("the seed also fails without the bug: %v", r)
			}
		})
	}
}

// search returns a seed with which the bug's checker fails. It tries several, because another checker
// may notice the bug first.
func (bug plantedBug) search(t *testing.T) uint64 {
	cfg := bug.cfg
	others := map[string]int{}
	for range maxSearchSeeds {
		r := Run(cfg)
		cfg.Seed++
		if r.Failure == nil {
			continue
		}
		if r.Failure.Check == bug.check {
			t.Log(r)
			return r.Seed
		}
		others[r.Failure.Check]++
	}

	t.Fatalf("the check %q passed in %d seeds; other failures: %v", bug.check, maxSearchSeeds, others)
	return 0
}

// searchInEditedBuild runs search in a test binary whose core has the bug.
func (bug plantedBug) searchInEditedBuild(t *testing.T) (seed uint64) {
	out := plant.GoTest(t, bug.edits, "-tags=e2e,long", "-timeout=0", "-run=^"+t.Name()+"$", "-edited")

	_, rest, _ := strings.Cut(out, detectedPrefix)
	if _, err := fmt.Sscan(rest, &seed); err != nil {
		t.Fatalf("the planted bug was not detected:\n%s", out)
	}
	t.Log(detectedPrefix, seed)
	return seed
}
