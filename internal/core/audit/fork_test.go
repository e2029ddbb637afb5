package audit

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
)

// logOf returns entries of one term with the given data, beginning at the index first.
func logOf(term, first uint64, data ...string) (entries []*raftpb.Entry) {
	for i, d := range data {
		entries = append(entries, &raftpb.Entry{Term: &term, Index: new(first + uint64(i)), Data: []byte(d)})
	}
	return entries
}

// store makes the member store entries that their term's leader has sent.
func (n *node) store(leader fabric.MemberID, entries []*raftpb.Entry) {
	for _, e := range entries {
		n.in.Entries = append(n.in.Entries, Entry{Entry: e, Sender: leader, FromAuthor: leader != 0})
	}
}

// replicate makes all members store entries of an honest member that leads. The leader signs them if signs
// is true.
func (w *world) replicate(leader fabric.MemberID, entries []*raftpb.Entry, signs bool) {
	for _, n := range w.nodes {
		n.in.Facts = append(n.in.Facts, Fact{Kind: Leads, Member: leader, Term: entries[0].GetTerm()})
		n.store(leader, entries)
	}
	if !signs {
		return
	}

	n := w.nodes[leader-1]
	for _, e := range entries {
		n.in.Facts = append(n.in.Facts, Fact{Kind: Log, Member: leader, Term: e.GetTerm(), Number: e.GetIndex(), Data: e.Data})
	}
}

// coverage returns what the member does not audit of a peer.
func (n *node) coverage(peer fabric.MemberID) Coverage {
	if i := slices.IndexFunc(n.out.Coverage, func(c Coverage) bool { return c.Member == peer }); i >= 0 {
		return n.out.Coverage[i]
	}
	return Coverage{}
}

func TestLogsAreReportedOnlyIfRaftGuaranteesThatTheyAreEqual(t *testing.T) {
	bootstrap := func(data string) []*raftpb.Entry {
		entries := logOf(1, 1, data)
		entries[0].Type = raftpb.EntryConfChange.Enum()
		return entries
	}

	for name, c := range map[string]struct {
		logs    [2][]*raftpb.Entry
		commits [2]uint64
		fork    bool
	}{
		"equal":      {logs: [2][]*raftpb.Entry{logOf(2, 1, "a", "b"), logOf(2, 1, "a", "b")}},
		"one behind": {logs: [2][]*raftpb.Entry{logOf(2, 1, "a", "b"), logOf(2, 1, "a")}},
		"one begins later": {
			logs: [2][]*raftpb.Entry{logOf(2, 1, "a", "b", "c"), logOf(2, 3, "c", "d")},
		},
		"other data in one term": {
			logs: [2][]*raftpb.Entry{logOf(2, 1, "a", "b", "c"), logOf(2, 1, "a", "x")},
			fork: true,
		},
		"other data where one begins later": {
			logs: [2][]*raftpb.Entry{logOf(2, 1, "a", "b", "c"), logOf(2, 3, "x", "d")},
			fork: true,
		},
		"other terms that one has committed": {
			logs:    [2][]*raftpb.Entry{logOf(2, 1, "a"), logOf(3, 1, "x")},
			commits: [2]uint64{0, 1},
		},
		"other terms that both have committed": {
			logs:    [2][]*raftpb.Entry{logOf(2, 1, "a"), logOf(3, 1, "x")},
			commits: [2]uint64{1, 1},
			fork:    true,
		},
		"other data before an uncommitted tail": {
			logs:    [2][]*raftpb.Entry{logOf(2, 1, "a", "b"), slices.Concat(logOf(2, 1, "x"), logOf(3, 2, "c"))},
			commits: [2]uint64{1, 1},
			fork:    true,
		},
		"a tail that was replaced": {
			logs:    [2][]*raftpb.Entry{slices.Concat(logOf(2, 1, "a", "b"), logOf(3, 1, "x")), logOf(3, 1, "x", "y")},
			commits: [2]uint64{1, 2},
		},
		"each member's own first configuration": {
			logs:    [2][]*raftpb.Entry{append(bootstrap("a"), logOf(2, 2, "b")...), append(bootstrap("x"), logOf(2, 2, "b")...)},
			commits: [2]uint64{2, 2},
		},
	} {
		w := newWorld(2)
		for i, n := range w.nodes {
			n.store(0, c.logs[i])
			n.commit = c.commits[i]
		}
		w.advance(time.Second)

		want := 0
		if c.fork {
			want = len(w.nodes)
		}
		if len(w.findings) != want || w.count(Fork) != want {
			t.Errorf("%s: findings = %v, want %d forks", name, w.findings, want)
		}
	}
}

