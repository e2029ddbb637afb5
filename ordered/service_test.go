//go:build !race

package ordered

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// A scenario is a simulation without random faults.
type scenario struct {
	*serviceSim
	t     testing.TB
	first uint64 // number of the view in which the test begins
}

// newScenario returns a settled group of n members with state transfer.
func newScenario(t testing.TB, n int) scenario {
	return startScenario(t, newServiceSim(t, n, sim.Config{Seed: 1, Faults: sim.Faults{Delay: time.Millisecond}}, modeVolatile))
}

func startScenario(t testing.TB, w *serviceSim) scenario {
	s := scenario{serviceSim: w, t: t}
	s.start(s.voters()...)
	s.grow(s.voters()...)

	// The tests count from here.
	s.first = s.operator.latest.Number
	clear(s.counts)
	for _, h := range s.running() {
		h.donor.snapshots = 0
		h.replica.restores = 0
		h.replica.catchUps = 0
	}
	return s
}

// grow adds members that are running.
func (s scenario) grow(ids ...fabric.MemberID) {
	s.t.Helper()
	s.wait("the members are added", func() bool { return s.operator.grow(ids...) && s.settled() })
	s.wait("the last call has returned", func() bool {
		return !slices.ContainsFunc(s.running(), func(h *host) bool { return h.pending != nil })
	})
}

// change calls AddVoter or RemoveVoter at a member, and requires the result.
func (s scenario) change(at, member fabric.MemberID, add bool, want error) {
	s.t.Helper()
	c := s.operator.begin(s.host(at), member, add)
	s.until(time.Minute, func() bool { return c.done })
	if !c.done || !errors.Is(c.err, want) {
		s.t.Fatalf("the change of member %v has the result %v (%v), want %v", member, c.err, s.err, want)
	}
}

func (s scenario) host(id fabric.MemberID) *host { return s.hosts[id-1] }

func (s scenario) wait(what string, f func() bool) {
	s.t.Helper()
	if !s.until(time.Minute, f) {
		s.t.Fatalf("stopped waiting until %s: %v", what, s.err)
	}
}

func (s scenario) restart(ids ...fabric.MemberID) {
	s.kill(ids...)
	s.start(ids...)
}

// write sends a message and waits until all members have applied it.
func (s scenario) write(id fabric.MemberID) {
	s.t.Helper()
	s.wait("a message is sent", func() bool { return s.host(id).sendSmall() == nil })
	s.wait("the message is applied", s.settled)
}

func (s scenario) end() {
	s.t.Helper()
	if s.finish(); s.err != nil {
		s.t.Fatal(s.err)
	}
}

func (h *host) halfway() bool {
	return len(h.downloader.downloads) > 0 && h.downloader.downloads[0].written >= h.downloader.downloads[0].file.size/2
}

func (h *host) warned(text string) func() bool {
	return func() bool { return strings.Contains(fmt.Sprint(h.warnings), text) }
}

func TestPipelineReachesEveryNodeOnceAndSendsOneCopyPerLink(t *testing.T) {
	for n := 2; n <= 1+viewchange.MaxMembers; n++ {
		d, sent := dimensions(n), make([]int, n)
		for block := range uint64(d) {
			reached := []int{0}
			for i := 0; i < len(reached) && i < n; i++ {
				children := appendChildren(nil, n, reached[i], block)
				sent[reached[i]] += len(children)
				reached = append(reached, children...)
			}
			if slices.Sort(reached); len(reached) != n || len(slices.Compact(reached)) != n {
				t.Fatalf("%d nodes: block %d reaches %v", n, block, reached)
			}
		}
		if slices.Max(sent) > d {
			t.Errorf("%d nodes: they send %v copies of %d blocks", n, sent, d)
		}
	}
}

