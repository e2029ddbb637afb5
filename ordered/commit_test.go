//go:build !race

package ordered

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/dev/sweep"
)

// hangLogs withholds the writes to the logs of some members until the returned function is called.
func (s scenario) hangLogs(ids ...fabric.MemberID) (resume func()) {
	var withheld []func()
	s.after = func(h *host, out *serviceOutput) {
		if w := out.logWrite; w != nil && slices.Contains(ids, h.id) {
			withheld = append(withheld, func() { h.writeLog(w) })
			out.logWrite = nil
		}
	}

	return func() {
		s.after = nil
		for _, write := range withheld {
			write()
		}
	}
}

func TestMessageWaitsForEveryDiskUntilAHungOneIsExcluded(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	resume := s.hangLogs(3)
	start := s.net.Now()
	s.host(1).sendSmall()

	s.wait("the message is acknowledged or delivered", func() bool {
		return s.host(1).acknowledged > 0 || s.host(2).app.count > 0
	})
	if s.host(2).rank(3) >= 0 {
		t.Error("the message was committed although a member of the view has not synced it")
	}
	if waited := s.net.Now() - start; waited > 1200*time.Millisecond || !s.host(3).warned("check its disk")() {
		t.Errorf("the group waited for %v with the warnings %v, want StallAfter and a warning", waited, s.host(3).warnings)
	}

	s.net.Advance(5 * time.Second)
	if number := s.host(1).view.Number; number != s.first+1 {
		t.Errorf("the group is in view %d, want the member to stay out of the second view", number)
	}
	resume()
	s.end()
}

func TestNobodyIsExcludedWhileAllDisksHang(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	resume := s.hangLogs(1, 2, 3)
	s.sendFor(1, 5*time.Second)
	if pending := s.host(1).commits.pending; pending != s.endpoint.Window {
		t.Errorf("%d messages are pending, want one window of %d", pending, s.endpoint.Window)
	}

	resume()
	if s.end(); s.host(1).view.Number != s.first {
		t.Errorf("the group is in view %d, want the first", s.host(1).view.Number)
	}
}

func TestMessagesShareSyncs(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	h := s.host(1)
	before := h.replica.log.writes
	for range 10 {
		h.sendSmall()
	}

	if s.end(); h.acknowledged != 10 || h.replica.log.writes-before > 3 {
		t.Errorf("%d messages took %d writes, want 10 and at most 3", h.acknowledged, h.replica.log.writes-before)
	}
}

func TestMemberStopsIfItCannotWrite(t *testing.T) {
	for want, fault := range map[string]func(*host){
		"write the log":    func(h *host) { h.logErr = syscall.ENOSPC },
		"write a snapshot": func(h *host) { h.snapshotErr = syscall.ENOSPC },
	} {
		s := newScenarioWithMode(t, 3, modeDurable)
		fault(s.host(3))
		s.sendFor(1, time.Second)

		err := s.host(3).failure
		if !errors.Is(err, syscall.ENOSPC) || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("the member failed with %v, want ENOSPC and %q", err, want)
		}
	}
}

// Only member 3 of the last view {3, 4, 5} returns.
func TestAnyMajorityOfTheVotersRestartsTheGroup(t *testing.T) {
	s := newScenarioWithMode(t, 5, modeDurable)
	s.kill(1, 2)
	s.write(5)
	s.kill(3, 4, 5)
	s.start(1, 2, 3)
	s.write(1)
	s.end()
}

// Members 1 and 2 have a message that member 3 lacks. Member 2 loses its disk, regains its vote, and
// restarts before it has the log again. Together with member 3 it is then a majority without the message.
func TestStaleLogsDoNotRestartTheGroup(t *testing.T) {
	run := func(plant func(*host)) scenario {
		s := newScenarioWithMode(t, 3, modeDurable)
		s.kill(3)
		s.write(1)

		s.kill(2)
		s.disks[1] = newSimDisk()
		s.before = plant
		s.after = func(_ *host, out *serviceOutput) { out.archives = nil }
		s.start(2, 3)
		s.wait("both have joined", func() bool { return len(s.host(1).uploader.uploads) > 0 && len(s.host(1).view.Members) == 3 })
		s.net.Advance(100 * time.Millisecond)

		s.after = nil
		s.kill(1)
		s.restart(2, 3)
		s.sendFor(3, 3*time.Second)
		return s
	}

	s := run(nil)
	if s.host(3).acknowledged > 0 || !s.host(3).warned("the voters [1 2] are absent or have lost")() {
		t.Errorf("%d messages were acknowledged with the warnings %v, want the group to wait",
			s.host(3).acknowledged, s.host(3).warnings)
	}
	s.start(1)
	s.end()

	control := run(func(h *host) { h.replica.log.intact = true })
	if !errors.Is(control.err, errG5) {
		t.Errorf("with a lost log that counts as intact, the checker reports %v, want %v", control.err, errG5)
	}
}

