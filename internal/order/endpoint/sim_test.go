package endpoint

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/sim"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// settleTime is how long all members must stay in the same view for the view to count as stable.
const settleTime = 2 * time.Second

var errV2 = errors.New("V2: views did not converge although all members are healthy")

// cluster runs a set of endpoints on a simulated fabric in virtual time. Each member has a
// simulated disk.
type cluster struct {
	*world
	net        *sim.Network
	members    []*member
	cfg        Config
	counts     struct{ views, delivered, refused, kills, lost, configs, ahead int }
	epoch      uint64
	recoveries uint64
	wipe       func(fabric.MemberID) bool // reports whether a restarting member loses its disk
	clocksJump bool                       // ErrClockSkew is expected and does not fail the test
	// Hooks for planting bugs and observing the members.
	tamperActions func(*member, *Actions)
	ignoreLosses  bool // do not report lost frames to the endpoint
	drop          func(from, to fabric.MemberID, f *fabric.Frame) bool
	onEvent       func(*member, Event)
	config        func(fabric.MemberID) viewchange.Config // if nil, all members are voters
}

// member is one simulated process and its disk, which survives restarts.
type member struct {
	*node
	c       *cluster
	id      fabric.MemberID
	port    *sim.Port
	driver  *Driver
	armed   time.Duration // the deadline of the newest timer
	wiped   bool          // the member lost its disk
	writing bool          // queue[0] is being written
	queue   [][]byte      // states to be written to disk
	acting  bool          // act is running
}

func (m *member) now() Instant { return Instant{Mono: m.c.net.Now(), Clock: m.port.Now()} }

func newCluster(t testing.TB, n int, cfg sim.Config, ecfg Config) *cluster {
	c := newClusterOf(t, n, cfg, ecfg)
	for i := range n {
		c.join(i)
	}
	return c
}

// newClusterOf returns a cluster in which no member has started yet.
func newClusterOf(t testing.TB, n int, cfg sim.Config, ecfg Config) *cluster {
	c := &cluster{world: newWorldOf(n), cfg: ecfg}
	c.window = ecfg.withDefaults().Window
	cfg.Restart = func(id fabric.MemberID, _ uint64) fabric.Handler {
		c.counts.kills++
		m := c.newProcess(int(id - 1))
		c.net.After(0, func() { m.ready() })
		return m
	}

	var err error
	c.net, err = sim.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	c.net.LogSeed(t)

	for i := range n {
		c.members = append(c.members, &member{c: c, id: fabric.MemberID(i + 1)})
	}
	return c
}

func (c *cluster) join(i int) {
	m := c.newProcess(i)
	p, err := c.net.Join(m.id, m)
	if err != nil {
		panic(err)
	}
	m.attach(p)
}

// newProcess creates the next incarnation of a member, without a port.
func (c *cluster) newProcess(i int) *member {
	was := c.members[i]
	m := &member{c: c, id: was.id}
	var disk []byte
	if was.node != nil {
		disk = was.disk
	}

	m.wiped = was.wiped && disk == nil
	if c.wipe != nil && c.wipe(m.id) {
		disk = nil
		m.wiped = true
		c.counts.lost++
	}

	m.node = &node{disk: disk}
	c.members[i] = m
	c.nodes[i] = m.node
	return m
}

// attach starts the member's endpoint on p, from the state on its disk.
func (m *member) attach(p *sim.Port) {
	m.port = p
	cfg := m.c.cfg
	cfg.Settings.Settings = viewchange.Settings{
		Self:           m.id,
		Incarnation:    p.Incarnation(),
		NewMember:      m.disk == nil && !m.wiped,
		Config:         viewchange.Config{Epoch: 1},
		ExternalConfig: cfg.ExternalConfig,
		Turns:          cfg.Turns,
	}
	for k := range m.c.nodes {
		cfg.Settings.Config.Voters = append(cfg.Settings.Config.Voters, fabric.MemberID(k+1))
	}
	if m.c.config != nil {
		cfg.Settings.Config = m.c.config(m.id)
	}

	e, err := New(cfg, m.disk, m.now())
	if err != nil {
		panic(err)
	}
	m.core = e.core
	m.driver = NewDriver(e, p)
	m.act()
}