func TestLargeMessageTakesLittleLongerForManyReceivers(t *testing.T) {
	const size, rate = 8 << 20, 100e6 / 8
	for _, n := range sweep.Size([]int{2, 3, 6}, []int{2, 3, 6, 8, 13}) {
		w := newServiceSim(t, n,
			sim.Config{Seed: 1, Faults: sim.Faults{Delay: 100 * time.Microsecond}, Medium: sim.Medium{Name: "slow", Rate: rate}},
			modeStateless)
		w.cfg.blockSize = maxBlock
		s := startScenario(t, w)
		start := s.net.Now()
		s.host(2).sendRandom(size)
		s.wait("all members have the message", func() bool { return s.counts["large messages"] == n })
		if copies := (s.net.Now() - start).Seconds() * rate / size; copies > 1.3 || s.host(1).view.Number != s.first {
			t.Errorf("%d members: the message took as long as %.2f copies and arrived in view %d, want at most 1.3 and the first view",
				n, copies, s.host(1).view.Number)
		}
	}
}

// A real link queues heartbeats behind the blocks in flight.
func TestFlowKeepsQueueShortOnSlowLinks(t *testing.T) {
	for _, rate := range sweep.Size([]int{5e6 / 8, 20e6 / 8}, []int{5e6 / 8, 20e6 / 8, 100e6 / 8}) {
		w := newServiceSim(t, 8, sim.Config{Seed: 1, Medium: sim.Medium{Name: "slow", Rate: rate}}, modeStateless)
		w.cfg.blockSize = maxBlock
		s, most := startScenario(t, w), 0
		s.host(1).sendRandom(rate / 2)
		u := s.host(1).uploader.uploads[0]
		s.wait("the message has arrived", func() bool {
			if u.flow != nil {
				most = max(most, u.flow.buffered-len(u.flow.unsent))
			}
			return s.counts["large messages"] > 0
		})
		if queue := time.Duration(most) * time.Second / time.Duration(rate); queue > 4*maxDelay {
			t.Errorf("at %d bytes a second, the data in flight took %v to send, want at most %v", rate, queue, 4*maxDelay)
		}
	}
}

func TestLargeMessageReachesAllSurvivorsOrNone(t *testing.T) {
	for victim, want := range map[fabric.MemberID]int{1: 0, 2: 4, 3: 4, 5: 4} {
		s := newScenario(t, 5)
		s.host(1).sendRandom(64 << 10)
		s.wait("half has arrived", s.host(4).halfway)
		s.kill(victim)
		s.end()
		if got := s.counts["large messages"]; got != want {
			t.Errorf("after member %v was killed, %d members delivered the message, want %d", victim, got, want)
		}
	}
}

func TestLargeMessageFailsWithNameOfMemberThatCannotStoreIt(t *testing.T) {
	for want, fault := range map[string]func(*host){
		"member 3: disk full": func(h *host) { h.diskErr = errors.New("disk full") },
		"members [3]":         func(h *host) { h.diskFree = 10 * time.Second },
	} {
		s := newScenario(t, 3)
		fault(s.host(3))
		s.host(1).sendRandom(64 << 10)
		s.net.Advance(11 * time.Second)
		s.end()
		if err := s.host(1).results[0].err; !errors.Is(err, ErrTransfer) || !strings.Contains(err.Error(), want) {
			t.Errorf("the send failed with %v, want ErrTransfer with %q", err, want)
		}
	}
}

func TestFlowsAreRelayedAroundCutLinks(t *testing.T) {
	s := newScenario(t, 4)
	for _, cut := range [][2]fabric.MemberID{{1, 3}, {1, 4}, {2, 4}} { // A chain remains.
		s.net.Cut(cut[0], cut[1])
		s.net.Cut(cut[1], cut[0])
		s.net.Advance(2 * time.Second)
	}
	s.wait("the group has settled", s.settled)
	s.host(1).sendRandom(16 << 10)
	s.host(4).produceNext(s.addKey(Key{Name: "k", View: s.host(4).view.Number, Producers: s.voters()}), false)
	s.end()
	if s.counts["large messages"] != 4 || s.counts["keys"] != 4 || s.counts["keys with missing producers"] != 0 {
		t.Errorf("got %v, want the message and the complete key on 4 members", s.counts)
	}
}

