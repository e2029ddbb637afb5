package election

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// TestTranscripts plays the elections in testdata with real raft nodes and arbiters, and checks the
// invariants E2 to E4 on the way. Begin with crashed_leader.txt. The commands are:
//
//	start voters=N           Start N members with the default Config, and elect n1.
//	run for=D                Let the time D pass.
//	status                   Show the state of each member's raft, and count the campaigns.
//	propose id=N             Propose an entry.
//	crash id=N               Stop a member. Its peers see its connections close.
//	crash-silently id=N      Stop a member, but leave its connections open.
//	crash-nominees count=N   Make the next N nominees crash when they have sent their vote requests.
//	drop from=N to=M         Lose all further raft messages in one direction.
//	report-down id=N peer=M  Tell the arbiter of N that M has exited.
//	force-campaign id=N      Make raft campaign without a pre-vote and without a nomination.
//	refuse-campaign id=N     Make raft ignore its arbiter's order to campaign.
//	forget-position id=N     Make an arbiter forget where raft's log ends.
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
			datadriven.RunTest(t, path, tr.execute)
		})
	}
}

// A transcript applies the commands of one file to a world.
type transcript struct {
	w *world
}

// execute runs one command and returns its output.
func (tr *transcript) execute(t *testing.T, d *datadriven.TestData) string {
	if tr.w == nil && d.Cmd != "start" {
		d.Fatalf(t, "the first command must be start")
	}
	for _, arg := range d.CmdArgs {
		if len(arg.Vals) == 0 {
			d.Fatalf(t, "the argument %q has no value", arg.Key)
		}
	}

	var output string
	switch d.Cmd {
	case "start":
		var count int
		d.ScanArgs(t, "voters", &count)
		tr.start(count)
		output = tr.status()
	case "status":
		output = tr.status() + fmt.Sprintf("campaigns: %d\n", len(tr.w.campaigns))
	default:
		tr.act(t, d)
		output = tr.w.log.take()
	}

	if err := tr.w.err(); err != nil {
		d.Fatalf(t, "%v", err)
	}
	return output
}

// start creates a world in which member 1 leads. The transcript's clock begins after that.
func (tr *transcript) start(count int) {
	w := newWorld(setup{seed: 1, voters: count, mode: On, preVote: true, checkQuorum: true, fixedDelay: ms})
	w.at(ms, func() {
		must(w.node(1).rn.Campaign())
		w.pump(w.node(1))
	})
	w.run(2*warmUp, nil)

	w.counting = true
	w.log = &eventLog{start: w.now}
	tr.w = w
}

// act runs a command that changes the world.
func (tr *transcript) act(t *testing.T, d *datadriven.TestData) {
	w := tr.w
	member := func(key string) *node {
		var id uint64
		d.ScanArgs(t, key, &id)
		n := w.node(id)
		if n == nil {
			d.Fatalf(t, "there is no member %d", id)
		}
		if key == "id" && !n.up {
			d.Fatalf(t, "member %d has crashed, and cannot act", id)
		}
		return n
	}

	switch d.Cmd {
	case "run":
		var arg string
		d.ScanArgs(t, "for", &arg)
		length, err := time.ParseDuration(arg)
		if err != nil || length <= 0 {
			d.Fatalf(t, "%q is not a positive duration", arg)
		}
		w.run(w.now+length, nil)
	case "propose":
		n := member("id")
		must(n.rn.Propose([]byte("x")))
		w.pump(n)
	case "crash":
		w.crash(member("id"), false)
	case "crash-silently":
		w.crash(member("id"), true)
	case "crash-nominees":
		var count int
		d.ScanArgs(t, "count", &count)
		w.plan = slices.Repeat([]crash{{at: atAllVotes}}, count)
	case "drop":
		w.cut[link{from: member("from").id, to: member("to").id}] = true
	case "report-down":
		n := member("id")
		n.arb.Down(w.clock(n), fabric.MemberID(member("peer").id))
		w.act(n)
	case "force-campaign":
		n := member("id")
		must(n.rn.Step(msg(raftpb.MsgTimeoutNow, n.id, n.id, n.rn.BasicStatus().GetTerm())))
		w.pump(n)
	case "refuse-campaign":
		member("id").refuses = true
	case "forget-position":
		n := member("id")
		n.arb.raft.position = position{}
		n.arb.Advance(w.clock(n))
		w.act(n)
	default:
		d.Fatalf(t, "unknown command %q", d.Cmd)
	}
}

