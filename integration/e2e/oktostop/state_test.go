//go:build long

package oktostop

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/netns"
)

// A condition says what is wrong with a member.
type condition string

const (
	healthy      condition = ""
	dead         condition = "dead"
	paused       condition = "paused"
	hungDisk     condition = "hung disk"
	slowDisk     condition = "slow disk"
	hungDatabase condition = "hung database"
	// A lagging member receives heartbeats, but its log ends before an entry that cannot reach it.
	lagging condition = "lagging"
	// A member in a crash loop works for a few seconds at a time.
	crashLoop condition = "crash loop"
)

var impairments = []condition{dead, paused, hungDisk, slowDisk, hungDatabase, lagging}

// A linkFault says what is wrong with the faulty links of a state.
type linkFault string

const (
	cut      linkFault = ""
	flapping linkFault = "flapping"
	lossy    linkFault = "lossy"
)

// A workload says what the clients do between the faults and the answer.
type workload string

const (
	noWrites     workload = "no writes"
	earlyWrites  workload = "writes only at first"
	steadyWrites workload = "steady writes"
)

var workloads = []workload{noWrites, earlyWrites, steadyWrites}

// firstLeader is the index of the member that leads when the faults begin.
const firstLeader = 0

type member struct {
	stock     bool
	condition condition
}

// A state describes a cluster with its faults, and the member that is to be stopped.
type state struct {
	voters    int
	members   []member // the voters, followed by at most one learner
	cuts      []netns.Link
	linkFault linkFault // of all cuts
	workload  workload
	target    int
	graceful  bool // whether the target gets SIGTERM instead of SIGKILL
}

func pick[T any](rng *rand.Rand, choices ...T) T {
	return choices[rng.IntN(len(choices))]
}

// draw returns the state that belongs to a seed.
func draw(seed uint64) state {
	rng := rand.New(rand.NewPCG(seed, 0))
	s := state{voters: pick(rng, 3, 5), workload: pick(rng, workloads...)}

	learners := pick(rng, 0, 0, 1)
	stockShare := pick(rng, 0, 0, 0.5, 0.5, 1)
	for range s.voters + learners {
		s.members = append(s.members, member{stock: rng.Float64() < stockShare})
	}

	// Most states are close to the number of faults that the cluster tolerates.
	faults := s.voters/2 + pick(rng, -1, 0, 0, 0, 0, 1, 1, 1)
	for range faults {
		if rng.IntN(5) < 3 {
			s.impairMember(rng)
		} else {
			s.cutLinks(rng)
		}
	}

	// SIGTERM would require a paused member to continue, and would not end a member whose disk hangs.
	s.target = rng.IntN(len(s.members))
	if s.members[s.target].condition == healthy {
		s.graceful = pick(rng, false, true)
	}

	s.makeUnsteady(rng)
	return s
}

// makeUnsteady replaces some of the permanent faults with ones that a single look can miss.
func (s *state) makeUnsteady(rng *rand.Rand) {
	for i, m := range s.members {
		if m.condition == dead || m.condition == paused {
			s.members[i].condition = pick(rng, m.condition, m.condition, crashLoop)
		}
	}

	// Only etcd-dv measures loss.
	switch {
	case len(s.cuts) == 0:
	case slices.ContainsFunc(s.members, func(m member) bool { return m.stock }):
		s.linkFault = pick(rng, cut, cut, flapping)
	default:
		s.linkFault = pick(rng, cut, flapping, lossy)
	}
}

func (s state) hasRecurringFaults() bool {
	crashes := slices.ContainsFunc(s.members, func(m member) bool { return m.condition == crashLoop })
	return crashes || s.linkFault == flapping
}

func (s *state) impairMember(rng *rand.Rand) {
	impairment := pick(rng, impairments...)
	for _, i := range rng.Perm(len(s.members)) {
		laggingLeader := impairment == lagging && i == firstLeader
		if s.members[i].condition == healthy && !laggingLeader {
			s.members[i].condition = impairment
			return
		}
	}
}