func TestNextDonorTakesOver(t *testing.T) {
	for name, fault := range map[string]func(scenario){
		"killed": func(s scenario) {
			s.wait("half has arrived", s.host(3).halfway)
			s.kill(1)
		},
		"snapshot fails":   func(s scenario) { s.host(1).snapshotErr = errors.New("broken") },
		"does not receive": func(s scenario) { s.host(1).stuck = true },
	} {
		t.Run(name, func(t *testing.T) {
			s := newScenario(t, 3)
			first := s.host(1)
			s.write(2)
			s.restart(3)
			fault(s)
			s.wait("the joiner has the state", func() bool {
				if s.host(3).view != nil {
					s.host(2).sendSmall()
				}
				return s.counts["restores"] == 1
			})
			if first.donor.snapshots != 1 || s.host(2).donor.snapshots != 1 {
				t.Errorf("members 1 and 2 were donors %d and %d times, want once each", first.donor.snapshots, s.host(2).donor.snapshots)
			}
			first.stuck = false
			s.end()
		})
	}
}

func TestJoinersOfOneViewShareOneSnapshot(t *testing.T) {
	s := newScenario(t, 7)
	s.write(1)
	s.restart(5, 6, 7)
	s.end()
	if got := s.host(1).donor.snapshots; got != 1 || s.counts["restores"] != 3 {
		t.Errorf("%d snapshots served %d joiners, want 1 and 3", got, s.counts["restores"])
	}
}

// Each of two simultaneous commits lists the other's receiver as a joiner, so one must be repeated.
func TestSimultaneousCommitsLeaveNoJoinerInTheTable(t *testing.T) {
	s := newScenario(t, 5)
	s.write(1)
	donor := s.host(1)
	donor.stuck = true
	for i := range 2 {
		s.restart(fabric.MemberID(4 + i))
		s.wait("the donor is assigned", func() bool { return len(donor.uploader.uploads) == 1+i })
	}
	s.before = func(*host) { // Withhold the commits.
		for _, u := range donor.uploader.uploads {
			u.ending = u.ending || u.flow != nil
		}
	}
	donor.stuck = false
	s.wait("both snapshots are stored", func() bool {
		return len(donor.uploader.lacking(donor.uploader.uploads[0]))+len(donor.uploader.lacking(donor.uploader.uploads[1])) == 0
	})
	s.before, donor.uploader.uploads[0].ending, donor.uploader.uploads[1].ending = nil, false, false
	s.end()
	for _, h := range s.running() {
		if len(h.roster.joiners) > 0 {
			t.Errorf("member %v still lists the joiners %v", h.id, h.roster.joiners)
		}
	}
}

func TestStateSurvivesRestartOfMajority(t *testing.T) {
	s := newScenario(t, 3)
	s.write(1)
	s.net.Pause(3)
	s.restart(1, 2)
	s.wait("the others wait for the survivor", s.host(1).warned("start the voters [3]"))
	if err := s.host(1).sendSmall(); !errors.Is(err, viewchange.ErrNotMember) {
		t.Errorf("a send without the state returned %v, want ErrNotMember", err)
	}
	s.host(3).snapshotErr = errors.New("broken")
	s.net.Resume(3)
	s.wait("the first snapshot has failed", s.host(1).warned("broken"))
	s.host(3).snapshotErr = nil
	s.end()
	kept := s.messagesOf(s.host(1).app.state)[s.lastAcknowledged]
	if !kept || s.counts["recoveries"] != 3 {
		t.Errorf("state kept: %v, members told of the recovery: %d, want true and 3", kept, s.counts["recoveries"])
	}
}

func TestRemovingTheAbsentVoterEndsTheWaitForItsState(t *testing.T) {
	s := newScenario(t, 3)
	s.kill(3)
	s.restart(1, 2)
	s.wait("the others wait", s.host(1).warned("RemoveVoter"))
	s.change(1, 3, false, nil)
	s.write(2)
	s.end()
}

