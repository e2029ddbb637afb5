package engine

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/network/reach"
)

// Acks that repeat the previous index must be batched into few rows, but must still
// arrive.
func TestRepeatedAcksAreCoalesced(t *testing.T) {
	a, b := newTestEngine(t, 1, nil, 2), newTestEngine(t, 2, nil, 1)
	got, last := 0, uint64(0)
	published := func() (versions int) {
		rows, _ := a.published()
		for i := range rows {
			msgs, err := b.Row(b.now(), &rows[i], udp, nil)
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range msgs {
				got, last = got+1, m.GetIndex()
			}
		}
		return len(rows)
	}
	accept := func(index uint64) {
		t.Helper()
		if f := a.send(message(raftpb.MsgAppResp, 1, 2, index)); f == nil || f.By != ByRow {
			t.Fatalf("the ack of index %d was sent as %+v, want ByRow", index, f)
		}
	}
	a.pass(time.Second)
	published()
	accept(10)
	if n := published(); n != 1 || got != 1 || last != 10 {
		t.Errorf("one ack caused %d rows and %d messages with last index %d, want 1, 1 and 10", n, got, last)
	}
	accept(10) // After a pause, no other row is likely to follow.
	if n := published(); n != 1 || got != 2 {
		t.Errorf("the repeated ack of a lone write caused %d rows at once, want 1", n)
	}
	got = 1
	versions := 0
	for range 100 { // The loop lasts four times wire.RepeatDelay.
		accept(10)
		a.pass(wire.RepeatDelay / 25)
		versions += published()
	}
	if a.pass(wire.RepeatDelay); versions+published() > 5 {
		t.Errorf("100 repeated acks caused at least %d rows, want at most 5 in total", versions)
	}
	if got < 2 {
		t.Error("no repeated ack was delivered")
	}
	accept(10)
	accept(11) // The row that carries this ack makes the delayed repeat of ack 10 unnecessary.
	if n := published(); n != 1 || last != 11 {
		t.Errorf("published %d rows with last index %d, want 1 and 11", n, last)
	}
	if a.pass(2 * wire.RepeatDelay); published() != 0 {
		t.Error("a delayed row was published although the peer already has a newer one")
	}

	accept(12)
	accept(13)
	published()
	if accept(13); published() != 0 {
		t.Error("the repeated ack of frequent writes was published at once")
	}
}

// A broadcast of this member's row must go to all reachable peers that support elections. After a
// route change it must also use the stream port, until the peer's row arrives over the new route.
func TestStateBroadcastAlsoUsesTCPAfterRouteChange(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2, 3)
	e.pass(2 * reach.RouteProbation)
	prompts := func() map[int][]fabric.MemberID {
		e.outbox.broadcast = true
		_, to := e.published()
		return to
	}
	is := func(what string, got map[int][]fabric.MemberID, byUDP, byStream []fabric.MemberID) {
		t.Helper()
		if !slices.Equal(got[udp], byUDP) || !slices.Equal(got[stream], byStream) || len(got[relay]) > 0 {
			t.Errorf("%s: wrong row destinations by port: %v", what, got)
		}
	}
	both, second := []fabric.MemberID{2, 3}, []fabric.MemberID{2}
	is("steady state", prompts(), both, nil)
	e.Link(e.now(), 2, udp, false)
	is("udp link to member 2 is down", prompts(), []fabric.MemberID{3}, second)
	e.Link(e.now(), 2, udp, true)
	is("after the route to member 2 has changed", prompts(), both, second)
	answer := func(port int) {
		if _, err := e.Row(e.now(), &fabric.Row{Owner: 2, Incarnation: 1, Version: 1}, port, nil); err != nil {
			t.Fatal(err)
		}
	}
	answer(stream)
	is("member 2 has responded only over the stream", prompts(), both, second)
	answer(udp)
	is("member 2 has responded over the new route", prompts(), both, nil)
	e.Handshake(e.now(), 2, 1, Features{Rows: true})
	is("member 2 does not support elections", prompts(), []fabric.MemberID{3}, nil)
	e.Pause(3, true)
	is("member 3 is paused", prompts(), nil, nil)
}