// ready attaches a member that the simulator has restarted to its port.
func (m *member) ready() {
	if m.driver == nil {
		m.attach(m.c.net.Port(m.id))
	}
}

// act checks and performs the endpoint's actions, and sets a timer for its next deadline.
func (m *member) act() {
	if m.acting {
		return
	}
	m.acting = true
	defer func() { m.acting = false }()

	now := m.now()
	a := m.driver.endpoint.Take(now)
	if a.Save != nil {
		m.queue = append(m.queue, a.Save)
		m.write()
	}
	for _, f := range a.Faults {
		m.c.recordRejection(fmt.Errorf("%v: %w", f.Member, f.Err))
	}

	if m.c.tamperActions != nil {
		m.c.tamperActions(m, &a)
	}
	for _, e := range a.Events {
		if m.c.onEvent != nil {
			m.c.onEvent(m, e)
		}
		m.c.event(m.node, e)
		if e.View != nil {
			m.c.counts.views++
		} else {
			m.c.counts.delivered++
		}
	}
	m.c.watch(m.node)

	m.driver.Transmit(now, &a)
	at := m.driver.endpoint.Deadline()
	m.armed = at
	m.port.After(max(at-m.c.net.Now(), 0), func() {
		if m.armed == at {
			m.act()
		}
	})
}

// recordRejection fails the run if a member rejected a frame or row for an unexpected
// reason.
func (c *cluster) recordRejection(err error) {
	switch {
	case err == nil:
	case c.clocksJump && errors.Is(err, ErrClockSkew):
		c.counts.ahead++
	default:
		c.fail(errB2, "%v", err)
	}
}

// write starts the next queued disk write, which takes one millisecond.
func (m *member) write() {
	if m.writing || len(m.queue) == 0 {
		return
	}

	m.writing = true
	m.port.After(time.Millisecond, func() {
		m.disk = m.queue[0]
		m.queue = m.queue[1:]
		m.writing = false
		m.driver.endpoint.Saved(m.now())
		m.act()
		m.write()
	})
}

// Deliver, Gap, Row, Resolve and Link implement fabric.Handler.
func (m *member) Deliver(from fabric.MemberID, frames []fabric.Frame) {
	m.ready()
	for i := range frames {
		if m.c.drop != nil && m.c.drop(from, m.id, &frames[i]) {
			continue
		}
		frames[i].Body = bytes.Clone(frames[i].Body)
		m.c.recordRejection(m.driver.frame(m.now(), from, &frames[i]))
	}
	m.act()
}

func (m *member) Gap(fabric.MemberID, fabric.Gap) {}

func (m *member) Row(_ fabric.MemberID, row fabric.Row) {
	m.ready()
	m.c.recordRejection(m.driver.Row(m.now(), &row))
	m.act()
}

func (m *member) Resolve(settled []fabric.Resolution) {
	m.ready()
	for _, r := range settled {
		m.driver.Settle(m.now(), r.To, r.Ticket, !r.Acked() && !m.c.ignoreLosses)
	}
	m.act()
}

func (m *member) Link(peer fabric.MemberID, s fabric.LinkState) {
	m.ready()
	m.driver.endpoint.Link(m.now(), peer, s.Up)
	m.act()
}

var _ fabric.Handler = (*member)(nil)

func (m *member) send(class fabric.Class, number uint64) error {
	m.ready()
	body := name(m.core.viewChange.Self(), number)
	m.c.sent[body] = m.core.viewChange.Self()
	_, err := m.driver.endpoint.Send(m.now(), class, []byte(body))
	if err != nil {
		delete(m.c.sent, body)
		m.c.counts.refused++
	}
	m.act()
	return err
}

