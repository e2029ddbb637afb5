package engine

import (
	"slices"
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
)

// TestRepeatedAcksAreCoalesced: accepts that say nothing new wait for company, and arrive.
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
			t.Fatalf("accept %d goes by %+v", index, f)
		}
	}
	accept(10)
	if n := published(); n != 1 || got != 1 || last != 10 {
		t.Errorf("%d versions for an accept, %d came, the last for %d", n, got, last)
	}
	versions := 0
	for range 100 { // for as long as four repeats may wait
		accept(10)
		a.pass(wire.RepeatDelay / 25)
		versions += published()
	}
	if a.pass(wire.RepeatDelay); versions+published() > 5 {
		t.Errorf("%d versions for a hundred repeats", versions)
	}
	if got < 2 {
		t.Error("nobody hears that it was repeated")
	}
	accept(10)
	accept(11) // takes the one before with it
	if n := published(); n != 1 || last != 11 {
		t.Errorf("%d versions, the last accept is for %d", n, last)
	}
	if a.pass(2 * wire.RepeatDelay); published() != 0 {
		t.Error("who has the row waits for it")
	}
}

// Who is told of news, and by which port: all that a port reaches and that know elections; after a change of
// route by the stream as well, until the peer's row comes by the new one.
func TestBroadcastRowUsesRouteAndStream(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2, 3)
	e.pass(2 * settleTime)
	prompts := func() map[int][]fabric.MemberID {
		e.broadcast = true
		_, to := e.published()
		return to
	}
	is := func(what string, got map[int][]fabric.MemberID, byUDP, byStream []fabric.MemberID) {
		t.Helper()
		if !slices.Equal(got[udp], byUDP) || !slices.Equal(got[stream], byStream) || len(got[relay]) > 0 {
			t.Errorf("%s: rows go out to %v", what, got)
		}
	}
	both, second := []fabric.MemberID{2, 3}, []fabric.MemberID{2}
	is("at rest", prompts(), both, nil)
	e.Link(e.now(), 2, udp, false)
	is("udp does not reach 2", prompts(), []fabric.MemberID{3}, second)
	e.Link(e.now(), 2, udp, true)
	is("after a change of the route to 2", prompts(), both, second)
	answer := func(port int) {
		if _, err := e.Row(e.now(), &fabric.Row{Owner: 2, Incarnation: 1, Version: 1}, port, nil); err != nil {
			t.Fatal(err)
		}
	}
	answer(stream)
	is("2 has answered by the stream alone", prompts(), both, second)
	answer(udp)
	is("2 has answered by the new route", prompts(), both, nil)
	e.Met(e.now(), 2, 1, Features{Rows: true})
	is("2 knows no elections", prompts(), []fabric.MemberID{3}, nil)
	e.Pause(3, true)
	is("3 is cut off", prompts(), nil, nil)
}

// TestRowsProbeOnlyPreferredDirectPortDuringPartition: rows that look for an end of a cut go by the port that would be taken then, and by no other:
// else a udp that is cut alone is taken for mended, again and again, because the stream beside it works.
func TestRowsProbeOnlyPreferredDirectPortDuringPartition(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	p := e.peer(2)
	p.reach.Heard(e.at, false, true)
	e.advancePeer(p)
	e.pass(2 * settleTime)
	if r, _ := e.Reach(2); !r.Apart {
		t.Fatal("they are not apart")
	}
	e.broadcast = true
	if _, to := e.published(); len(to[udp]) == 0 || len(to[stream]) > 0 {
		t.Errorf("rows go out to %v, though udp is up", to)
	}
	e.Link(e.now(), 2, relay, true)
	if _, to := e.published(); len(to[udp]) == 0 || len(to[relay]) == 0 || len(to[stream]) > 0 {
		t.Errorf("with a relay rows go out to %v", to)
	}
}

// TestLastAckIsResentOnceAfterRouteChange: the row that held the newest accept may be lost with the port that it went by. It comes as a
// message by the next one, once.
func TestLastAckIsResentOnceAfterRouteChange(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2, 3)
	e.send(message(raftpb.MsgAppResp, 1, 2, 10))
	e.published()
	e.Link(e.now(), 3, udp, false)
	if more := e.resent(); len(more) > 0 {
		t.Errorf("somebody else is told %+v", more)
	}
	e.Link(e.now(), 2, udp, false)
	if f := e.resent(); len(f) != 1 || f[0].By != stream || f[0].M.GetType() != raftpb.MsgAppResp || f[0].M.GetIndex() != 10 {
		t.Errorf("sent %+v", f)
	}
	e.Link(e.now(), 2, udp, true)
	if more := e.resent(); len(more) > 0 {
		t.Errorf("sent once more: %+v", more)
	}
}

// TestRowAlsoUsesStreamWhileAckIsOverdue: who acknowledges nothing gets the row by the stream as well. That is over when the route is another one,
// also one that cannot tell.
func TestRowAlsoUsesStreamWhileAckIsOverdue(t *testing.T) {
	e := newTestEngine(t, 1, nil, 2)
	e.pass(2 * settleTime)
	byStream := func(s Activity) bool {
		e.broadcast = true
		e.Observe(e.now(), []Activity{s})
		_, to := e.published()
		return len(to[stream]) > 0
	}
	owes := Activity{Peer: 2, Route: udp, UnackedSince: e.at - ackOverdueAfter - ms}
	if byStream(Activity{Peer: 2, Route: udp, UnackedSince: e.at - ackOverdueAfter}) {
		t.Error("an ack that is hardly late counts")
	}
	if !byStream(owes) {
		t.Error("who owes an ack for long is not told by the stream")
	}
	if byStream(Activity{Peer: 2, Route: udp}) {
		t.Error("rows go by the stream as well for ever")
	}
	byStream(owes)
	e.Link(e.now(), 2, udp, false)
	e.Link(e.now(), 2, stream, false)
	e.Link(e.now(), 2, relay, true)
	if byStream(owes) {
		t.Error("what udp owed counts on another route")
	}
}