// The leader of these entries sends no audit message at all.
func TestForkListsLeaderAndBothReportersAndAccusesNobody(t *testing.T) {
	w := newWorld(2)
	w.nodes[0].store(w.byzantineID(), logOf(2, 1, "a"))
	w.nodes[1].store(w.byzantineID(), logOf(2, 1, "x"))
	w.advance(time.Second)

	if w.count(Fork) != 2 {
		t.Fatalf("findings = %v, want a fork from each member", w.findings)
	}
	for _, f := range w.findings {
		if f.Member != 0 || !slices.Equal(f.Involved, []fabric.MemberID{1, 2, 3}) {
			t.Errorf("finding = %+v, want no accused member and all three involved", f)
		}
	}
}

func TestForkIsNoticedAfterPartitionAndRestart(t *testing.T) {
	const length = 3 * maxRange
	logs := [2][]*raftpb.Entry{logOf(2, 1, make([]string, length)...), logOf(2, 1, make([]string, length)...)}
	logs[1][length-1].Data = []byte("x")

	w := newWorld(2)
	cut := true
	w.lost = func(_, _ fabric.MemberID) bool { return cut }
	for i, n := range w.nodes {
		n.store(0, logs[i])
	}
	w.advance(time.Minute)
	if !w.nodes[0].coverage(2).Behind {
		t.Errorf("coverage = %v, want the peer listed as behind", w.nodes[0].out.Coverage)
	}

	cut = false
	for i := range w.nodes {
		w.start(i)
		w.nodes[i].store(0, logs[i])
	}
	w.advance(time.Second)
	if w.count(Fork) != 2 || w.nodes[0].coverage(2).Behind {
		t.Errorf("findings = %v and coverage = %v, want two forks and no peer behind", w.findings, w.nodes[0].out.Coverage)
	}
}

func TestSnapshotEndsComparisonOfEntriesThatItReplaces(t *testing.T) {
	w := newWorld(2)
	w.lost = func(_, _ fabric.MemberID) bool { return true }
	w.nodes[0].store(0, logOf(2, 1, "stale"))
	w.nodes[1].store(0, logOf(3, 1, "a", "b"))
	w.advance(time.Second)

	w.lost = func(_, _ fabric.MemberID) bool { return false }
	w.nodes[0].in.LogReplaced = true
	w.nodes[0].commit = 2
	w.nodes[1].commit = 2
	w.advance(time.Second)
	if len(w.findings) > 0 {
		t.Errorf("findings = %v, want none", w.findings)
	}
}

func TestEntriesThatLeaveWindowUncomparedAreCounted(t *testing.T) {
	w := newWorld(2)
	w.nodes[0].store(0, logOf(2, 1, make([]string, MaxWindow+7)...))
	w.advance(SignInterval)

	if n := w.nodes[0]; n.coverage(2).Skipped != 7 || len(n.log.entries) != MaxWindow {
		t.Errorf("coverage = %v with %d entries kept, want 7 skipped and %d kept", n.out.Coverage, len(n.log.entries), MaxWindow)
	}
}

// forkUnderLoad makes two members store entries at the given rate per second, the second member with the given
// lag. They differ in one entry, which comes after forkAt.
func forkUnderLoad(rate int, lag, forkAt time.Duration) *world {
	const length = 3 * time.Second
	perStep := rate / int(time.Second/SignInterval)
	batchAt := func(at time.Duration) []*raftpb.Entry {
		first := 1 + int(at/SignInterval)*perStep
		return logOf(2, uint64(first), make([]string, perStep)...)
	}

	w := newWorld(2)
	for at := time.Duration(0); at < length; at += SignInterval {
		w.nodes[0].store(0, batchAt(at))
		if at >= lag {
			entries := batchAt(at - lag)
			if at-lag == forkAt {
				entries[0].Data = []byte("forked")
			}
			w.nodes[1].store(0, entries)
		}
		w.advance(SignInterval)
	}
	return w
}

