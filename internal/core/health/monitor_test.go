package health

import (
	"fmt"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

func TestIncidentIsAttributedToItsMemberAndClearsAfterwards(t *testing.T) {
	for _, tc := range []struct {
		name      string
		inject    func(m *member)
		want      Symptoms
		drains    bool
		transfers bool
		needsLoad bool
	}{
		{name: "hung disk", inject: func(m *member) { m.frozen = true }, want: DiskHung, drains: true},
		{name: "100 ms syncs", inject: func(m *member) { m.syncTime = 100 * ms }, want: DiskSlow, drains: true, transfers: true},
		{name: "300 ms syncs", inject: func(m *member) { m.syncTime = 300 * ms }, want: DiskSlow, drains: true, transfers: true},
		{name: "defragmentation", inject: func(m *member) { m.defragmenting = true }, want: Defragmenting, drains: true},
		{name: "damage", inject: func(m *member) { m.damaged = true }, want: DamagedData, drains: true, transfers: true},
		{name: "stalled apply", inject: func(m *member) { m.applyStopped = true }, want: ApplyStalled, drains: true, needsLoad: true},
		{name: "cut", inject: func(m *member) { m.cut = true }, want: CutOff, drains: true},
		{name: "CPU limit", inject: func(m *member) { m.quota = 10 * ms }, want: StarvedOfCPU},
		{name: "outgoing loss", inject: func(m *member) { m.lossOut = 0.15 }, want: LossyLink},
		{name: "incoming loss", inject: func(m *member) { m.lossIn = 0.15 }, want: LossyLink},
	} {
		for _, voters := range []int{3, 5} {
			for _, idle := range []bool{false, true} {
				if idle && tc.needsLoad {
					continue
				}

				t.Run(fmt.Sprintf("%s/%d voters/idle=%v", tc.name, voters, idle), func(t *testing.T) {
					c := newCluster(t, voters)
					c.idle = idle
					sick := c.members[0]

					tc.inject(sick)
					c.within(5*time.Second, "a peer names the cause", func() bool {
						seen := c.members[1].Members()[1]
						if tc.want == CutOff {
							return seen.Unreachable && sick.Own().Cause() == CutOff
						}
						return seen.Cause() == tc.want && seen.Impaired.Has(tc.want)
					})

					c.run(5 * time.Second)
					if own := sick.Own(); own.Cause() != tc.want || own.Draining != tc.drains {
						t.Errorf("the member's account is %+v", own)
					}
					if wanted := sick.everWanted != 0; wanted != tc.transfers {
						t.Errorf("it wanted a transfer for %b", sick.everWanted)
					}
					for _, m := range c.members[1:] {
						if m.everHad != 0 {
							t.Errorf("the healthy member %d had the symptoms %b", m.id, m.everHad)
						}
					}

					sick.repair()
					c.within(8*time.Second, "all are healthy again", c.allHealthy)
				})
			}
		}
	}
}

func (m *member) repair() {
	m.syncTime = 2 * ms
	m.frozen = false
	m.applyStopped = false
	m.defragmenting = false
	m.damaged = false
	m.quota = 0
	m.cut = false
	m.lossOut = 0
	m.lossIn = 0
}

func TestNothingMovesIfAllDisksFreezeOneAfterAnother(t *testing.T) {
	// The skews cover a leader that freezes first, so that its followers have nothing to write.
	for _, skew := range []time.Duration{0, 20 * ms, 70 * ms, 150 * ms} {
		for _, followersIdle := range []bool{false, true} {
			c := newCluster(t, 3)
			c.idle = followersIdle
			c.members[0].write(c.now)
			for _, m := range c.members {
				m.frozen = true
				c.run(skew)
			}

			c.run(4 * time.Second)
			for _, m := range c.members {
				if m.Own().Cause() != DiskHung {
					t.Errorf("skew %v: member %d reports %+v", skew, m.id, m.Own())
				}
			}

			for _, m := range c.members {
				m.frozen = false
				c.run(2 * skew)
			}
			c.within(5*time.Second, "all are healthy again", c.allHealthy)
			c.wantNothingMoved()
		}
	}
}

func TestNothingMovesIfAllMembersShareTheFault(t *testing.T) {
	for name, tc := range map[string]struct {
		inject func(*member)
		idle   bool
		want   Symptoms
	}{
		"slow disks":           {inject: func(m *member) { m.syncTime = 300 * ms }, want: DiskSlow},
		"slow and idle disks":  {inject: func(m *member) { m.syncTime = 300 * ms }, want: DiskSlow, idle: true},
		"an expensive request": {inject: func(m *member) { m.applyStopped = true }, want: ApplyStalled},
		"a CPU limit":          {inject: func(m *member) { m.quota = 20 * ms }, want: StarvedOfCPU},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3)
			for _, m := range c.members {
				c.idle = tc.idle
				tc.inject(m)
			}

			c.run(20 * time.Second)
			for _, m := range c.members {
				if own := m.Own(); own.Cause() != tc.want || own.Impaired != 0 {
					t.Errorf("member %d reports %+v", m.id, own)
				}
				m.repair()
			}
			c.within(8*time.Second, "all are healthy again", c.allHealthy)
			c.wantNothingMoved()
		})
	}
}