// status describes the raft of each member.
func (tr *transcript) status() string {
	var log eventLog
	for _, n := range tr.w.nodes {
		if !n.up {
			log.add(0, n, "down")
			continue
		}

		s := n.rn.BasicStatus()
		role := strings.ToLower(strings.TrimPrefix(s.RaftState.String(), "State"))
		text := fmt.Sprintf("%s in term %d, last index %d, committed %d",
			role, s.GetTerm(), n.last().index, s.GetCommit())
		log.add(0, n, text)
	}

	var b strings.Builder
	for _, line := range log.lines {
		fmt.Fprintln(&b, line)
	}
	return b.String()
}

// An eventLog describes what the members of a world do. A nil eventLog records nothing.
type eventLog struct {
	start time.Duration // the time that is shown as 0ms
	lines []logLine
}

// A logLine is something that one or more members did in the same millisecond.
type logLine struct {
	at      time.Duration
	members []string
	text    string
}

func (l logLine) String() string {
	return strings.Join(l.members, " ") + ": " + l.text
}

// add records an action of n. It shares a line with other members if that keeps n's actions in order.
func (l *eventLog) add(now time.Duration, n *node, text string) {
	if l == nil {
		return
	}
	at := (now - l.start).Truncate(ms)
	name := fmt.Sprintf("n%d", n.id)

	for i, line := range slices.Backward(l.lines) {
		if line.at != at || slices.Contains(line.members, name) {
			break
		}
		if line.text == text {
			l.lines[i].members = append(line.members, name)
			slices.Sort(l.lines[i].members)
			return
		}
	}
	l.lines = append(l.lines, logLine{at: at, members: []string{name}, text: text})
}

// take returns and forgets the recorded lines.
func (l *eventLog) take() string {
	var lines []string
	for _, line := range l.lines {
		lines = append(lines, fmt.Sprintf("%4dms  %v\n", line.at.Milliseconds(), line))
	}
	l.lines = nil

	// A request to all peers is shown once.
	return strings.Join(slices.Compact(lines), "")
}

// sent records a message of n's raft if it belongs to a campaign.
func (l *eventLog) sent(now time.Duration, n *node, m *raftpb.Message) {
	if l == nil {
		return
	}
	answer := "grants"
	if m.GetReject() {
		answer = "refuses"
	}

	switch m.GetType() {
	case raftpb.MsgPreVote:
		l.add(now, n, fmt.Sprintf("raft asks for pre-votes for term %d", m.GetTerm()))
	case raftpb.MsgVote:
		l.add(now, n, fmt.Sprintf("raft asks for votes for term %d", m.GetTerm()))
	case raftpb.MsgPreVoteResp:
		l.add(now, n, fmt.Sprintf("raft %s n%d its pre-vote", answer, m.GetTo()))
	case raftpb.MsgVoteResp:
		l.add(now, n, fmt.Sprintf("raft %s n%d its vote", answer, m.GetTo()))
	}
}

// output records the output of n's arbiter.
func (l *eventLog) output(now time.Duration, n *node, out *Output) {
	if l == nil {
		return
	}

	for _, e := range out.Events {
		// A campaign shows as raft's messages.
		if e.Kind != EventCampaign {
			l.add(now, n, describeEvent(e))
		}
	}
	if m := out.Inject; m != nil {
		text := fmt.Sprintf("hands raft %v (n%d to n%d, term %d)", m.GetType(), m.GetFrom(), m.GetTo(), m.GetTerm())
		l.add(now, n, text)
	}
}

func describeEvent(e Event) string {
	switch e.Kind {
	case EventSuspected:
		return fmt.Sprintf("suspects n%d (%s)", e.Member, e.Reason)
	case EventStarted:
		return fmt.Sprintf("fences n%d and starts an election", e.Member)
	case EventEndorsed:
		return fmt.Sprintf("endorses n%d (term %d, attempt %d)", e.Member, e.Term, e.Attempt)
	case EventNominated:
		return "is endorsed by a majority"
	case EventFailed:
		return fmt.Sprintf("gives up on n%d (%s)", e.Member, e.Reason)
	case EventElected:
		return fmt.Sprintf("knows that n%d leads term %d", e.Member, e.Term)
	case EventHeldBack:
		return fmt.Sprintf("holds back the campaign of n%d (%s)", e.Member, e.Reason)
	case EventDiscarded:
		return fmt.Sprintf("discards the campaign of n%d", e.Member)
	case EventRefused:
		return fmt.Sprintf("drops a response of n%d with term %d", e.Member, e.Term)
	case EventCharged:
		return fmt.Sprintf("charges n%d, which must wait %v", e.Member, e.Took)
	case EventAbstained:
		return fmt.Sprintf("abstains (%s)", e.Reason)
	}
	return fmt.Sprintf("%+v", e)
}