func TestMixedModesAreReportedOnBothSides(t *testing.T) {
	for _, modes := range [][2]mode{
		{modeStateless, modeVolatile}, {modeVolatile, modeStateless},
		{modeVolatile, modeDurable},
	} {
		s := startScenario(t, newServiceSim(t, 3, sim.Config{Seed: 1}, modes[0]))
		s.cfg.mode = modes[1]
		s.stateful, s.durable = false, false // The states cannot agree.
		s.restart(3)
		s.wait("the new member warns", s.host(3).warned("on all members or on none"))
		s.wait("an old member warns", s.host(2).warned("on all members or on none"))
	}
}

func TestJoinerFailsInsteadOfSkippingMessages(t *testing.T) {
	for want, fault := range map[string]func(*host){
		"MaxBacklog": func(h *host) { h.cfg.maxBacklog = 300 },
		"disk full":  func(h *host) { h.diskErr = errors.New("disk full") },
		"is corrupt": func(h *host) {
			for name, data := range h.files {
				if strings.HasPrefix(name, "backlog") {
					clear(data)
				}
			}
		},
	} {
		s := newScenario(t, 3)
		s.restart(3)
		s.until(10*time.Second, func() bool {
			s.host(2).sendSmall()
			fault(s.host(3))
			return false
		})
		if err := s.host(3).failure; !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("the joiner failed with %v, want %q", err, want)
		}
	}
}

// The joiner's disk replays messages more slowly than the others can send them.
func TestJoinerCatchesUpUnderSaturatingLoad(t *testing.T) {
	s := newScenario(t, 3)
	s.restart(3)
	s.after = func(h *host, out *serviceOutput) {
		if h.id == 3 && slices.ContainsFunc(out.disk, func(op *diskOp) bool { return op.kind == diskRead }) {
			h.diskFree = max(h.diskFree, s.net.Now()) + 5*time.Millisecond
		}
	}
	s.wait("the joiner has caught up", func() bool {
		for s.host(2).sendSmall() == nil {
		}
		return s.counts["restores"] > 0 && !s.host(3).backlog.active()
	})
	if s.end(); s.counts["restores"] != 1 {
		t.Errorf("the member joined %d times, want once", s.counts["restores"])
	}
}

func TestPausedConsumerDoesNotDelayOtherConsumers(t *testing.T) {
	s := newScenario(t, 4)
	s.net.Pause(4)
	k, start := s.addKey(Key{Name: "k", View: s.first, Producers: []fabric.MemberID{1, 2}}), s.net.Now()
	for _, id := range k.Producers {
		s.host(id).produceNext(k, false)
		s.host(id).produceNext(k, true)
	}
	s.wait("the key has ended on the others", func() bool { return s.counts["keys"] == 3 })
	if took := s.net.Now() - start; took > 5*time.Millisecond {
		t.Errorf("the key took %v, want at most five network delays", took)
	}
}

func TestConsumerThatStopsReceivingIsExcluded(t *testing.T) {
	s := newScenario(t, 3)
	s.host(3).stuck = true
	k := s.addKey(Key{Name: "k", View: s.first, Producers: []fabric.MemberID{1}})
	s.wait("the producer blocks", func() bool { return s.host(1).produceNext(k, false) != nil })
	s.wait("the producer continues", func() bool { return s.host(1).produceNext(k, false) == nil && len(s.host(1).view.Members) == 2 })
	s.host(3).stuck = false
	s.end()
	if got := s.host(3).app.keys["k"].end.Missing; !slices.Equal(got, k.Producers) {
		t.Errorf("the excluded consumer reports the missing producers %v, want %v", got, k.Producers)
	}
}

// productionScenario returns a group of three with the queue sizes of a Group.
func productionScenario(t *testing.T) scenario {
	w := newServiceSim(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 10 * time.Millisecond}}, modeVolatile)
	w.maxEvents, w.cfg.segmentBytes, w.cfg.blockSize, w.endpoint.Window, w.endpoint.WindowBytes =
		defaultMaxEvents, segmentBytes, maxBlock, 256, 64<<10
	return startScenario(t, w)
}