// The highest rate is that of etcd's own benchmarks on large machines.
func TestForkIsFoundAtHighWriteRates(t *testing.T) {
	for _, rate := range []int{1000, 15_000, 50_000} {
		for _, lag := range []time.Duration{0, 2 * SignInterval} {
			for _, forkAt := range []time.Duration{0, SignInterval, time.Second} {
				w := forkUnderLoad(rate, lag, forkAt)
				skipped := w.nodes[0].coverage(2).Skipped + w.nodes[1].coverage(1).Skipped
				if w.count(Fork) != 2 || skipped > 0 {
					t.Errorf("%d entries/s, lag %v, fork at %v: %d entries were skipped, and the findings are %v; want a fork at each member",
						rate, lag, forkAt, skipped, w.findings)
				}
			}
		}
	}
}

func TestPeerThatLagsBeyondWindowIsReportedAsUncompared(t *testing.T) {
	w := forkUnderLoad(MaxWindow, 3*time.Second/2, time.Second)
	if skipped := w.nodes[0].coverage(2).Skipped; w.count(Fork) > 0 || skipped == 0 {
		t.Errorf("%d entries were skipped, and the findings are %v; want skipped entries and no fork", skipped, w.findings)
	}
}

func TestFirstConfigurationIsNotCountedAsUncompared(t *testing.T) {
	w := newWorld(2)
	for _, e := range logOf(1, 1, "a", "b", "c") {
		e.Type = raftpb.EntryConfChange.Enum()
		w.nodes[0].store(0, []*raftpb.Entry{e})
		w.advance(SignInterval)
	}

	if skipped := w.nodes[0].coverage(2).Skipped; skipped != 0 {
		t.Errorf("%d entries count as skipped", skipped)
	}
}

func TestLeaderWithMuchToHashHasLongerToSign(t *testing.T) {
	w := newWorld(2)
	w.advance(time.Second)
	w.replicate(1, logOf(2, 1, strings.Repeat("a", 5*slowHashRate)), false)

	w.advance(2 * signingTimeout)
	if len(w.findings) > 0 {
		t.Errorf("findings = %v, want none while the leader may be hashing", w.findings)
	}

	w.advance((fetchPatience - 2) * signingTimeout)
	if w.count(Missing) != 1 {
		t.Errorf("findings = %v, want one suspicion in the end", w.findings)
	}
}

func TestUnsignedEntriesOutliveTheirTerm(t *testing.T) {
	for _, signs := range []bool{true, false} {
		w := newWorld(3)
		w.advance(time.Second)
		w.replicate(1, logOf(2, 1, "a"), signs)
		w.advance(SignInterval)
		w.replicate(2, logOf(3, 2, "b"), true)
		w.advance(SignInterval)
		w.replicate(1, logOf(4, 3, "c"), true)
		w.advance(2 * signingTimeout)

		if suspected := w.count(Missing) == 2; suspected == signs {
			t.Errorf("the leader signs = %v: findings = %v", signs, w.findings)
		}
	}
}

// Every crash of a leader leaves entries unsigned, so they are on record but cause no suspicion.
func TestUnsignedEntriesOutliveTheirProcessUntilItConfirmsThem(t *testing.T) {
	for _, afterRestart := range []string{"a", "x"} {
		w := newWorld(2)
		w.advance(time.Second)
		follower := w.nodes[1]
		follower.in.Facts = []Fact{{Kind: Leads, Member: 1, Term: 2}}
		follower.store(1, logOf(2, 1, "a"))
		w.advance(SignInterval)

		w.start(0)
		w.advance(5 * signingTimeout)
		if follower.coverage(1).Unsigned != 1 || len(w.findings) > 0 {
			t.Fatalf("coverage = %v and findings = %v, want one unsigned entry and no finding", follower.out.Coverage, w.findings)
		}

		w.nodes[0].store(0, logOf(2, 1, afterRestart))
		w.advance(time.Second)
		mentioned := slices.ContainsFunc(w.findings, func(f Finding) bool { return strings.Contains(f.Text, "without signing") })
		confirmed := follower.coverage(1).Unsigned == 0
		if confirmed != (afterRestart == "a") || mentioned == confirmed {
			t.Errorf("the member has %q after its restart: coverage = %v, findings = %v",
				afterRestart, follower.out.Coverage, w.findings)
		}
	}
}