func TestSlightlySlowerDiskIsReportedButNotImpaired(t *testing.T) {
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.syncTime = 30 * ms
	}
	c.run(time.Second)

	c.members[0].syncTime = 60 * ms
	c.run(10 * time.Second)
	if own := c.members[0].Own(); own.Cause() != DiskSlow {
		t.Errorf("the member reports %+v", own)
	}
	c.wantNothingMoved()
}

func TestPeerWithoutSamplesIsNoEvidenceOfAFasterDisk(t *testing.T) {
	c := newCluster(t, 3)
	c.idle = true
	for _, m := range c.members {
		m.syncTime = 80 * ms
	}
	c.run(10 * time.Second)

	for _, m := range c.members[1:] {
		m.defragmenting = true
		c.run(500 * ms)
		m.defragmenting = false
	}
	c.run(10 * time.Second)
	if m := c.members[0]; m.everDrained || m.everWanted != 0 {
		t.Errorf("the member has drained (%v) or wanted a transfer (%b)", m.everDrained, m.everWanted)
	}
}

func TestImpairmentEndsWhenThePeersAreAlmostAsSlow(t *testing.T) {
	c := newCluster(t, 3)
	m := c.members[0]
	m.syncTime = 55 * ms
	c.within(5*time.Second, "the member drains", func() bool { return m.Own().Draining })

	c.members[1].syncTime = 45 * ms
	c.within(time.Second, "it serves again", func() bool { return !m.Own().Draining })
}

// Invariant N1.
func TestMemberDrainsOnlyWhileAMajorityIsHealthier(t *testing.T) {
	for name, second := range map[string]func(*member){
		"is down":     func(m *member) { m.cut = true },
		"hangs":       func(m *member) { m.frozen = true },
		"defragments": func(m *member) { m.defragmenting = true },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t, 3)
			first := c.members[0]
			first.frozen = true
			c.within(time.Second, "the member drains", func() bool { return first.Own().Draining })

			second(c.members[1])
			c.within(time.Second, "it serves again", func() bool { return !first.Own().Draining })
			if own := c.members[1].Own(); own.Draining && own.Cause() != CutOff {
				t.Errorf("the second member drains too: %+v", own)
			}
		})
	}
}

func TestHungMemberDrainsAmongSlowDisks(t *testing.T) {
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.syncTime = 60 * ms
	}
	c.run(5 * time.Second)

	c.members[0].frozen = true
	c.within(time.Second, "the member drains", func() bool { return c.members[0].Own().Draining })
}