func TestSlowConsumerNeverBlocksTheOrder(t *testing.T) {
	s := productionScenario(t)
	s.host(3).perEvent = 2 * time.Millisecond
	k := s.addKey(Key{Name: "k", View: s.first, Producers: []fabric.MemberID{1}, Consumers: []fabric.MemberID{3}})
	if s.until(5*time.Second, func() bool {
		for s.host(1).produceNext(k, false) == nil {
		}
		return s.host(3).endpoint.Full()
	}) || s.err != nil || s.host(1).throttle.probeAt == 0 {
		t.Errorf("the consumer refused ordered messages, or never delayed its producer: %v", s.err)
	}
}

func TestBacklogDoesNotOverfillTheEventQueue(t *testing.T) {
	s := productionScenario(t)
	s.restart(3)
	joiner := s.host(3)
	joiner.stuck = true
	s.wait("a segment is full", func() bool {
		for s.host(2).sendSmall() == nil {
		}
		return joiner.backlog.bytes > 2*segmentBytes && !joiner.roster.joining
	})
	joiner.stuck = false
	s.wait("the joiner has caught up", func() bool {
		if n := len(joiner.queue); n > defaultMaxEvents+maxReleased {
			t.Fatalf("%d events are queued", n)
		}
		return !joiner.backlog.active()
	})
	s.end()
}

func TestDonorThatStopsReceivingIsExcluded(t *testing.T) {
	for _, keyed := range []bool{false, true} {
		s := newScenario(t, 3)
		s.host(1).stuck = true
		s.restart(3)
		s.wait("the donor is assigned", func() bool { return len(s.host(1).uploader.uploads) > 0 })
		k := s.addKey(Key{Name: "k", View: s.first, Producers: []fabric.MemberID{2}})
		s.wait("the donor is excluded", func() bool {
			if keyed {
				s.host(2).produceNext(k, false)
			} else {
				s.host(2).sendSmall()
			}
			return s.host(2).rank(1) < 0
		})
	}
}

func TestLargeMessagesWaitForMemberThatHasNotReceivedEarlierOnes(t *testing.T) {
	s := newScenario(t, 3)
	s.host(3).stuck = true
	for range maxQueuedLarge + 1 {
		s.host(1).sendRandom(100)
		s.net.Advance(100 * time.Millisecond)
	}
	if got := len(s.host(1).results); got != maxQueuedLarge {
		t.Errorf("%d sends have returned, want %d", got, maxQueuedLarge)
	}
	s.host(3).stuck = false
	if s.end(); s.counts["large messages"] != 3*(maxQueuedLarge+1) {
		t.Errorf("got %v, want every message on every member", s.counts)
	}
}

func TestProducerCannotOpenMoreKeysThanConsumersAccept(t *testing.T) {
	w := newServiceSim(t, 1, sim.Config{Seed: 1}, modeStateless)
	w.endpoint.WindowBytes = endpoint.MaxWindowBytes
	h := startScenario(t, w).host(1)
	produce := func(i int, seal bool) error {
		return h.produce(h.instant(), &Key{Name: fmt.Sprint(i), View: 1, Producers: w.voters()}, nil, seal)
	}
	for i := range maxOpenKeys {
		produce(i, false)
	}
	if err := produce(-1, false); !errors.Is(err, ErrKey) {
		t.Errorf("one key too many returned %v, want ErrKey", err)
	}
	if err := errors.Join(produce(0, true), produce(-1, false)); err != nil {
		t.Errorf("a new key after a seal returned %v", err)
	}
}

func TestRestartedProducerIsMissingAndCannotSeal(t *testing.T) {
	s := newScenario(t, 3)
	k := s.addKey(Key{Name: "k", View: s.first, Producers: []fabric.MemberID{3, 1}})
	s.host(3).produceNext(k, false)
	s.wait("the message has arrived", s.settled)
	s.restart(3)
	s.wait("the producer is back", s.settled)
	if err := s.host(3).produceNext(k, true); !errors.Is(err, ErrStaleKey) {
		t.Errorf("the seal returned %v, want ErrStaleKey", err)
	}
	s.end()
	if got := s.host(2).app.keys["k"].end.Missing; !slices.Equal(got, []fabric.MemberID{3}) {
		t.Errorf("Missing = %v, want [3]", got)
	}
}