// allInView reports whether all members belong to the same view.
func (c *cluster) allInView() bool {
	for _, m := range c.members {
		active := m.driver != nil && !m.core.viewChange.Wedged() && m.core.rank >= 0
		inFullView := active && len(m.core.view.Members) == len(c.members)
		if !inFullView || m.core.viewID != c.members[0].core.viewID {
			return false
		}
	}
	return true
}

// until advances time until f returns true, for no longer than most. It reports whether f returned
// true.
func (c *cluster) until(most time.Duration, f func() bool) bool {
	end := c.net.Now() + most
	for c.net.Now() < end && c.err == nil {
		if f() {
			return true
		}
		c.net.Advance(time.Millisecond)
	}
	return f()
}

// Members that start together quickly form a first view that contains all of them.
func TestFirstViewContainsAllMembers(t *testing.T) {
	for _, n := range []int{1, 2, 3, 5, 7} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			c := newCluster(t, n, sim.Config{Seed: 1, Faults: sim.Faults{Delay: 100 * time.Microsecond}}, Config{})
			if !c.until(time.Second, c.allInView) || c.err != nil {
				t.Fatalf("no common view after one second: %v", c.err)
			}
			if v := c.members[0].core.view; v.Number != 1 {
				t.Errorf("view number = %d, want 1", v.Number)
			}
		})
	}
}

// storm injects network, machine and clock faults for the given length of time and then repairs all
// of them.
func (c *cluster) storm(r *rand.Rand, length time.Duration) {
	number := uint64(0)
	c.epoch = 1

	// senders is sometimes reduced to one member, so that the idle members promise in advance not
	// to send.
	senders := r.Perm(len(c.members))
	for _, m := range c.members {
		c.net.SetClock(m.id, startTime, 0)
	}
	if n := len(c.members); n > 2 { // a group of two needs the votes of both members
		c.wipe = func(id fabric.MemberID) bool { return int(id) == n && r.IntN(3) == 0 }
	}

	for end := c.net.Now() + length; c.net.Now() < end && c.err == nil; {
		if n := len(c.members); r.IntN(2000) == 0 && n > 3 {
			c.configure(r.Perm(n)[:n-r.IntN(2)])
		}

		// Make a clock drift and jump, by less or more than the period for which idle members
		// promise not to send.
		if r.IntN(500) == 0 {
			by := time.Duration((r.Float64() - 0.5) * float64(100*time.Millisecond<<r.IntN(6)))
			c.net.SetClock(fabric.MemberID(1+r.IntN(len(c.members))), startTime+by, (r.Float64()-0.5)/100)
		}

		if r.IntN(500) == 0 {
			senders = r.Perm(len(c.members))[:1+r.IntN(2)*r.IntN(len(c.members))]
		}

		c.net.Advance(time.Duration(r.ExpFloat64() * float64(2*time.Millisecond)))
		if m := c.members[senders[r.IntN(len(senders))]]; m.driver != nil {
			number++
			if c.net.Port(m.id) == m.port {
				_ = m.send(fabric.ClassAgreed+fabric.Class(r.IntN(2)), number)
			}
		}
	}
	c.clear(r)
}

// clear ends the fault injection by restarting all crashed members and restoring all links.
func (c *cluster) clear(r *rand.Rand) {
	for _, id := range c.net.Heal() {
		c.join(int(id - 1))
	}
	c.wipe = nil
	if c.epoch > 1 {
		c.configure(r.Perm(len(c.members)))
	}
}

// configure applies a configuration with the given voters on all running members.
func (c *cluster) configure(who []int) {
	c.epoch++
	c.counts.configs++
	cfg := viewchange.Config{Epoch: c.epoch}
	for _, i := range who {
		cfg.Voters = append(cfg.Voters, fabric.MemberID(i+1))
	}

	for _, m := range c.members {
		if m.driver != nil && c.net.Port(m.id) == m.port {
			if err := m.driver.endpoint.SetConfig(m.now(), cfg); err != nil {
				panic(err)
			}
			m.act()
		}
	}
}

