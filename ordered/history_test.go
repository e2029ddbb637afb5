//go:build !race

package ordered

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/dev/sweep"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// newScenarioWithMode returns a settled group of n members.
func newScenarioWithMode(t testing.TB, n int, mode mode) scenario {
	return startScenario(t, newServiceSim(t, n, sim.Config{Seed: 1, Faults: sim.Faults{Delay: time.Millisecond}}, mode))
}

// sendFor lets a member try to send one message every millisecond.
func (s scenario) sendFor(id fabric.MemberID, d time.Duration) {
	s.until(d, func() bool {
		s.host(id).sendSmall()
		return false
	})
}

// pause suspends a member while another one sends.
func (s scenario) pause(id, sender fabric.MemberID, d time.Duration) {
	s.t.Helper()
	s.net.Pause(id)
	s.sendFor(sender, d)
	if s.host(sender).rank(id) >= 0 {
		s.t.Fatalf("the paused member %v was not excluded", id)
	}
	s.net.Resume(id)
}

// isolate cuts all links between two sets of members.
func (s scenario) isolate(some, others []fabric.MemberID) {
	for _, a := range some {
		for _, b := range others {
			s.net.Cut(a, b)
			s.net.Cut(b, a)
		}
	}
}

// Two members pause for 0.3 s each, and then the third crashes. Sending their state of at least 16 MiB would take
// more than 1 s, so the group survives only if they catch up without it.
func TestTwoPausesAndACrashDoNotStopTheGroup(t *testing.T) {
	run := func(t *testing.T, mode mode, maxHistory int64) (s scenario, continued bool) {
		network := sim.Config{Seed: 1, Medium: sim.Medium{Name: "100 Mbit/s", Rate: 100e6 / 8}}
		w := newServiceSim(t, 3, network, mode)
		w.endpoint = endpoint.Config{}
		w.maxEvents = defaultMaxEvents
		w.stateSize = sweep.Size(16<<20, 64<<20)
		w.cfg.blockSize = maxBlock
		w.cfg.segmentBytes = segmentBytes
		w.cfg.maxHistory = maxHistory
		s = startScenario(t, w)

		s.sendFor(1, 100*time.Millisecond)
		for _, id := range []fabric.MemberID{2, 3} {
			s.pause(id, 1, 300*time.Millisecond)
			s.sendFor(1, 100*time.Millisecond)
		}

		s.kill(1)
		s.sendFor(2, 500*time.Millisecond)
		return s, s.host(2).acknowledged > 0
	}

	inBothModes(t, func(t *testing.T, mode mode) {
		s, continued := run(t, mode, defaultMaxHistory)
		s.end()
		if !continued || s.counts["restores"] > 0 || s.counts["recoveries"] > 0 {
			t.Errorf("the group continued: %v, with %v; want it to continue without restores", continued, s.counts)
		}
	})

	t.Run("control without history", func(t *testing.T) {
		if _, continued := run(t, modeVolatile, 1); continued {
			t.Error("the group continued, so the test does not depend on catching up")
		}
	})
}

func TestReturningMemberReceivesMissedViewsAndLargeMessagesInOrder(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode mode) {
		s := newScenarioWithMode(t, 5, mode)
		var views []uint64
		s.after = func(h *host, out *serviceOutput) {
			for _, e := range out.ready {
				if h.id == 5 && e.View != nil && !e.Notice {
					views = append(views, e.View.View.Number)
				}
			}
		}

		s.net.Pause(5)
		s.wait("the paused member is excluded", func() bool { return s.host(1).rank(5) < 0 })
		s.host(1).sendRandom(2 << 10)
		s.wait("the others have the message", func() bool { return s.counts["large messages"] == 4 })
		s.kill(4)
		s.wait("the second member is excluded", func() bool { return s.host(1).rank(4) < 0 })
		s.net.Resume(5)
		s.end()

		if want := []uint64{s.first + 1, s.first + 2, s.first + 3}; !slices.Equal(views, want) {
			t.Errorf("the member received the views %v, want %v", views, want)
		}
		if s.counts["large messages"] != 5 || s.counts["restores"] != 0 {
			t.Errorf("got %v, want the large message on 5 members and no restore", s.counts)
		}
	})
}

func TestMemberWhoseHistoryIsTooOldGetsASnapshot(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode mode) {
		s := newScenarioWithMode(t, 3, mode)
		s.write(1)
		s.pause(3, 1, time.Second)
		s.end()
		if st := s.host(3).replica; st.restores != 1 || st.catchUps != 0 {
			t.Errorf("%d restores and %d catch-ups, want 1 and 0", st.restores, st.catchUps)
		}
	})
}