func TestChannelIgnoresBlocksOfAnEarlierView(t *testing.T) {
	s := newScenario(t, 3)
	s.restart(3)
	s.wait("the member is back", s.settled)
	h, from := s.host(3), s.host(1).self
	h.packet(h.instant(), 2, appendPacket(nil, &packet{
		to:        3,
		sender:    from,
		flow:      flowID{view: 1},
		receivers: []viewchange.Instance{h.self},
		data:      []byte("old"),
	}))
	if h.channels.find(from).in.received != 0 {
		t.Error("the block was accepted")
	}
}

func TestOpenKeysAreBoundedAndResumeWhenProducersCatchUp(t *testing.T) {
	w := newServiceSim(t, 2, sim.Config{Seed: 1}, modeStateless)
	w.cfg.blockSize, w.endpoint.WindowBytes = maxBlock, endpoint.MaxWindowBytes
	w.after = func(_ *host, out *serviceOutput) { out.ready = nil }
	s := startScenario(t, w)
	sealAll := func(h *host) {
		for i := range maxOpenKeys + 10 {
			h.produce(h.instant(),
				&Key{Name: fmt.Sprint(i), View: s.first, Producers: s.voters(), Consumers: []fabric.MemberID{2}}, nil,
				true)
		}
	}
	sealAll(s.host(1))
	s.wait("the consumer warns", s.host(2).warned("not complete"))
	if open, sealed := len(s.host(2).consumer.open), len(s.host(1).producer.sealed); open != maxOpenKeys || sealed != maxSealedKeys {
		t.Errorf("%d open keys and %d remembered seals, want %d and %d", open, sealed, maxOpenKeys, maxSealedKeys)
	}
	sealAll(s.host(2))
	s.wait("all keys have ended", func() bool { return s.host(2).consumer.completed == maxOpenKeys+10 })
}

// Whatever a peer sends as a packet, a keyed record or a control message, no member panics.
func FuzzServiceInput(f *testing.F) {
	one := viewchange.Instance{Member: 1, Incarnation: 1, Generation: 1}
	f.Add(appendPacket(nil, &packet{
		to:        1,
		kind:      packetAck,
		sender:    one,
		flow:      flowID{view: 2},
		receivers: []viewchange.Instance{one},
		ack:       flowAck{1 << 63, 1},
	})[1:])
	f.Add(appendBytes([]byte{7, 0, 0, 0, 1}, appendKey(nil, &Key{View: 3, Producers: []fabric.MemberID{2}})))
	poll := packet{to: 1, kind: packetPoll, sender: one, receivers: []viewchange.Instance{one}, synced: position{view: 4}}
	f.Add(appendPacket(nil, &poll)[1:])
	for kind := range byte(kinds) {
		f.Add(appendControl(nil, &control{
			kind:      kind,
			id:        1,
			sender:    1,
			receivers: []fabric.MemberID{1, 3},
			at:        position{view: 4},
			joiners:   []joiner{{member: 9, donor: 2}},
		}))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		s := newScenario(t, 3)
		s.restart(3)
		s.wait("a transfer is running", s.host(3).halfway)
		s.after = func(_ *host, out *serviceOutput) { out.ready = nil }
		peer := s.host(2)
		peer.endpoint.Send(peer.instant(), fabric.ClassAgreed, data)
		for _, h := range s.running() {
			h.packet(h.instant(), 2, append([]byte{endpoint.FlagPacket}, data...))
			h.packet(h.instant(), 2, append([]byte{endpoint.FlagBeacon}, data...))
			peer.channels.find(h.self).out.write(data)
		}
		s.net.Advance(50 * time.Millisecond)
		s.restart(2)
		s.net.Advance(200 * time.Millisecond)
	})
}
