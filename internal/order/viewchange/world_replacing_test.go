package viewchange

import (
	"math/rand/v2"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// replacingWorld simulates a group whose members are replaced one at a time. Its initial members
// have IDs above 100, do not run the view protocol, and are not simulated as nodes.
type replacingWorld struct {
	*world
	live  int   // number of nodes that have started
	first []int // for each node, the index in configs of its first configuration
}

func newReplacingWorld(n int) *replacingWorld {
	w := &world{
		nodes:  make([]*node, n),
		rows:   make([]*wireRow, n*n),
		seen:   make([]string, n*n),
		frames: make([][]testFrame, n*n),
	}
	for i := range w.nodes {
		w.nodes[i] = &node{}
	}

	w.externalConfig = true
	w.configs = []Config{{Epoch: 1, Voters: []fabric.MemberID{101, 102, 103}}}
	return &replacingWorld{world: w, first: make([]int, n)}
}

// replace replaces the voter old with a new node, or occasionally with a previously removed one. It
// uses either one or two configuration changes.
func (w *replacingWorld) replace(r *rand.Rand, old fabric.MemberID) {
	c := w.configs[len(w.configs)-1]
	voters := slices.DeleteFunc(slices.Clone(c.Voters), func(id fabric.MemberID) bool { return id == old })
	epoch := c.Epoch + 1
	if r.IntN(2) == 0 {
		w.configs = grow(w.configs, Config{Epoch: epoch, Voters: slices.Clone(voters)})
		epoch++
	}

	back := fabric.MemberID(1 + r.IntN(w.live+4))
	isRunning := int(back) <= w.live && !w.gone.has(int(back)-1)
	if isRunning && back != old && !slices.Contains(voters, back) {
		w.configs = grow(w.configs, (&Config{Epoch: epoch, Voters: append(voters, back)}).sorted())
		return
	}

	w.live++
	voters = append(voters, fabric.MemberID(w.live))
	w.configs = grow(w.configs, (&Config{Epoch: epoch, Voters: voters}).sorted())

	n := w.nodes[w.live-1]
	n.applied = len(w.configs) - 1
	w.first[w.live-1] = n.applied

	disk, err := InitialState(Settings{Config: w.configs[n.applied]})
	if err != nil {
		panic(err)
	}
	n.disk = disk
	w.start(w.live - 1)
}

// suspectRandomly makes member i suspect the members that were removed and have stopped, and
// sometimes live members as well.
func (w *replacingWorld) suspectRandomly(r *rand.Rand, i int) {
	if r.IntN(2) == 0 {
		w.suspectGone(i)
		return
	}

	ids := slices.Clone(w.configs[0].Voters)
	for j := range w.live {
		if j != i && (w.gone.has(j) || r.IntN(3) == 0) {
			ids = append(ids, fabric.MemberID(j+1))
		}
	}
	w.nodes[i].core.SetSuspects(ids)
	w.drive(i)
}

// step performs a random action on one or two running nodes.
func (w *replacingWorld) step(r *rand.Rand, slow set) {
	i := r.IntN(w.live)
	j := r.IntN(w.live)
	if w.gone.has(i) || w.gone.has(j) {
		return
	}
	isSlow := slow.has(i) || slow.has(j)
	if isSlow && r.IntN(50) > 0 {
		return
	}

	switch x := r.IntN(100); {
	case x < 50:
		w.showRow(i, j)
	case x < 70:
		w.saved(i)
	case x < 78:
		w.apply(i)
	case x < 87:
		w.proposeIfWanted(i)
	case x < 90:
		w.send(i)
	case x < 94:
		w.arrive(i, j)
	case x < 95:
		w.suspectRandomly(r, i)
	case x < 97:
		w.pause(r, i)
	case x < 98:
		// After the restart, the member replays configurations from an older snapshot.
		if n := w.nodes[i]; w.budget.crashes > 0 && r.IntN(2) == 0 {
			n.applied = w.first[i] + r.IntN(n.applied-w.first[i]+1)
		}
		w.crash(i, r.IntN(2) == 0)
	case x < 99:
		if !w.configs[len(w.configs)-1].isVoter(fabric.MemberID(i + 1)) {
			w.gone |= 1 << i
		}
	default:
		w.learn(i, j)
	}
}

// run replaces voters until all nodes have started, with random actions in between.
func (w *replacingWorld) run(r *rand.Rand) {
	w.budget = budget{ballots: 1000, crashes: r.IntN(4), frames: 20}
	slow := set(0)
	if r.IntN(2) == 0 {
		slow = 1 << r.IntN(len(w.nodes))
	}

	for w.live < len(w.nodes) && w.err == nil {
		voters := w.configs[len(w.configs)-1].Voters
		old := voters[len(voters)-1] // Replace the initial members (IDs above 100) first.
		if old < 100 {
			old = voters[r.IntN(len(voters))]
		}
		w.replace(r, old)

		for range r.IntN(400) {
			w.step(r, slow)
			if w.err != nil {
				return
			}
		}
	}
}
