package transport

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/raftdv/status"
)

// Closing the connections to a live leader must not cause an election.
func TestClosedConnectionsDoNotDeposeLeader(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		for _, problem := range closeConnections(t, func(*raftNode, *raftNode) {}) {
			t.Error(problem)
		}
	})
}

// Negative control: if every closed connection were treated as a crash, the leader would be
// deposed.
func TestLeaderDeclaredDeadIsDeposed(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		if deposed := closeConnections(t, func(r, leader *raftNode) { r.dv.control(leader.id).Died() }); len(deposed) == 0 {
			t.Error("the leader was not deposed although all followers considered it dead")
		}
	})
}

func TestStatusAndMetricsShowFalseExit(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		rafts := startRafts(t, 3, ElectionsOn)
		old := leaderOf(t, rafts)
		waitArbitrated(t, rafts)
		rest := others(rafts, old)

		// The absence is too long for a pause, so only the doubt shows.
		old.dv.Pause()
		for _, r := range rest {
			r.dv.control(old.id).Died()
		}
		follower := others(rest, leaderOf(t, rest))[0]
		time.Sleep(3 * time.Second)
		old.dv.Resume()
		poll.Until(t, "the follower doubts exits", func() bool { return follower.dv.State().Elections.FalseExit != nil })
		time.Sleep(10 * time.Second)

		if d := follower.dv.State().Elections.FalseExit; d.Member != old.member() || d.Remaining == 0 {
			t.Errorf("the doubt is %+v, want one that names member %s and has time left", d, old.id)
		}
		if got := countOf(t, follower, "events_total", "false-exit"); got != 1 {
			t.Errorf("%v events were counted, want 1", got)
		}
		if got := countOf(t, follower, "cautious_seconds", ""); got < 9 || got > 11 {
			t.Errorf("the member has been cautious for %v s, want about 10", got)
		}
	})
}

// awaitStream waits until n has accepted a control stream from the node given as the argument by.
// Waiting for a route between the two is not enough, because n's own dial can establish one.
func awaitStream(t *testing.T, n, by *node) {
	t.Helper()
	poll.Until(t, "the control stream is up", func() bool {
		return by.dv.peer(n.id).links.Dialed() && n.dv.isUp(by.id, n.dv.ports.stream().Index)
	})
}

// cutStreams closes the connections that n has accepted. It delays new ones until n has noticed the
// loss of the dialers' control streams, because a stream that is replaced before that causes none of
// the events that anotherStream looks for.
func cutStreams(t *testing.T, n *node, dialers ...*node) {
	t.Helper()
	resume := n.conns.pause()
	defer resume()

	n.conns.cut()
	for _, by := range dialers {
		poll.Until(t, "the control stream is down", func() bool { return !n.dv.isUp(by.id, n.dv.ports.stream().Index) })
	}
}

// anotherStream reports whether the control stream that the second node dialed to n has been lost
// and re-established. It considers only events whose number is greater than since.
func anotherStream(n, by *node, since uint64) bool {
	var lost, again bool
	events, _, _ := n.dv.EventsAfter(since)
	for _, v := range events {
		ofStream := v.Link != nil && v.Link.Fabric == mesh.FabricStream
		if ofStream && v.Member == n.member() && v.Peer == by.member() {
			again = lost && v.Link.Up
			lost = lost || !v.Link.Up
		}
	}
	return again && by.dv.peer(n.id).links.Dialed()
}

// closeConnections closes all connections that the followers dialed to the leader, and returns the
// election activity that resulted.
func closeConnections(t *testing.T, also func(r, leader *raftNode)) (wrong []string) {
	rafts := startRafts(t, 3, ElectionsOn)
	defer func() {
		for _, r := range rafts {
			r.end()
		}
	}()

	leader := leaderOf(t, rafts)
	waitArbitrated(t, rafts)
	rest := others(rafts, leader)
	term := leader.status().GetTerm()
	for _, r := range rest {
		awaitStream(t, leader.node, r.node)
	}

	before := markEvents(rafts)
	cutStreams(t, leader.node, rest[0].node, rest[1].node)
	for _, r := range rest {
		also(r, leader)
		poll.Until(t, fmt.Sprintf("member %s has re-established its stream", r.id), func() bool {
			return anotherStream(leader.node, r.node, before[leader.dv])
		})
	}
	waitArbitrated(t, rafts)

	events := before.since()
	for _, v := range events {
		if v.Election == nil {
			continue
		}
		switch v.Election.Kind {
		case election.EventSuspected.String(), election.EventCampaign.String():
			wrong = append(wrong, fmt.Sprintf("member %s: %s", v.Member, &v))
		}
	}
	if now := leaderOf(t, rafts); now != leader || now.status().GetTerm() != term {
		wrong = append(wrong, fmt.Sprintf("%s leads term %d, want %s in term %d",
			now.id, now.status().GetTerm(), leader.id, term))
	}
	return wrong
}

