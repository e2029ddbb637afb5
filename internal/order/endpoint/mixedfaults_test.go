package endpoint

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/dev/sweep"
)

const (
	// startTime is the initial value of correct clocks. It leaves space for wrong clocks to be
	// hours behind.
	startTime = 12 * time.Hour
	// messagesPerFault is the average number of messages sent between two fault events.
	messagesPerFault = 60
	// recoveryTime bounds the time to form a common view after the faults end. It covers the
	// longest suspicion and a few ballots.
	recoveryTime = 45 * time.Second
)

// mix is a cluster that injects the faults that TestRandomFaultsKeepInvariants lacks: frames dropped after their
// acknowledgement, full event queues, and unsynchronized clocks that jump. A fault lasts until a
// later event undoes it.
type mix struct {
	*cluster
	r            *rand.Rand
	drops        int // one in this many frames is dropped, or none if 0
	dropped      int
	memberFaults []faults // indexed by member ID - 1
	reliable     int      // members up to this ID never lose their disks, and their clocks are never wrong by hours
	cuts         [][2]fabric.MemberID
}

// faults records the active faults of a member.
type faults struct{ dead, ahead bool }

// mixEvent lists the possible events. Each injects a fault into one member or repairs a fault on
// all members.
var mixEvent = []func(*mix, *member){
	(*mix).setDropRate, (*mix).jump, (*mix).changeVoters,
	(*mix).fill, (*mix).empty,
	(*mix).kill, (*mix).revive,
	(*mix).cut, (*mix).healLinks, (*mix).healLinks,
}

func newMix(t testing.TB, n int, seed uint64) *mix {
	r := rand.New(rand.NewPCG(seed, uint64(n)))
	f := sim.Faults{Delay: time.Duration(200+r.IntN(2)*10000) * time.Microsecond, Loss: float64(r.IntN(2)) * r.Float64() * 0.1}
	medium := sim.Medium{Name: "lan", Rate: 1e9, Unsynchronised: true}
	c := newCluster(t, n, sim.Config{Seed: seed, Medium: medium, Faults: f}, Config{Settings: Settings{Window: 16}})
	x := &mix{cluster: c, r: r, memberFaults: make([]faults, n)}
	c.clocksJump, c.epoch = true, 1
	c.drop = func(fabric.MemberID, fabric.MemberID, *fabric.Frame) bool {
		drops := x.drops > 0 && r.IntN(x.drops) == 0
		if drops {
			x.dropped++
		}
		return drops
	}
	for _, m := range c.members {
		c.net.SetClock(m.id, startTime, 0)
	}
	switch r.IntN(3) {
	case 0: // no member needs a final restart to correct its clock
		x.reliable = n
	case 1:
		// Members that lost their disks do not vote, and members whose clocks were hours ahead are
		// rejected. The remaining members must be a majority of every configuration, which is
		// impossible in a group of two.
		if n > 2 {
			x.reliable = n - max(1, (n-2)/2)
			c.wipe = func(id fabric.MemberID) bool { return int(id) > x.reliable && r.IntN(3) == 0 }
		}
	}
	return x
}

// run injects faults for the given length of time and then repairs all of them.
func (x *mix) run(length time.Duration) {
	if !x.until(10*time.Second, x.allInView) {
		x.fail(errV2, "no initial view formed: %s", x.dump())
	}
	number := uint64(0)
	for end := x.net.Now() + length; x.net.Now() < end && x.err == nil; {
		if x.r.IntN(messagesPerFault) == 0 {
			mixEvent[x.r.IntN(len(mixEvent))](x, x.any())
		}
		x.net.Advance(time.Duration(x.r.ExpFloat64() * float64(5*time.Millisecond)))
		if m := x.any(); !x.of(m).dead {
			number++
			_ = m.send(fabric.ClassAgreed+fabric.Class(x.r.IntN(2)), number)
		}
	}
	x.drops = 0
	for _, m := range x.members {
		if x.of(m).ahead { // follow the advice of ErrClockSkew: correct the clock and restart the process
			x.kill(m)
		}
		x.net.SetClock(m.id, startTime, 0)
	}
	x.empty(nil)
	x.clear(x.r)
}

func (x *mix) any() *member { return x.members[x.r.IntN(len(x.members))] }

func (x *mix) of(m *member) *faults { return &x.memberFaults[m.id-1] }

// setDropRate chooses how often frames are dropped after their acknowledgement, which may be never.
func (x *mix) setDropRate(*member) { x.drops = x.r.IntN(3) * 30 }

// fill simulates an application that stops receiving events.
func (x *mix) fill(m *member) { x.setFull(m, true) }

func (x *mix) empty(*member) {
	for _, m := range x.members {
		x.setFull(m, false)
	}
}

func (x *mix) setFull(m *member, full bool) {
	if !x.of(m).dead {
		m.driver.endpoint.SetFull(m.now(), full)
		m.act()
	}
}

func (x *mix) kill(m *member) {
	x.net.Kill(m.id)
	x.of(m).dead = true
}

