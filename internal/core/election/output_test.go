package election

import (
	"reflect"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// An election ends when the leader turns out to be alive. State, and with it the metric
// raftdv_election_running, must reflect that, and the next election must be timed from its own
// start.
func TestElectionEndsWhenLeaderProvesAlive(t *testing.T) {
	b := steadyCluster(t, Observe, voters(1, 2, 3), 1, 2, 3)
	b.down[0] = true
	b.advance(100 * ms)
	b.down[0] = false
	work := func(d time.Duration) { // work sends raft's regular heartbeats for the duration d.
		for range d / (100 * ms) {
			b.lead(1, 5)
			b.advance(100 * ms)
		}
	}
	work(time.Second)
	if !b.has(1, EventStarted) || b.arbiters[1].State().Suspects {
		t.Fatalf("no false suspicion was started and cleared: %+v", b.out[1].Events)
	}
	if b.arbiters[1].State().Electing {
		t.Error("State().Electing is still true a second after the leader resumed")
	}
	b.out[1].Events = nil
	work(time.Minute)
	b.kill(0)
	b.advance(5 * ms)
	if !b.has(1, EventStarted) {
		t.Error("no EventStarted was emitted for the second election")
	}
	b.lead(2, 6)
	if e := b.event(1, EventElected); e.Took > 100*ms || e.Detection == 0 && e.Took == 0 {
		t.Errorf("an election of 5ms was reported as taking %v, with detection after %v", e.Took, e.Detection)
	}
}

func TestOutageOfLeaderThatLostItsMajorityExcludesItsTimeInOffice(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	for range 90 {
		b.lead(1, 5)
		b.advance(100 * ms)
	}

	const outage = 3 * time.Second
	b.down[1] = true
	b.down[2] = true
	b.advance(outage)

	// The leader's raft has stepped down, and a follower returns.
	b.arbiters[0].Sent(b.now, []*raftpb.Message{msg(raftpb.MsgPreVote, 1, 2, 6)})
	b.down[1] = false
	b.advance(200 * ms)

	e := b.event(0, EventSuspected)
	if e.Reason != "lost" || (e.Took-outage).Abs() > time.Second {
		t.Errorf("an outage of %v is reported as %+v", outage, e)
	}
}

// Encoding a member's state for a single peer, for example to acknowledge an append, must not
// suppress the publication of a change to all peers.
func TestStateChangeSentToOnePeerIsStillBroadcastToAll(t *testing.T) {
	b := steadyCluster(t, On, voters(1, 2, 3), 1, 2, 3)
	a := b.arbiters[1]
	a.Down(b.now, 1)
	a.Take()
	if v := a.Receive(b.now, msg(raftpb.MsgPreVote, 3, 2, 6)); v != Pass {
		t.Fatalf("verdict = %v, want Pass", v)
	}
	if a.Take().Publish { // The test also passes if the arbiter publishes the change immediately.
		return
	}
	a.AppendSection(nil) // Encode the member's state for an acknowledgement to the old leader.
	grant := msg(raftpb.MsgPreVoteResp, 2, 3, 6)
	a.Sent(b.now, []*raftpb.Message{grant})
	if !a.publisher.last.is(flagPledged) {
		t.Fatal("the member is not committed to the candidate whose pre-vote it granted")
	}
	if !a.Take().Publish {
		t.Error("the member's commitment to the candidate was not published to all peers")
	}
}

// The engine does not call Take while the arbiter is idle.
func TestEveryOutputFieldMakesIdleFalse(t *testing.T) {
	a := &Arbiter{env: new(env)}
	for field, v := range reflect.ValueOf(&a.output).Elem().Fields() {
		switch v.Kind() {
		case reflect.Slice:
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		case reflect.Pointer:
			v.Set(reflect.New(v.Type().Elem()))
		case reflect.Uint64:
			v.SetUint(1)
		default:
			v.SetBool(true)
		}
		if a.Idle() {
			t.Errorf("Idle() = true although Output.%s is set", field.Name)
		}

		a.Take()
		if !a.Idle() {
			t.Error("Idle() = false after Take")
		}
	}
}