// checkRecovery checks that all members converge on one view in time, and then deliver each other's
// messages in the same order.
func (c *cluster) checkRecovery(most time.Duration) {
	since := c.net.Now()
	id := viewchange.ViewID{}
	settled := func() bool {
		if now := c.members[0].core.viewID; !c.allInView() || now != id {
			since = c.net.Now()
			id = now
		}
		return c.net.Now()-since > settleTime
	}
	if !c.until(most, settled) {
		c.fail(errV2, "no stable view within %v: %s", most, c.dump())
		return
	}

	marks := make([]int, len(c.members))
	for i, m := range c.members {
		marks[i] = len(m.inView)
	}

	const each = 5
	c.recoveries++
	for k := range uint64(each) {
		for _, m := range c.members {
			var err error
			admitted := c.until(time.Second, func() bool {
				err = m.send(fabric.ClassAgreed+fabric.Class(k%2), c.recoveries<<40+k)
				return !errors.Is(err, ErrBusy)
			})
			if !admitted || err != nil {
				c.fail(errV2, "%v cannot send: %v", m.core.viewChange.Self(), err)
				return
			}
		}
	}

	all := func() bool {
		for i, m := range c.members {
			if len(m.inView) < marks[i]+each*len(c.members) {
				return false
			}
		}
		return true
	}
	if !c.until(time.Second, all) || c.members[0].core.viewID != id {
		c.fail(errLoss, "messages sent after recovery were not delivered in %v: %s", id, c.dump())
	}
}

// dump describes the state of each member, for a failure message.
func (c *cluster) dump() string {
	var b strings.Builder
	for _, m := range c.members {
		e := m.driver.endpoint
		fmt.Fprintf(&b, "\n%v: %v, member %v, wedged %v, suspects %v, proposer %+v, %d delivered in this view",
			m.core.viewChange.Self(), m.core.viewID, m.core.rank >= 0, m.core.viewChange.Wedged(),
			e.suspects, e.proposer, len(m.inView))
	}
	return b.String()
}

// When all members are healthy and send in turn, every member delivers an agreed message within one
// round trip and a safe message within one and a half. Processing takes no virtual time, so the
// test measures only protocol rounds.
func TestDeliveryLatencyIsBoundedInRoundTrips(t *testing.T) {
	const delay = time.Millisecond
	for _, n := range []int{2, 3, 5, 9, 16} {
		c := newCluster(t, n, sim.Config{Seed: 1, Faults: sim.Faults{Delay: delay}}, Config{})
		if !c.until(2*time.Second, c.allInView) || c.err != nil {
			t.Fatalf("n=%d: no view formed: %v", n, c.err)
		}
		var sent, worst time.Duration
		got := 0
		c.onEvent = func(_ *member, e Event) {
			if e.View == nil {
				got, worst = got+1, max(worst, c.net.Now()-sent)
			}
		}
		for _, class := range []fabric.Class{fabric.ClassAgreed, fabric.ClassSafe} {
			for k := range 20 { // vary the phase relative to the heartbeats
				c.net.Advance(7 * time.Millisecond)
				sent, worst, got = c.net.Now(), 0, 0
				if err := c.members[k%n].send(class, uint64(class)<<32|uint64(k)); err != nil {
					t.Fatal(err)
				}
				if !c.until(time.Second, func() bool { return got == n }) {
					t.Fatalf("n=%d: %v message %d was delivered by only %d members", n, class, k, got)
				}
				if most := map[fabric.Class]time.Duration{fabric.ClassAgreed: 2 * delay, fabric.ClassSafe: 3 * delay}[class]; worst > most {
					t.Errorf("n=%d: the last member delivered %v message %d after %v, want at most %v", n, class, k, worst, most)
				}
			}
		}
	}
}