// A leader must not be declared dead when its connections and the next dial are reset, or when its
// listener closes while its own outgoing connection is still open.
func TestConnectionResetIsNotTreatedAsCrash(t *testing.T) {
	for _, c := range []struct {
		name           string
		both, refusing bool
	}{
		{"inbound connection and redial reset", false, false},
		{"both connections and redial reset", true, false},
		{"listener closed", false, true},
	} {
		peertest.RunVirtual(t, c.name, func(t *testing.T) {
			streams := Config{
				Network:     mesh.Config{Fabrics: []string{mesh.FabricStream}},
				Elections:   ElectionsOn,
				Members:     votersOf(1, 2, 3),
				PreVote:     true,
				CheckQuorum: true,
			}
			var resets, done atomic.Int64
			nodes := startNodes(t, nodeOptions{config: streams}, nodeOptions{config: streams, wrap: func(h http.Handler) http.Handler {
				return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.URL.Path == network.Path && r.Header.Get("X-Dv-Prove") == "" && resets.Add(-1) >= 0 {
						done.Add(1)
						panic(http.ErrAbortHandler) // closes the connection
					}
					h.ServeHTTP(w, r)
				})
			}})
			first, second := nodes[0], nodes[1]
			first.tr.AddPeer(3, []string{"http://127.0.0.1:1"})
			onRoute(t, mesh.FabricStream, nodes...)
			leadAs(t, &first.dv.driver, second)
			awaitStream(t, second, first)
			before := first.dv.LastEvent()
			beforeAtSecond := second.dv.LastEvent()
			if c.refusing {
				second.listener.Close()
			} else {
				resets.Store(1)
			}
			if c.both {
				first.conns.cut()
			}
			cutStreams(t, second, first)
			if c.refusing {
				poll.Until(t, "a dial is refused", func() bool {
					return strings.Contains(first.dv.peer(second.id).links.State().DialError, "refused")
				})
				second.listen(t, second.listener.Addr().String(), nodeOptions{})
				go second.srv.Serve(second.listener)
			}
			poll.Until(t, "the stream is re-established", func() bool { return anotherStream(second, first, beforeAtSecond) })
			if !c.refusing && done.Load() != 1 {
				t.Fatal("the dial was not reset")
			}
			events, _, _ := first.dv.EventsAfter(before)
			for _, v := range events {
				if v.Member == first.member() && v.Election != nil && v.Election.Kind == "suspected" && v.Election.Reason == "closed" {
					t.Errorf("the leader was declared dead: %s", &v)
				}
			}
		})
	}
}

// A leader's exit must be detected behind a proxy that keeps accepting connections, including when
// a new incarnation starts immediately.
func TestLeaderExitIsDetectedBehindProxy(t *testing.T) {
	for _, again := range []bool{false, true} {
		peertest.RunVirtual(t, fmt.Sprintf("again=%v", again), func(t *testing.T) {
			first := startAlone(t, ElectionsOn)
			start := func() *node {
				n := newNode(t, 2, nodeOptions{})
				n.start(t, nodeOptions{
					config: Config{Elections: ElectionsOn, Members: votersOf(1, 2, 3), PreVote: true, CheckQuorum: true},
				})
				t.Cleanup(n.stop)
				n.tr.AddPeer(1, []string{first.url})
				return n
			}
			second := start()
			front := newProxy(t, second)
			first.tr.UpdatePeer(2, []string{"http://" + front.addr})
			onRoute(t, mesh.FabricStream, first, second)
			leadAs(t, &first.dv.driver, second)
			before := first.dv.LastEvent()
			if again {
				front.target.Store(start())
			}
			second.stop()
			poll.Until(t, "member 1 declares member 2 dead", func() bool {
				// A fresh heartbeat ensures that a suspicion comes from the detected exit and not
				// from a timeout.
				first.dv.driver.receive(beatMsg(2, 1, 5))
				events, _, _ := first.dv.EventsAfter(before)
				return slices.ContainsFunc(events, func(v status.Event) bool {
					return v.Member == first.member() && v.Peer == 2 && v.Election != nil &&
						v.Election.Kind == "suspected" && v.Election.Reason == "closed"
				})
			})
		})
	}
}

// leadAs makes member 2 the leader in the test's simulation, like the function lead, for tests in
// which member 2 also runs as the real node n. It first clears the state that n has broadcast,
// which would otherwise override the simulated state.
func leadAs(t *testing.T, d *driver, n *node) {
	second := newSimulatedPeer(t, 2)
	third := newSimulatedPeer(t, 3)
	second.Sent(1, []*raftpb.Message{beatMsg(2, 1, 5)})
	second.Advance(2 * time.Second)
	third.Receive(2*time.Second, beatMsg(2, 3, 5))
	d.receive(beatMsg(2, 1, 5))

	var err error
	d.input(func(e *engine.Engine, now endpoint.Instant) {
		e.Restarted(now, 2, n.dv.incarnation)
		_, err = e.Row(now, second.row(), d.ports.stream().Index, nil)
	})
	if err := errors.Join(err, d.row(third.row())); err != nil {
		t.Fatal(err)
	}
}