// Rows that probe for the end of a partition must use only the port that would become the
// route. Otherwise a working stream would repeatedly make a blocked udp link appear recovered.
func TestOnlyPreferredDirectPortIsProbedDuringPartition(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	p := e.peers.get(2)
	p.reach.SetConnectivity(e.at, false, true)
	e.Advance(e.now())
	e.pass(2 * reach.RouteProbation)
	if r, _ := e.Router().Status(2); !r.NeedsRelay {
		t.Fatal("Status.NeedsRelay = false, want true")
	}
	e.outbox.broadcast = true
	if _, to := e.published(); len(to[udp]) == 0 || len(to[stream]) > 0 {
		t.Errorf("row destinations by port = %v, want udp and not stream", to)
	}
	e.Link(e.now(), 2, relay, true)
	if _, to := e.published(); len(to[udp]) == 0 || len(to[relay]) == 0 || len(to[stream]) > 0 {
		t.Errorf("row destinations by port = %v, want udp and relay but not stream", to)
	}
}

// The row with the newest ack may be lost when its port fails. The ack must then be resent
// once, as a message over the new route.
func TestLastAckIsResentOnceAfterRouteChange(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2, 3)
	e.send(message(raftpb.MsgAppResp, 1, 2, 10))
	e.published()
	e.Link(e.now(), 3, udp, false)
	if more := e.resent(); len(more) > 0 {
		t.Errorf("resent %+v after the route to another peer changed", more)
	}
	e.Link(e.now(), 2, udp, false)
	frames := e.resent()
	if len(frames) != 1 {
		t.Fatalf("resent %d frames, want 1: %+v", len(frames), frames)
	}
	if got := frames[0].By; got != stream {
		t.Errorf("the resent frame has By = %d, want the stream (%d)", got, stream)
	}
	if got := frames[0].M.GetType(); got != raftpb.MsgAppResp {
		t.Errorf("resent a %v, want a MsgAppResp", got)
	}
	if got := frames[0].M.GetIndex(); got != 10 {
		t.Errorf("the resent ack has the index %d, want 10", got)
	}
	e.Link(e.now(), 2, udp, true)
	if more := e.resent(); len(more) > 0 {
		t.Errorf("the ack was resent a second time: %+v", more)
	}
}

// A peer with an overdue ack must also get this member's row over the stream port. That
// must stop when the route changes, even if the new port does not report outstanding acks.
func TestStateIsAlsoSentOverTCPWhileAckIsOverdue(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	e.pass(2 * reach.RouteProbation)
	byStream := func(s reach.Activity) bool {
		e.outbox.broadcast = true
		e.Observe(e.now(), []reach.Activity{s})
		_, to := e.published()
		return len(to[stream]) > 0
	}
	owes := reach.Activity{Peer: 2, Route: udp, UnackedSince: e.at - reach.AckOverdueAfter - ms}
	if byStream(reach.Activity{Peer: 2, Route: udp, UnackedSince: e.at - reach.AckOverdueAfter}) {
		t.Error("the member's row was sent over TCP before the ack was overdue")
	}
	if !byStream(owes) {
		t.Error("the member's row was not sent over TCP although the ack is overdue")
	}
	if byStream(reach.Activity{Peer: 2, Route: udp}) {
		t.Error("the member's row is still sent over TCP after the ack has arrived")
	}
	byStream(owes)
	e.Link(e.now(), 2, udp, false)
	e.Link(e.now(), 2, stream, false)
	e.Link(e.now(), 2, relay, true)
	if byStream(owes) {
		t.Error("an overdue ack on udp still counts after the route has changed")
	}
}