func TestCommitsContinueWhileAMemberCatchesUp(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	s.kill(3)
	s.sendFor(1, time.Second)
	s.start(3)
	s.host(3).stuck = true // Its Restore does not return.
	s.wait("the member has the state", func() bool { return s.host(3).replica.restores == 1 })

	before := s.host(1).acknowledged
	s.sendFor(1, 500*time.Millisecond)
	if got := s.host(1).acknowledged - before; got < 100 || s.host(1).rank(3) < 0 {
		t.Errorf("%d messages were acknowledged in the view %v, want at least 100 with all members",
			got, s.host(1).view.Members)
	}

	s.host(3).stuck = false
	s.end()
}

// A member that is catching up could be the only one to stay in the view, and its cut would then end
// the history.
func TestNothingIsCommittedThatAMemberWhichIsCatchingUpLacks(t *testing.T) {
	w := newServiceSim(t, 3, sim.Config{Seed: 1, Faults: sim.Faults{Delay: time.Millisecond}}, modeDurable)
	w.endpoint.Detector.SuspectAfter = time.Second
	s := startScenario(t, w)
	s.after = func(_ *host, out *serviceOutput) { out.archives = nil }
	s.restart(3)
	s.wait("the member is joining", func() bool { return len(s.host(1).uploader.uploads) > 0 })
	s.net.Advance(50 * time.Millisecond)

	// The member receives nothing, but its promises follow the clock.
	s.net.Cut(1, 3)
	s.net.Cut(2, 3)
	s.host(1).sendSmall()
	s.net.Advance(100 * time.Millisecond)

	synced := s.host(1).replica.log.synced
	if synced.index != 1 || s.host(1).acknowledged > 0 {
		t.Errorf("the sender has synced %v and has %d acknowledgements, want one message and none",
			synced, s.host(1).acknowledged)
	}
}

func TestReturningMemberWhoseDiskStillHangsLeavesAgain(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	s.write(1)
	s.hangLogs(3)
	s.restart(3)
	s.sendFor(1, 3*time.Second)
	if s.host(1).rank(3) >= 0 || !s.host(3).warned("check its disk")() {
		t.Errorf("the view is %v and the warnings are %v, want member 3 to withdraw", s.host(1).view.Members, s.host(3).warnings)
	}
}

func TestLostDirectReportsAreRepeated(t *testing.T) {
	s := newScenarioWithMode(t, 3, modeDurable)
	before := s.host(1).view.Number
	s.after = func(h *host, out *serviceOutput) {
		if h.id == 3 {
			out.packets = nil
		}
	}

	s.host(1).sendSmall()
	s.wait("member 3 has seen the commit", func() bool { return s.host(3).app.count == 1 })
	s.net.Advance(100 * time.Millisecond)
	if s.host(1).acknowledged > 0 {
		t.Fatal("the message was acknowledged without the report of member 3")
	}

	s.after = nil
	s.end()
	if number := s.host(1).view.Number; number != before {
		t.Errorf("the group is in view %d, want %d", number, before)
	}
}

// messageCost returns how many rows and frames arrive for each message, including heartbeats, if n members take
// turns in sending one message at a time.
func messageCost(t *testing.T, n int, mode mode) (rows, frames int) {
	const messages = 16
	faults := sim.Faults{Delay: 100 * time.Microsecond}
	w := newServiceSim(t, n, sim.Config{Seed: 1, Faults: faults}, mode)
	w.cfg.maxHistory = defaultMaxHistory
	s := startScenario(t, w)

	clear(s.counts)
	for i := range messages {
		h := s.hosts[i%n]
		if _, err := h.send(h.instant(), fabric.ClassAgreed, nil); err != nil {
			t.Fatal(err)
		}
		h.act()
		s.net.Advance(20 * time.Millisecond)
	}

	if len(s.acknowledged) != messages {
		t.Fatalf("%d messages were acknowledged, want %d", len(s.acknowledged), messages)
	}
	return s.counts["rows"] / messages, s.counts["frames"] / messages
}

func TestDurabilityCostsOneReportForEachPairOfMembers(t *testing.T) {
	for _, n := range sweep.Size([]int{3, 5, 8}, []int{3, 5, 8, 16}) {
		volatileRows, volatileFrames := messageCost(t, n, modeVolatile)
		rows, frames := messageCost(t, n, modeDurable)
		t.Logf("%d members: volatile %d rows and %d frames, durable %d and %d",
			n, volatileRows, volatileFrames, rows, frames)

		pairs := n * (n - 1)
		if extra := rows + frames - volatileRows - volatileFrames; extra > pairs*3/2 {
			t.Errorf("durability costs %d members %d rows and frames, want about %d", n, extra, pairs)
		}
	}
}