// A later leader can pass on a forged entry of an earlier term.
func TestEntryThatAnotherLeaderPassedOnIsNotHeldAgainstItsAuthor(t *testing.T) {
	w := newWorld(3)
	w.advance(time.Second)
	w.replicate(1, logOf(2, 1, "a"), true)

	victim := w.nodes[2]
	victim.in.Entries = []Entry{{Entry: logOf(2, 1, "x")[0], Sender: w.byzantineID()}}
	w.advance(2 * signingTimeout)

	for _, f := range w.findings {
		if f.Verdict != Fork || !slices.Contains(f.Involved, w.byzantineID()) {
			t.Errorf("finding = %+v, want a fork that involves the sender", f)
		}
	}
	if len(w.findings) == 0 {
		t.Error("the fork was not noticed")
	}
}

func TestThrottleReportsEachFindingOnceAMinuteAndIsBounded(t *testing.T) {
	var throttle Throttle
	f := &Finding{Member: 1, Verdict: Impostor}
	if !throttle.Allow(0, f) || throttle.Allow(repeatInterval-1, f) || !throttle.Allow(repeatInterval, f) {
		t.Error("want a finding allowed at first and after a minute, but not in between")
	}

	for id := range fabric.MemberID(10 * maxRecent) {
		throttle.Allow(repeatInterval, &Finding{Member: id, Verdict: Impostor})
	}
	if len(throttle.recent) > maxRecent || !throttle.Allow(repeatInterval, &Finding{Verdict: Fork}) {
		t.Errorf("%d findings are kept, want at most %d and other verdicts still allowed", len(throttle.recent), maxRecent)
	}
}

func TestPeerThatClaimsToLackAllEntriesIsListed(t *testing.T) {
	w := newWorld(1)
	w.byzantineReachable = true
	w.nodes[0].store(0, logOf(2, 1, "a"))
	w.advance(SignInterval)

	w.inject(0, Message{LogAnswer: &LogAnswer{First: 1 << 60}})
	w.advance(2 * answerTimeout)
	if !w.nodes[0].coverage(w.byzantineID()).Behind {
		t.Errorf("coverage = %v, want the peer listed", w.nodes[0].out.Coverage)
	}
}

func TestComparisonRestsOnlyWhileNothingIsAmiss(t *testing.T) {
	const exchange = 3 * SignInterval
	newLeader := func(w *world) { w.nodes[0].in.Facts = []Fact{{Kind: Leads, Member: 2, Term: 3}} }
	restart := func(w *world) { w.start(2) }
	suspicion := func(w *world) { w.nodes[0].in.Packets = []Packet{{Peer: 3, Body: []byte{partKey}}} }

	for name, tc := range map[string]struct {
		strict bool
		lags   bool
		event  func(*world)
		rests  bool
	}{
		"equal logs":     {rests: true},
		"strict mode":    {strict: true},
		"a lagging peer": {lags: true},
		"a new leader":   {event: newLeader},
		"a restart":      {event: restart},
		"a suspicion":    {event: suspicion},
	} {
		w := newWorld(3)
		first := w.nodes[0]
		second := w.nodes[1]
		first.cfg.Strict = tc.strict
		first.store(0, logOf(2, 1, "a"))
		second.store(0, logOf(2, 1, "a"))
		if tc.lags {
			first.store(0, logOf(2, 2, "b"))
		}
		w.advance(exchange)

		first.store(0, logOf(2, 2, "b"))
		second.store(0, logOf(2, 2, "x"))
		if tc.event != nil {
			tc.event(w)
		}
		w.advance(compareInterval + exchange)
		if rests := w.count(Fork) == 0; rests != tc.rests {
			t.Errorf("%s: the comparison rests: %v, want %v", name, rests, tc.rests)
		}

		w.advance(restInterval - compareInterval)
		if w.count(Fork) != 2 {
			t.Errorf("%s: findings = %v, want a fork from both members", name, w.findings)
		}
	}
}