// A member that needs a snapshot waits for the notice, however busy the cluster is.
func TestNoticeOfDamageGetsRoomInTheRow(t *testing.T) {
	var voters []fabric.MemberID
	for id := range fabric.MemberID(13) {
		voters = append(voters, id+1)
	}
	e := newFullEngine(t, 1, voters)
	e.cfg.DataCheck = true
	e.DataCheck.configured(&election.Members{Voters: voters})

	question := wire.EarlyCommitSection{ClientWaiting: true, ReadSeq: 1}
	for _, id := range voters[1:] {
		sections := question.AppendSection(wire.NewRowWriter(id).AppendSection(nil))
		if _, err := e.Row(e.now(), &fabric.Row{Owner: id, Incarnation: 1, Version: 2, Sections: sections}, udp, nil); err != nil {
			t.Fatal(err)
		}
	}

	// All members have the same damage.
	damaged := datacheck.Local{Damaged: []datacheck.Record{{Main: 7, Want: 1, Found: 2}}}
	for round := range uint64(3) {
		e.at += maxDigestInterval
		e.DataCheck.Update(e.now(), damaged)
		for _, id := range voters[1:] {
			row := fabric.Row{Owner: id, Incarnation: 1, Version: 3 + round, Sections: e.DataCheck.checker.Section()}
			if err := e.DataCheck.checker.Row(&row); err != nil {
				t.Fatal(err)
			}
		}
	}
	if !e.DataCheck.checker.HasNotices() {
		t.Fatal("test is ineffective: there is no notice")
	}

	has := func(version uint64) bool {
		_, ok := fabric.FindSection(e.appendSections(e.rows.next().Sections, version), sectionid.DataCheck)
		return ok
	}
	if has(2) {
		t.Fatal("test is ineffective: the row has room anyway")
	}
	if !has(3) {
		t.Error("no row holds the notice")
	}
}

// When a large cluster starts, the answers to all startup queries do not fit into one row. Ports
// refuse a row that is too long, so the answers must take turns.
func TestRowFitsWhileAllPeersQuery(t *testing.T) {
	for size := 3; size <= election.MaxMembers; size++ {
		for _, reading := range []bool{false, true} {
			t.Run(fmt.Sprintf("members=%d,reading=%v", size, reading), func(t *testing.T) {
				testRowFitsWhileAllPeersQuery(t, size, reading)
			})
		}
	}
}

func testRowFitsWhileAllPeersQuery(t *testing.T, size int, reading bool) {
	var voters []fabric.MemberID
	for i := range size {
		voters = append(voters, fabric.MemberID(i+1))
	}
	e := newFullEngine(t, 1, voters)
	e.Health.monitor = health.New(health.Config{Self: 1}, e.at)
	e.Health.Update(e.now(), &health.Local{})

	unanswered := slices.Clone(voters[1:])
	for _, id := range unanswered {
		e.receiveRollbackRow(id, 1, wire.RollbackSection{Querying: true})
		if reading { // Repeating the peers' questions takes space too.
			question := wire.EarlyCommitSection{ClientWaiting: true, ReadSeq: 1}
			sections := question.AppendSection(wire.NewRowWriter(id).AppendSection(nil))
			row := fabric.Row{Owner: id, Incarnation: 1, Version: 2, Sections: sections}
			if _, err := e.Row(e.now(), &row, udp, nil); err != nil {
				t.Fatal(err)
			}
		}
	}

	for version := range uint64(size) {
		sections := e.appendSections(e.rows.next().Sections, version)
		if len(sections) > fabric.MaxRowSections {
			t.Fatalf("the row has %d bytes, want at most %d", len(sections), fabric.MaxRowSections)
		}

		// Reads must not displace the member's health in a cluster of any usual size.
		if _, ok := fabric.FindSection(sections, sectionid.Health); !ok && size <= 15 {
			t.Fatal("the row lacks the member's health")
		}

		var s wire.RollbackSection
		if _, err := s.Parse(sections); err != nil {
			t.Fatal(err)
		}
		for _, a := range s.Answers {
			unanswered = without(unanswered, a.Member)
		}
	}
	if len(unanswered) > 0 {
		t.Errorf("the members %v got no answer", unanswered)
	}
}