// cutLinks cuts the links between one member and some of its peers, in one direction or in both.
func (s *state) cutLinks(rng *rand.Rand) {
	order := rng.Perm(len(s.members))
	count := pick(rng, 1, 1, s.voters/2, len(order)-1)
	one := order[:1]
	peers := order[1 : 1+count]

	both := netns.Between(one, peers)
	for _, link := range pick(rng, both, both, netns.OneWay(one, peers), netns.OneWay(peers, one)) {
		if !s.isCut(link.From, link.To) {
			s.cuts = append(s.cuts, link)
		}
	}
}

func (s state) isCut(from, to int) bool {
	return slices.Contains(s.cuts, netns.Link{From: from, To: to})
}

// name returns the name that package cluster gives to member i.
func name(i int) string {
	return fmt.Sprintf("m%d", i+1)
}

// traits returns the words that describe member i.
func (s state) traits(i int) []string {
	traits := []string{"etcd-dv"}
	if s.members[i].stock {
		traits = []string{"stock"}
	}
	if i >= s.voters {
		traits = append(traits, "learner")
	}
	if c := s.members[i].condition; c != healthy {
		traits = append(traits, string(c))
	}
	return traits
}

func (s state) String() string {
	var parts []string
	for i := range s.members {
		parts = append(parts, fmt.Sprintf("%s (%s)", name(i), strings.Join(s.traits(i), ", ")))
	}

	fault := cmp.Or(s.linkFault, "cut")
	for _, link := range s.cuts {
		if !s.isCut(link.To, link.From) {
			parts = append(parts, fmt.Sprintf("%s %s->%s", fault, name(link.From), name(link.To)))
		} else if link.From < link.To {
			parts = append(parts, fmt.Sprintf("%s %s<->%s", fault, name(link.From), name(link.To)))
		}
	}

	verb := "kill"
	if s.graceful {
		verb = "terminate"
	}
	return fmt.Sprintf("%s; %s; %s %s", strings.Join(parts, ", "), s.workload, verb, name(s.target))
}

func TestDefaultStatesIncludeEveryKind(t *testing.T) {
	const least = 5

	isStock := func(m member) bool { return m.stock }
	isDV := func(m member) bool { return !m.stock }
	kinds := map[string]func(state) bool{
		"three voters":        func(s state) bool { return s.voters == 3 },
		"five voters":         func(s state) bool { return s.voters == 5 },
		"a learner":           func(s state) bool { return len(s.members) > s.voters },
		"a learner as target": func(s state) bool { return s.target >= s.voters },
		"a leader as target":  func(s state) bool { return s.target == firstLeader },
		"an impaired target":  func(s state) bool { return s.members[s.target].condition != healthy },
		"only etcd-dv":        func(s state) bool { return !slices.ContainsFunc(s.members, isStock) },
		"only stock etcd":     func(s state) bool { return !slices.ContainsFunc(s.members, isDV) },
		"mixed members": func(s state) bool {
			return slices.ContainsFunc(s.members, isStock) && slices.ContainsFunc(s.members, isDV)
		},
		"a cut link": func(s state) bool {
			return slices.ContainsFunc(s.cuts, func(l netns.Link) bool { return s.isCut(l.To, l.From) })
		},
		"a one-way link": func(s state) bool {
			return slices.ContainsFunc(s.cuts, func(l netns.Link) bool { return !s.isCut(l.To, l.From) })
		},
		"a flapping link":     func(s state) bool { return s.linkFault == flapping },
		"a lossy link":        func(s state) bool { return s.linkFault == lossy },
		"a healthy majority":  state.restIsHealthy,
		"no healthy majority": func(s state) bool { return !s.restIsHealthy() },
	}
	for _, w := range workloads {
		kinds[string(w)] = func(s state) bool { return s.workload == w }
	}
	for _, c := range append([]condition{crashLoop}, impairments...) {
		kinds[string(c)] = func(s state) bool {
			return slices.ContainsFunc(s.members, func(m member) bool { return m.condition == c })
		}
	}

	for kind, matches := range kinds {
		count := 0
		for i := range uint64(defaultStates) {
			if matches(draw(defaultSeed + i)) {
				count++
			}
		}

		t.Logf("%s: %d states", kind, count)
		if count < least {
			t.Errorf("%d states are of the kind %q, want at least %d", count, kind, least)
		}
	}
}