// revive restarts all crashed members, and corrects each of their clocks with probability 1/2.
func (x *mix) revive(*member) {
	for i, p := range x.memberFaults {
		if !p.dead {
			continue
		}
		if x.r.IntN(2) == 0 {
			x.net.SetClock(fabric.MemberID(i+1), startTime, 0)
			p.ahead = false
		}
		p.dead = false
		x.memberFaults[i] = p
		x.join(i)
	}
}

// cut cuts a link, in one direction or in both.
func (x *mix) cut(m *member) {
	o := x.any()
	if o == m {
		return
	}
	x.cuts = append(x.cuts, [2]fabric.MemberID{m.id, o.id})
	x.net.Cut(m.id, o.id)
	if x.r.IntN(2) == 0 {
		x.cuts = append(x.cuts, [2]fabric.MemberID{o.id, m.id})
		x.net.Cut(o.id, m.id)
	}
}

func (x *mix) healLinks(*member) {
	for _, c := range x.cuts {
		x.net.Restore(c[0], c[1])
	}
	x.cuts = nil
}

// jump makes a clock wrong, temporarily or permanently, either by less than MaxClockSkew or by
// hours.
func (x *mix) jump(m *member) {
	if x.of(m).dead {
		return
	}
	by := time.Duration(x.r.IntN(100)-50) * time.Minute
	if x.r.IntN(4) == 0 && int(m.id) > x.reliable {
		by, x.of(m).ahead = time.Duration(x.r.IntN(20)-10)*time.Hour, true
	}
	x.net.SetClock(m.id, startTime+by, 0)
	if x.r.IntN(2) == 0 {
		x.net.After(time.Duration(x.r.IntN(500))*time.Millisecond, func() { x.net.SetClock(m.id, startTime, 0) })
	}
}

// changeVoters occasionally applies a random configuration.
func (x *mix) changeVoters(*member) {
	if n := len(x.members); n > 3 && x.r.IntN(3) == 0 {
		x.configure(x.r.Perm(n)[:n-x.r.IntN(2)])
	}
}

// This test is like TestRandomFaultsKeepInvariants and uses the same flags, but drops acknowledged
// frames, fills event queues and makes clocks jump.
func TestDropsFullQueuesAndClockJumpsKeepInvariants(t *testing.T) {
	for _, n := range sweep.Size([]int{2, 3, 4, 5}, []int{2, 3, 4, 5, 7}) {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			var sum struct{ views, delivered, lost, configs, dropped, ahead int }
			for seed := *stormSeed; seed < *stormSeed+uint64(*storms); seed++ {
				x := newMix(t, n, seed)
				x.run(30 * time.Second)
				x.checkRecovery(recoveryTime)
				if x.err != nil {
					t.Fatalf("seed %d: %v", seed, x.err)
				}
				sum.views, sum.delivered, sum.lost = sum.views+x.counts.views, sum.delivered+x.counts.delivered, sum.lost+x.counts.lost
				sum.configs, sum.dropped, sum.ahead = sum.configs+x.counts.configs, sum.dropped+x.dropped, sum.ahead+x.counts.ahead
			}
			t.Logf("%+v", sum)
			if sum.delivered == 0 || sum.views < *storms*n || sum.dropped == 0 {
				t.Errorf("test is ineffective: too few deliveries, view changes or drops: %+v", sum)
			}
		})
	}
}

// TestMixedFaultRegressionSeedsPass replays seeds that once exposed a bug.
func TestMixedFaultRegressionSeedsPass(t *testing.T) {
	for _, v := range []struct {
		what    string
		members int
		seed    uint64
	}{
		{"a frame for the cut is routed through its original sender", 3, 25},
		{"one of two members must adopt the other's time twice", 2, 194},
		{"one of five members must adopt the others' time twice", 5, 259},
		{"a member accepts a wrong clock because its own was once further ahead", 4, 175},
	} {
		x := newMix(t, v.members, v.seed)
		x.run(30 * time.Second)
		if x.checkRecovery(recoveryTime); x.err != nil {
			t.Errorf("%s: %v", v.what, x.err)
		}
	}
}

// This negative control plants a bug that appears only when frames are dropped after their
// acknowledgement.
func TestMixedFaultsDetectMissingRetransmission(t *testing.T) {
	for seed := uint64(1); seed < 30; seed++ {
		x := newMix(expectedFailure{t}, 2, seed)
		x.tamperActions = func(m *member, _ *Actions) { // never retransmit an acknowledged frame
			for _, p := range m.driver.endpoint.peers {
				p.stall.cutLag.repairedAt = x.net.Now() + time.Hour
				for k := range p.stall.lags {
					p.stall.lags[k].resentAt = x.net.Now() + time.Hour
					p.stall.lags[k].resent = 1
				}
			}
		}
		x.run(30 * time.Second)
		x.checkRecovery(recoveryTime)
		if errors.Is(x.err, errV2) || errors.Is(x.err, errLoss) {
			return
		}
		if x.err != nil {
			t.Fatalf("seed %d failed with %v, want %v or %v", seed, x.err, errV2, errLoss)
		}
	}
	t.Error("the planted bug was not detected")
}
