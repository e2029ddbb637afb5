package viewchange

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/raftdv/dv/fabric"
)

// TestTranscripts plays the view changes in testdata with real Cores, and checks the invariants on the
// way. Begin with crash_and_cut.txt. Nothing travels between members unless a command says so:
//
//	start members=N        Start the members A, B and so on, and let them install view 1.
//	send A                 A sends a frame to all members.
//	arrive A to=(B,C)      The next frame of A arrives at B and C.
//	forward A to=B         A passes on a frame that B lacks.
//	row A to=(B,C)         A completes its disk writes, and its newest row arrives at B and C.
//	row A to=B writes=N    The same, but at most N writes complete.
//	view A to=B            A sends its view to B.
//	exchange A B           A and B exchange their own frames, rows and views until nothing changes.
//	suspect A B whom=C     A and B suspect exactly C, or nobody if whom is omitted.
//	propose A              A starts a ballot if it wants the view to change.
//	ballot A without=C     A starts a ballot regardless of suspicions. It may omit without.
//	restart A              A loses its unsaved state and the traffic in flight, and starts again.
//	settle                 All faults end, and the members propose in turn until the view is stable.
//	status                 Show each member's view.
//
// After an intended change, run the test with -rewrite, and check the comments against the new output.
func TestTranscripts(t *testing.T) {
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no transcripts (error: %v)", err)
	}

	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			var tr transcript
			datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
				output := tr.execute(t, d)
				if tr.w.err != nil {
					d.Fatalf(t, "%v", tr.w.err)
				}
				return output
			})
		})
	}
}

// transcriptBugs lists mistakes that must violate an invariant in the schedule of a transcript.
var transcriptBugs = []struct {
	name  string
	file  string
	want  error
	plant func(*world, *node)
}{
	{
		name:  "admits frames of a member that an earlier ballot excluded",
		file:  "competing_ballots.txt",
		want:  errO1,
		plant: func(_ *world, n *node) { n.core.everExcluded = n.core.excluded },
	},
	{
		name: "delivers frames that were admitted only for a cut",
		file: "competing_ballots.txt",
		want: errO1,
		plant: func(_ *world, n *node) {
			for i := range n.core.streams {
				s := &n.core.streams[i]
				n.core.marks.Raise(i, s.lastTimestamp)
			}
			n.core.raiseBarrier()
		},
	},
	{
		name:  "delivers frames beyond the cut",
		file:  "competing_ballots.txt",
		want:  errO1,
		plant: func(w *world, _ *node) { w.deliversBeyondCut = true },
	},
	{
		name: "counts acknowledgements of wedged members toward a majority",
		file: "competing_ballots.txt",
		want: errO4,
		plant: func(_ *world, n *node) {
			for _, p := range n.core.peers {
				if p.row != nil {
					r := *p.row
					r.flags &^= flagWedged
					p.row = &r
				}
			}
		},
	},
	{
		name: "publishes a vote before it is saved",
		file: "proposer_fails.txt",
		want: errV1,
		plant: func(_ *world, n *node) {
			n.core.savedVotes = n.core.votes

			// None of B's writes completes before its restart ends its membership.
			if n.core.rank == memberB {
				n.pending = nil
			}
		},
	},
}

func TestTranscriptSchedulesDetectPlantedBugs(t *testing.T) {
	for _, bug := range transcriptBugs {
		t.Run(bug.name, func(t *testing.T) {
			w := replay(t, bug.file, bug.plant)
			if !errors.Is(w.err, bug.want) {
				t.Errorf("got %v, want %v", w.err, bug.want)
			}
		})
	}
}

// replay runs a transcript up to the command settle, without comparing the output, and returns its world.
// plant may be nil.
func replay(t *testing.T, file string, plant func(*world, *node)) *world {
	var tr transcript
	done := false
	datadriven.RunTest(t, filepath.Join("testdata", file), func(t *testing.T, d *datadriven.TestData) string {
		done = done || d.Cmd == "settle"
		if !done {
			tr.execute(t, d)
			tr.w.tamper = plant
		}
		return d.Expected
	})
	return tr.w
}

// A transcript applies the commands of one file to a world.
type transcript struct {
	w *world
}

// commandKeys lists the arguments of each command that have a value.
var commandKeys = map[string][]string{
	"start":   {"members"},
	"arrive":  {"to"},
	"forward": {"to"},
	"row":     {"to", "writes"},
	"view":    {"to"},
	"suspect": {"whom"},
	"ballot":  {"without"},
}