// Invariant N2.
func TestPauseCausesNoSymptom(t *testing.T) {
	for _, pause := range []time.Duration{300 * ms, time.Second, 10 * time.Second} {
		c := newCluster(t, 3)
		m := c.members[0]
		m.write(c.now)
		m.paused = true
		m.cut = true // It has not read the rows yet when it resumes.
		m.frozen = true
		c.run(pause)

		m.paused = false
		c.run(50 * ms)
		m.repair()
		c.run(5 * time.Second)
		if m.everHad != 0 {
			t.Errorf("a pause of %v caused the symptoms %b", pause, m.everHad)
		}
	}
}

// Invariants N2 and N3.
func TestStarvedMemberIsNotBlamedForItsDisk(t *testing.T) {
	c := newCluster(t, 3)
	m := c.members[0]
	m.quota = 10 * ms
	m.syncTime = 20 * ms // Every sync now spans the time in which the member is throttled.

	c.run(20 * time.Second)
	if m.everHad != StarvedOfCPU {
		t.Errorf("the member had the symptoms %b", m.everHad)
	}
	c.wantNothingMoved()
}

func TestMemberThatReceivesNoEntriesIsBehindUnlessItsLinkExplainsThat(t *testing.T) {
	for loss, want := range map[float64]Symptoms{0: ApplyStalled, 0.15: LossyLink} {
		c := newCluster(t, 3)
		m := c.members[0]
		m.lossIn = loss
		c.run(5 * time.Second)

		m.uninformed = true
		c.run(2 * time.Second)
		if own := m.Own(); m.everHad != want || own.Lag < 150 {
			t.Errorf("with a loss of %v, the member had the symptoms %b and reports %+v", loss, m.everHad, own)
		}
	}
}

func TestOnePeerCannotMakeAMemberSeemBehind(t *testing.T) {
	c := newCluster(t, 3)
	byzantine := c.members[2]
	byzantine.applyStopped = true
	byzantine.applied = 1 << 60

	c.run(5 * time.Second)
	if had := c.members[0].everHad; had != 0 {
		t.Errorf("the healthy member had the symptoms %b", had)
	}
}

func TestOnlySteadyOrWaitingWritesNeedFrequentUpdates(t *testing.T) {
	for name, tc := range map[string]struct {
		local Local
		want  time.Duration
	}{
		"a lone write":    {Local{Committed: 11, Applied: 11}, maxIdleInterval},
		"steady writes":   {Local{Committed: 16, Applied: 16}, busyInterval},
		"a waiting entry": {Local{Committed: 11, Applied: 10}, busyInterval},
	} {
		m := New(Config{Self: 1}, 0)
		for m.Deadline() < time.Minute {
			m.Update(m.Deadline(), &Local{Committed: 10, Applied: 10})
		}

		now := m.Deadline()
		if m.Update(now, &tc.local); m.Deadline()-now != tc.want {
			t.Errorf("after %s, the next update is due in %v, want %v", name, m.Deadline()-now, tc.want)
		}
	}
}

func TestMemberCannotApplyUntilItAppliesAnEntryInTime(t *testing.T) {
	m := New(Config{Self: 1}, 0)
	local := Local{Committed: 10, Applied: 10}
	after := func(d time.Duration) bool {
		for end := m.Deadline() + d; m.Deadline() <= end; {
			m.Update(m.Deadline(), &local)
		}
		return m.CannotApply()
	}

	if after(time.Second) {
		t.Error("an idle member cannot apply")
	}
	local.Committed = 20
	if after(MaxApplyDelay) || !after(0) {
		t.Error("the limit is not MaxApplyDelay")
	}

	local = Local{Committed: 30, Applied: 20}
	if !after(0) {
		t.Error("a member with a backlog can apply")
	}
	local = Local{Committed: 40, Applied: 30}
	if after(0) {
		t.Error("a member that has applied an entry in time cannot apply")
	}

	local = Local{Committed: 40, Applied: 40, Locked: true}
	if !after(0) {
		t.Error("a member with a locked database can apply")
	}
}

func TestStockPeersAreHeardButNotCompared(t *testing.T) {
	c := newCluster(t, 3)
	c.members[1].stock = true
	c.members[2].stock = true
	m := c.members[0]
	c.run(2 * time.Second)

	m.syncTime = 200 * ms
	c.run(10 * time.Second)
	if peer := m.Members()[1]; m.everHad != DiskSlow || peer.Unreachable || peer.Measured {
		t.Errorf("the member had the symptoms %b, and sees %+v", m.everHad, peer)
	}
	c.wantNothingMoved()
}