// Member 4 delivers a message of member 5 that the others never receive.
func TestMemberWhoseHistoryHasDivergedGetsASnapshot(t *testing.T) {
	s := newScenario(t, 5)
	s.write(5)
	s.net.Advance(500 * time.Millisecond) // Only the idle members still promise ahead.
	s.isolate([]fabric.MemberID{1, 2, 3}, []fabric.MemberID{4, 5})
	s.host(5).sendSmall()
	s.wait("member 4 has applied the message", func() bool { return s.host(4).app.count == 2 })

	s.wait("both are excluded", func() bool { return len(s.host(1).view.Members) == 3 })
	s.wait("a message is sent", func() bool { return s.host(1).sendSmall() == nil })
	s.net.Heal()
	s.end()

	// Member 5 has not delivered its own message, because no majority had it.
	if diverged, behind := s.host(4).replica, s.host(5).replica; diverged.restores != 1 || behind.catchUps != 1 {
		t.Errorf("member 4 had %d restores and member 5 had %d catch-ups, want 1 each", diverged.restores, behind.catchUps)
	}
}

// Two members acknowledge messages that the third never receives, and then restart.
func TestLossOfAcknowledgedMessagesIsReportedToAllMembers(t *testing.T) {
	s := newScenario(t, 3)
	s.write(1)
	s.net.Advance(50 * time.Millisecond) // The idle members promise ahead.
	s.net.Cut(1, 3)
	s.net.Cut(2, 3)
	s.host(1).sendSmall()
	s.wait("the message is acknowledged", func() bool { return s.host(1).acknowledged == 2 })

	s.kill(1, 2)
	s.net.Heal()
	s.start(1, 2)
	s.end()

	if s.messagesOf(s.host(1).app.state)[s.lastAcknowledged] {
		t.Fatal("the message has survived, so the test is ineffective")
	}
	if got := s.counts["recoveries"]; got != 3 {
		t.Errorf("%d members were told of the loss, want 3", got)
	}
}

func TestReplacingMembersOneAtATimeReportsNoLoss(t *testing.T) {
	s := newScenario(t, 3)
	s.kill(3)
	s.write(1)
	s.kill(2)
	s.start(3)
	s.write(1)
	if s.end(); s.counts["recoveries"] != 0 {
		t.Errorf("%d members were told of a loss, want none", s.counts["recoveries"])
	}
}

// The joiner's disk stores the state much more slowly than the others can send messages.
func TestSendersDoNotOutrunATransferOfTheState(t *testing.T) {
	s := newScenario(t, 3)
	s.stateSize = 256 << 10
	s.restart(3)
	joiner := s.host(3)
	s.after = func(h *host, out *serviceOutput) {
		if h == joiner && slices.ContainsFunc(out.disk, func(op *diskOp) bool { return op.kind == diskAppend }) {
			h.diskFree = max(h.diskFree, s.net.Now()) + 5*time.Millisecond
		}
	}

	s.wait("the transfer has begun", func() bool { return len(joiner.downloader.downloads) > 0 })
	s.wait("the state has arrived", func() bool {
		for second(s.host(2).send(s.host(2).instant(), fabric.ClassAgreed, make([]byte, 1<<10))) == nil {
		}
		s.host(2).act()
		return !joiner.roster.joining
	})

	if backlog := joiner.backlog.bytes; backlog > 2*int64(s.stateSize) || s.host(1).view.Number != s.first+1 {
		t.Errorf("the backlog has %d bytes in view %d, want at most twice the state in the second view", backlog, s.host(1).view.Number)
	}
	s.end()
}

// The donor's disk delays the first block of the state for longer than StallAfter.
func TestSendersWaitBrieflyForTheFirstBlockOfTheState(t *testing.T) {
	s := newScenario(t, 3)
	stallAfter := s.host(1).endpoint.Config().StallAfter
	s.net.Advance(stallAfter) // The zero value of downloadedAt must not count as recent.

	s.restart(3)
	donor := s.host(1)
	sender := s.host(2)
	joiner := s.host(3)
	donor.diskFree = s.net.Now() + 2*stallAfter
	s.wait("the offer has arrived", func() bool { return len(joiner.downloader.downloads) > 0 })
	view := donor.view.Number

	// sendFor returns the number of messages that are acknowledged meanwhile.
	sendFor := func(d time.Duration) int {
		before := sender.acknowledged
		for end := s.net.Now() + d; s.net.Now() < end; s.net.Advance(5 * time.Millisecond) {
			sender.send(sender.instant(), fabric.ClassAgreed, make([]byte, 1<<10))
			sender.act()
		}
		return sender.acknowledged - before
	}

	pause := stallAfter / downloadPauses
	sendFor(pause / 2) // These messages fill the backlog's slack and the window.
	if n := sendFor(pause / 4); n > 0 {
		t.Errorf("%d messages were acknowledged shortly after the offer, want the sender to wait", n)
	}
	if n := sendFor(stallAfter); n == 0 {
		t.Errorf("the sender still waits, want it to continue after %v", pause)
	}
	if joiner.downloader.downloads[0].flow.received > 0 {
		t.Fatal("a block has arrived, so the test is ineffective")
	}

	s.wait("the state has arrived", s.settled)
	if donor.view.Number != view {
		t.Errorf("the group is in view %d, want still %d", donor.view.Number, view)
	}
	s.end()
}