// checkCommand rejects a mistyped command, which could otherwise pass without any effect.
func (tr *transcript) checkCommand(t *testing.T, d *datadriven.TestData) {
	if tr.w == nil && d.Cmd != "start" {
		d.Fatalf(t, "the first command must be start")
	}

	keys := commandKeys[d.Cmd]
	for _, arg := range d.CmdArgs {
		if len(arg.Vals) > 0 && !slices.Contains(keys, arg.Key) {
			d.Fatalf(t, "the command %q has no argument %q", d.Cmd, arg.Key)
		}
	}
	if slices.Contains(keys, "to") && len(tr.members(t, d, "to")) == 0 {
		d.Fatalf(t, "the command %q names no receiver", d.Cmd)
	}
}

// subjects returns the indexes of the members that carry out a command.
func (tr *transcript) subjects(t *testing.T, d *datadriven.TestData) []int {
	subjects := tr.members(t, d, "")
	if len(subjects) == 0 {
		d.Fatalf(t, "the command %q names no member", d.Cmd)
	}
	return subjects
}

// execute runs one command and returns its output.
func (tr *transcript) execute(t *testing.T, d *datadriven.TestData) string {
	tr.checkCommand(t, d)

	switch d.Cmd {
	case "start":
		var count int
		d.ScanArgs(t, "members", &count)
		tr.w = settledWorld(t, count)
		tr.w.log = &eventLog{shown: map[fabric.MemberID]shownVotes{}}
		return tr.status()
	case "status":
		return tr.status()
	case "settle":
		tr.w.settle()
		tr.w.log.take()
		return tr.status()
	case "exchange":
		tr.w.connect(tr.subjects(t, d)...)
	default:
		for _, i := range tr.subjects(t, d) {
			tr.act(t, d, i)
		}
	}
	return tr.w.log.take()
}

// act runs a command at member i.
func (tr *transcript) act(t *testing.T, d *datadriven.TestData, i int) {
	w := tr.w
	try := func(possible bool, otherwise string) {
		if !possible {
			w.log.add(w.nodes[i], "%s", otherwise)
		}
	}
	transmit := func(what string, action func(from, to int) bool) {
		for _, to := range tr.members(t, d, "to") {
			try(action(i, to), fmt.Sprintf("has no new %s for %c", what, 'A'+to))
		}
	}

	switch d.Cmd {
	case "send":
		try(w.send(i), "cannot send")
	case "arrive":
		transmit("frame", w.arrive)
	case "forward":
		transmit("frame", w.forward)
	case "view":
		transmit("view", w.learn)
	case "row":
		writes := math.MaxInt
		if d.HasArg("writes") {
			d.ScanArgs(t, "writes", &writes)
		}
		for writes > 0 && w.saved(i) {
			writes--
		}
		transmit("row", w.showRow)
	case "suspect":
		var ids []fabric.MemberID
		for _, j := range tr.members(t, d, "whom") {
			ids = append(ids, fabric.MemberID(j+1))
		}
		w.suspect(i, ids...)
	case "propose":
		try(w.proposeIfWanted(i), "wants no change")
	case "ballot":
		var excluded set
		for _, j := range tr.members(t, d, "without") {
			excluded |= 1 << j
		}
		try(w.propose(i, excluded), "cannot start a ballot")
	case "restart":
		try(w.crash(i, true), "cannot restart")
	default:
		d.Fatalf(t, "unknown command %q", d.Cmd)
	}
}

// members returns the indexes of the members in the argument key. The empty key selects the arguments
// that have no value.
func (tr *transcript) members(t *testing.T, d *datadriven.TestData, key string) []int {
	var names []string
	for _, arg := range d.CmdArgs {
		switch {
		case arg.Key == key:
			names = append(names, arg.Vals...)
		case key == "" && len(arg.Vals) == 0:
			names = append(names, arg.Key)
		}
	}

	var indexes []int
	for _, name := range names {
		i := slices.IndexFunc(tr.w.nodes, func(n *node) bool { return letter(n.core.self.Member) == name })
		if i < 0 {
			d.Fatalf(t, "there is no member %q", name)
		}
		indexes = append(indexes, i)
	}
	return indexes
}