func TestFollowerThatHearsOnlyItsLeaderIsNotCutOff(t *testing.T) {
	c := newCluster(t, 5)
	m := c.members[0]
	m.cut = true
	for range 30 {
		m.Heard(c.now, 2, true)
		c.run(100 * ms)
	}

	if m.everHad != 0 {
		t.Errorf("the member had the symptoms %b", m.everHad)
	}
}

func TestRaisedElectionTimeoutDelaysDrainingAndTransfers(t *testing.T) {
	c := newCluster(t, 3, func(cfg *Config) { cfg.ElectionTimeout = 5 * time.Second })
	m := c.members[0]

	m.frozen = true
	c.run(3 * time.Second)
	m.repair()
	c.run(time.Second)
	m.cut = true
	c.run(3 * time.Second)
	m.repair()
	c.run(time.Second)
	c.wantNothingMoved()

	m.syncTime = 100 * ms
	c.run(14 * time.Second)
	if m.everWanted != 0 {
		t.Error("the member wanted a transfer within three election timeouts")
	}
	c.within(3*time.Second, "it wants a transfer", func() bool { return m.TransferCause() == DiskSlow })
}

func TestIdleMemberRarelyProbesAndPublishes(t *testing.T) {
	for _, syncTime := range []time.Duration{2 * ms, 300 * ms} {
		c := newCluster(t, 3)
		c.idle = true
		for _, m := range c.members {
			m.syncTime = syncTime
		}
		c.run(10 * time.Second)

		m := c.members[0]
		m.probes = 0
		m.broadcasts = 0
		c.run(time.Minute)
		if m.probes > 30 || m.broadcasts > 600 {
			t.Errorf("syncs of %v: got %d probes and %d rows in a minute", syncTime, m.probes, m.broadcasts)
		}
	}
}

func FuzzSectionSurvivesARoundTrip(f *testing.F) {
	r := report{
		Account:      Account{Symptoms: DiskSlow, Draining: true, Applied: 7, Sync: 3 * ms, Loss: 0.15, LossyPeer: 2},
		doubtsLinks:  true,
		sendsLossily: 3,
	}
	value := r.append(nil)[fabric.SectionHeaderLen:]
	if got, err := parseReport(value); err != nil || got != r {
		f.Fatalf("got %+v (%v), want %+v", got, err, r)
	}
	f.Add(value)
	f.Add(value[1:])

	f.Fuzz(func(t *testing.T, value []byte) {
		first, err := parseReport(value)
		if err != nil {
			return
		}
		second, err := parseReport(first.append(nil)[fabric.SectionHeaderLen:])
		if err != nil || second != first {
			t.Errorf("got %+v (%v), want %+v", second, err, first)
		}
	})
}

func TestBlockedMemberIsImpairedAndThenChangesNoProbes(t *testing.T) {
	const length = 10 * idleProbeInterval
	c := newCluster(t, 3)
	c.idle = true

	// The peers' probes are out of phase, so they prove nothing together unless they are asked.
	c.run(idleProbeInterval / 2)
	c.members[0].write(c.now)
	c.run(length)

	blocked := c.members[2]
	blocked.blocked = true
	c.within(2*stuckAfter, "the blocked member should not lead", blocked.ShouldNotLead)
	c.run(2 * stuckAfter)
	for _, m := range c.members {
		m.probes = 0
	}

	c.run(length)
	if cause := blocked.Own().Cause(); cause != DiskHung || !blocked.ShouldNotLead() {
		t.Errorf("the blocked member has the cause %v, want DiskHung to impair it", cause)
	}
	for _, m := range c.members {
		if m.probes < 8 || m.probes > 10 {
			t.Errorf("member %v has probed its disk %d times in %v, want every %v", m.id, m.probes, length, idleProbeInterval)
		}
	}
}
