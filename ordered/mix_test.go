package ordered

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
)

const (
	// startTime is what right clocks show at first, so that others can be hours behind.
	startTime = 12 * time.Hour
	// messagesPerFault is how many messages are sent for each fault.
	messagesPerFault = 60
	// recoveryTime is how long members may take to be in one view after a mix: the longest
	// suspicion, and some ballots.
	recoveryTime = 45 * time.Second
)

// mix has the faults that TestStorms lacks: frames that are dropped after their ack, members that
// are full, and clocks that are not synchronised and jump. A fault lasts until something else
// happens to the same members.
type mix struct {
	*cluster
	r            *rand.Rand
	drops        int // one frame in so many is dropped; 0: none
	dropped      int
	memberFaults []faults // by member
	reliable     int      // the first ones keep their disks, and have clocks that are never wrong by hours
	cuts         [][2]fabric.MemberID
}

// faults is what is wrong with a member.
type faults struct{ dead, ahead bool }

// mixEvent is what happens in a mix: a fault of one member, or a repair of all.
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
	c := newCluster(t, n, sim.Config{Seed: seed, Medium: medium, Faults: f}, EndpointConfig{Settings: Settings{Window: 16}})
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
	case 0: // nobody has to start again in the end, for its clock
		x.reliable = n
	case 1:
		// Members that lost their disks do not vote, and the others do not believe one whose clock
		// was hours ahead. The rest is a majority of each configuration. Of two members both are
		// needed.
		if n > 2 {
			x.reliable = n - max(1, (n-2)/2)
			c.wipe = func(id fabric.MemberID) bool { return int(id) > x.reliable && r.IntN(3) == 0 }
		}
	}
	return x
}

// run has the faults happen, and ends them.
func (x *mix) run(length time.Duration) {
	if !x.until(10*time.Second, x.allInView) {
		x.fail(errV2, "there is no first view: %s", x.dump())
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
		if x.of(m).ahead { // as ErrAhead says: set it, and start its process again
			x.kill(m)
		}
		x.net.SetClock(m.id, startTime, 0)
	}
	x.empty(nil)
	x.clear(x.r)
}

func (x *mix) any() *member { return x.members[x.r.IntN(len(x.members))] }

func (x *mix) of(m *member) *faults { return &x.memberFaults[m.id-1] }

// setDropRate has ports ack frames that nobody takes, or ends that.
func (x *mix) setDropRate(*member) { x.drops = x.r.IntN(3) * 30 }

// fill stops a member's program from receiving.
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

// revive starts a dead member again, with or without setting its clock.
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

// jump sets a clock wrong, for a moment or for good: by less than MaxAhead, or by hours.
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

// changeVoters changes the voters.
func (x *mix) changeVoters(*member) {
	if n := len(x.members); n > 3 && x.r.IntN(3) == 0 {
		x.configure(x.r.Perm(n)[:n-x.r.IntN(2)])
	}
}

// TestMixes is like TestStorms, with the same flags, for a mix.
func TestMixes(t *testing.T) {
	for _, n := range []int{2, 3, 4, 5, 7} {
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
				t.Errorf("the mix did not do anything: %+v", sum)
			}
		})
	}
}

// TestMixedFaultRegressionSeedsPass keeps mixes that found a fault.
func TestMixedFaultRegressionSeedsPass(t *testing.T) {
	for _, v := range []struct {
		what    string
		members int
		seed    uint64
	}{
		{"a frame for the cut goes by way of its own sender", 3, 25},
		{"one of two members has to follow the other's time twice", 2, 194},
		{"so has one of five", 5, 259},
		{"a member believes a wrong clock, as its own was once further ahead", 4, 175},
	} {
		x := newMix(t, v.members, v.seed)
		x.run(30 * time.Second)
		if x.checkRecovery(recoveryTime); x.err != nil {
			t.Errorf("%s: %v", v.what, x.err)
		}
	}
}

// TestMixedFaultsDetectMissingRetransmission: a bug that shows only when frames are dropped after their ack is found.
func TestMixedFaultsDetectMissingRetransmission(t *testing.T) {
	for seed := uint64(1); seed < 30; seed++ {
		x := newMix(expectedFailure{t}, 2, seed)
		x.tamperActions = func(m *member, _ *Actions) { // nothing is sent again that was acked
			for _, p := range m.driver.endpoint.peers {
				p.stall.repairedAt = x.net.Now() + time.Hour
				for k := range p.stall.lags {
					p.stall.lags[k].resentAt = x.net.Now()
				}
			}
		}
		x.run(30 * time.Second)
		x.checkRecovery(recoveryTime)
		if errors.Is(x.err, errV2) || errors.Is(x.err, errLoss) {
			return
		}
		if x.err != nil {
			t.Fatalf("seed %d is caught as %v, want %v or %v", seed, x.err, errV2, errLoss)
		}
	}
	t.Error("not caught")
}