func TestHistoryGrowsOnlyBrieflyForAMemberThatHasLeft(t *testing.T) {
	inBothModes(t, func(t *testing.T, mode mode) {
		s := newScenarioWithMode(t, 3, mode)
		s.write(1)
		s.pause(3, 1, 200*time.Millisecond)
		s.wait("the member is back", s.settled)

		if s.host(1).replica.history.size().total <= s.cfg.maxHistory {
			t.Fatal("the history has not outgrown MaxHistory, so the test is ineffective")
		}
		s.net.Advance(returnGrace)
		if size := s.host(1).replica.history.size().total; size > s.cfg.maxHistory || s.counts["restores"] > 0 {
			t.Errorf("the history has %d bytes after %d restores, want at most %d and none",
				size, s.counts["restores"], s.cfg.maxHistory)
		}
	})
}

func TestVolatileHistoryIsShortWhileAllVotersKeepUp(t *testing.T) {
	w := newServiceSim(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: time.Millisecond}}, modeVolatile)
	w.cfg.maxHistory = 1000 * entryOverhead
	s := startScenario(t, w)

	s.sendFor(1, time.Second)
	if size := s.host(1).replica.history.size().total; size > w.cfg.maxHistory/10 {
		t.Errorf("the history has %d bytes, want at most a tenth of MaxHistory", size)
	}

	s.pause(3, 1, 500*time.Millisecond)
	if s.end(); s.counts["restores"] > 0 {
		t.Errorf("the pause has cost %d restores, want none", s.counts["restores"])
	}
}

// Syncing the state takes the joiner longer than StallAfter, while the senders keep the window full.
func TestJoinerIsNotExcludedWhileItsDownloadPauses(t *testing.T) {
	s := newScenario(t, 3)
	s.restart(3)
	joiner := s.host(3)
	s.after = func(h *host, out *serviceOutput) {
		isLast := func(op *diskOp) bool { return op.kind == diskAppend && op.last }
		if i := slices.IndexFunc(out.disk, isLast); h == joiner && i >= 0 {
			op := out.disk[i]
			out.disk = slices.Delete(out.disk, i, i+1)
			h.later(2*time.Second, func() {
				op.err = h.perform(op)
				h.diskDone(h.instant(), op)
			})
		}
	}

	s.wait("the transfer has begun", func() bool { return len(joiner.downloader.downloads) > 0 })
	s.until(3*time.Second, func() bool {
		s.host(2).send(s.host(2).instant(), fabric.ClassAgreed, make([]byte, 1<<10))
		s.host(2).act()
		return joiner.replica.restores > 0
	})
	if number := s.host(1).view.Number; joiner.replica.restores == 0 || number != s.first+1 {
		t.Errorf("%d restores in view %d, want the state to arrive in the second view", joiner.replica.restores, number)
	}
}

// Member 1 has the only state and begins to leave when member 2 joins. Member 2 leaves too, at any point of
// the transfer.
func TestTwoLeaversNeverCountOnEachOther(t *testing.T) {
	for delay := time.Duration(0); delay < 60*time.Millisecond; delay += 4 * time.Millisecond {
		s := newScenario(t, 3)
		s.stateSize = 0
		s.kill(3)
		s.write(1)

		leaving := map[fabric.MemberID]bool{}
		finished := map[fabric.MemberID]bool{}
		s.before = func(h *host) {
			if leaving[h.id] && !finished[h.id] && h.service != nil {
				finished[h.id] = h.departure.checkFinished() == nil
			}
		}

		s.kill(2)
		s.net.Advance(100 * time.Millisecond)
		s.start(2)
		s.wait("member 2 is joining", func() bool { return s.host(2).view != nil })
		leaving[1] = true
		s.net.Advance(delay)
		leaving[2] = true
		s.net.Advance(time.Second)

		if finished[1] == finished[2] {
			t.Errorf("after %v, the members %v have finished, want exactly one", delay, finished)
		}
	}
}

// Member 1 begins to leave just after the only other member with the state has crashed. The cut delivers its
// kindLeaving in a view that still lists that member.
func TestLeaverDoesNotCountOnAMemberThatTheCutExcludes(t *testing.T) {
	s := newScenario(t, 3)
	s.write(1)
	s.restart(3)
	leaver := s.host(1)
	joiner := s.host(3)
	s.wait("member 3 is joining", func() bool { return len(leaver.uploader.uploads) > 0 })

	// Member 2 becomes the donor, so that no upload keeps member 1 from leaving.
	leaver.snapshotErr = errors.New("injected failure")
	s.wait("member 1 is no longer the donor", func() bool { return len(leaver.uploader.uploads) == 0 })
	leaver.snapshotErr = nil
	s.kill(2)

	var deliveredByCut, finished bool
	s.after = func(h *host, _ *serviceOutput) {
		if h != leaver || finished {
			return
		}
		if h.departure.delivered && h.departure.sent.view < h.view.Number {
			deliveredByCut = true
		}

		finished = h.departure.checkFinished() == nil
		if finished && isJoiner(h.roster.joiners, joiner.id) {
			t.Error("member 1 has finished with the last copy of the state")
		}
	}
	leaver.act()

	s.wait("member 1 has finished", func() bool { return finished })
	if !deliveredByCut {
		t.Error("no cut has delivered the message, so the test is ineffective")
	}
	s.end()
}