// status describes each member's view.
func (tr *transcript) status() string {
	for _, n := range tr.w.nodes {
		v, member := n.core.View()
		switch {
		case !member:
			tr.w.log.add(n, "outside %s", describeView(v))
		case n.core.wedged:
			tr.w.log.add(n, "wedged in %s", describeView(v))
		default:
			tr.w.log.add(n, "in %s", describeView(v))
		}
	}
	return tr.w.log.take()
}

// An eventLog describes what the members of a world do. A nil eventLog records nothing.
type eventLog struct {
	text  strings.Builder
	shown map[fabric.MemberID]shownVotes
}

// shownVotes is the part of a member's view change that the log has described already.
type shownVotes struct {
	promised ballot
	accepted ballot
	cut      []uint64
}

func (l *eventLog) add(n *node, format string, args ...any) {
	if l != nil {
		fmt.Fprintf(&l.text, "%s: %s\n", letter(n.core.self.Member), fmt.Sprintf(format, args...))
	}
}

// take returns and forgets the recorded lines.
func (l *eventLog) take() string {
	defer l.text.Reset()
	return l.text.String()
}

// taken records that n has sent or admitted a frame.
func (l *eventLog) taken(n *node, f testFrame) {
	switch {
	case l == nil:
	case f.from == n.core.self:
		l.add(n, "sends %s", frameName(f))
	default:
		l.add(n, "admits %s", frameName(f))
	}
}

func (l *eventLog) delivered(n *node, f testFrame) {
	if l != nil {
		l.add(n, "delivers %s", frameName(f))
	}
}

func (l *eventLog) installed(n *node, in Installed) {
	switch {
	case l == nil:
	case in.Stayed:
		l.add(n, "installs %s", describeView(in.View))
	case in.Member:
		l.add(n, "joins %s", describeView(in.View))
	default:
		l.add(n, "learns that it is outside %s", describeView(in.View))
	}
}

// votes records the steps of a view change that n has taken since the last call.
func (l *eventLog) votes(n *node) {
	if l == nil {
		return
	}
	c := n.core
	was := l.shown[c.self.Member]
	l.shown[c.self.Member] = shownVotes{promised: c.votes.promised, accepted: c.votes.accepted, cut: c.cut}
	if c.votes.promised == (ballot{}) {
		return
	}

	name := fmt.Sprintf("ballot %d%s", c.votes.promised.round, letter(c.votes.promised.owner))
	if c.votes.promised != was.promised {
		if c.leading {
			l.add(n, "starts %s, which excludes %s", name, describeExcluded(c))
		} else {
			l.add(n, "promises %s", name)
		}
	}

	accepts := c.votes.value != nil && c.votes.accepted != was.accepted
	hasNewCut := c.cut != nil && !slices.Equal(c.cut, was.cut)
	switch {
	case accepts && c.leading:
		l.add(n, "proposes %s with the cut %s", describeView(c.votes.value), describeCut(c.view, c.votes.value.Cuts))
	case accepts:
		l.add(n, "accepts %s in %s", describeView(c.votes.value), name)
	case hasNewCut && c.leading:
		l.add(n, "announces the cut %s", describeCut(c.view, c.cut))
	}
}

// letter returns the name of a member, which is A for member 1.
func letter(id fabric.MemberID) string { return string(rune('A' + id - 1)) }

// frameName returns a name such as c2 for the second frame that C has sent in a view.
func frameName(f testFrame) string {
	return fmt.Sprintf("%s%d", strings.ToLower(letter(f.from.Member)), f.seq)
}

// describeView lists the members of v. A prime marks an instance that joined after view 1.
func describeView(v *View) string {
	var names []string
	for rank, m := range v.Members {
		name := letter(m.Member)
		if v.Since[rank] > 1 {
			name += "'"
		}
		names = append(names, name)
	}
	return fmt.Sprintf("view %d {%s}", v.Number, strings.Join(names, " "))
}

// describeCut lists how many frames of each member belong to the view that is ending.
func describeCut(ending *View, cut []uint64) string {
	var counts []string
	for rank, m := range ending.Members {
		counts = append(counts, fmt.Sprintf("%s=%d", letter(m.Member), cut[rank]))
	}
	return strings.Join(counts, " ")
}

func describeExcluded(c *Core) string {
	var names []string
	for i, id := range c.view.Config.ids() {
		if c.excluded.has(i) {
			names = append(names, letter(id))
		}
	}
	if len(names) == 0 {
		return "nobody"
	}
	return strings.Join(names, " and ")
}
