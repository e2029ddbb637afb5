package health

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

const ms = time.Millisecond

// A member is the model of a process around a Monitor. Tests inject faults by setting its first fields.
type member struct {
	syncTime      time.Duration
	frozen        bool // writes do not return
	blocked       bool // it reports Disk.Blocked for an hour
	applyStopped  bool
	defragmenting bool
	damaged       bool
	paused        bool
	quota         time.Duration // if not zero, the process runs only for this part of every 100 ms
	cut           bool
	uninformed    bool    // it receives rows, but no entries
	stock         bool    // it publishes no rows
	lossOut       float64 // the share of its packets that is lost
	lossIn        float64

	id fabric.MemberID
	*Monitor
	applied     uint64
	writing     bool
	writeBegan  time.Duration
	syncBegan   time.Duration
	disk        Disk
	links       map[fabric.MemberID]*Link
	inbox       []fabric.Row
	probes      int
	broadcasts  int
	everDrained bool
	everHad     Symptoms
	// everWanted collects the causes for which it would have transferred leadership.
	everWanted Symptoms
}

// A cluster runs members in steps of a millisecond.
type cluster struct {
	t         *testing.T
	now       time.Duration
	members   []*member
	idle      bool // otherwise an entry is committed every 10 ms
	committed uint64
	random    *rand.Rand
}

// newCluster returns n healthy voters that have run for a few seconds.
func newCluster(t *testing.T, n int, options ...func(*Config)) *cluster {
	c := &cluster{t: t, random: rand.New(rand.NewPCG(1, 2))}

	var voters []fabric.MemberID
	for i := range n {
		voters = append(voters, fabric.MemberID(i+1))
	}
	for _, id := range voters {
		cfg := Config{Self: id, ElectionTimeout: time.Second, Transfers: true, Retries: true}
		for _, option := range options {
			option(&cfg)
		}

		m := &member{id: id, Monitor: New(cfg, 0), syncTime: 2 * ms, links: map[fabric.MemberID]*Link{}}
		m.SetMembers(voters, nil)
		for _, peer := range voters {
			m.links[peer] = &Link{Peer: peer}
		}
		c.members = append(c.members, m)
	}

	c.run(3 * time.Second)
	return c
}

func (c *cluster) run(d time.Duration) {
	for end := c.now + d; c.now < end; {
		c.now += ms
		newEntry := !c.idle && c.now%(10*ms) == 0
		if newEntry {
			c.committed++
		}
		for _, m := range c.members {
			c.step(m, newEntry)
		}
	}
}

func (c *cluster) step(m *member, newEntry bool) {
	throttled := m.quota != 0 && c.now%(100*ms) >= m.quota
	if m.paused || throttled || m.stock {
		return
	}

	if m.writing && !m.frozen && c.now-m.writeBegan >= m.syncTime {
		m.writing = false
		m.syncBegan = m.writeBegan
		m.disk.Syncs++
		m.disk.SyncTime += c.now - m.writeBegan
	}
	if newEntry && !m.cut {
		m.write(c.now)
	}
	if !m.frozen && !m.applyStopped && !m.defragmenting && !m.cut && !m.uninformed {
		m.applied = c.committed
	}

	for i := range m.inbox {
		if err := m.Row(c.now, &m.inbox[i]); err != nil {
			c.t.Fatal(err)
		}
	}
	m.inbox = nil

	if c.now >= m.Deadline() {
		c.update(m)
	}
}

func (m *member) write(now time.Duration) {
	if !m.writing {
		m.writing = true
		m.writeBegan = now
	}
}

func (c *cluster) update(m *member) {
	local := Local{
		Committed:     c.committed,
		Applied:       m.applied,
		Defragmenting: m.defragmenting,
		Damaged:       m.damaged,
		Disk:          m.disk,
	}
	if m.cut || m.frozen || m.uninformed {
		local.Committed = m.applied
	}
	local.Disk.LastSync = c.now - m.syncBegan
	if m.writing {
		local.Disk.Pending = c.now - m.writeBegan
	}
	if m.blocked {
		local.Disk.Blocked = time.Hour
	}
	for _, p := range c.members {
		local.Links = append(local.Links, *m.links[p.id])
		if p.stock && !p.cut {
			local.Connected = append(local.Connected, p.id)
		}
	}

	out := m.Update(c.now, &local)
	if out.ProbeDisk {
		m.probes++
		m.write(c.now)
	}
	if out.Publish {
		c.broadcast(m)
	}

	m.everDrained = m.everDrained || m.Own().Draining
	m.everHad |= m.Own().Symptoms
	m.everWanted |= m.TransferCause()
}

func (c *cluster) broadcast(m *member) {
	m.Published(c.now)
	m.broadcasts++

	row := fabric.Row{Owner: m.id, Sections: append([]byte(nil), m.Section()...)}
	for _, p := range c.members {
		if p == m || p.cut || m.cut {
			continue
		}

		m.links[p.id].Resolved++
		if c.random.Float64() < m.lossOut+p.lossIn {
			m.links[p.id].Lost++
			continue
		}
		p.inbox = append(p.inbox, row)
	}
}

// within runs the cluster until the condition holds, and fails if that takes longer than limit.
func (c *cluster) within(limit time.Duration, what string, condition func() bool) {
	c.t.Helper()
	for end := c.now + limit; !condition(); c.run(10 * ms) {
		if c.now >= end {
			c.t.Fatalf("not within %v: %s; member 2 sees %+v", limit, what, c.members[1].Members())
		}
	}
}

func (c *cluster) allHealthy() bool {
	for _, m := range c.members {
		for _, seen := range m.Members() {
			if seen.Symptoms != 0 || seen.Unreachable || seen.Draining {
				return false
			}
		}
	}
	return true
}

// wantNothingMoved fails if any member has ever drained or wanted to transfer leadership.
func (c *cluster) wantNothingMoved() {
	c.t.Helper()
	for _, m := range c.members {
		if m.everDrained || m.everWanted != 0 {
			c.t.Errorf("member %d has drained (%v) or wanted a transfer (%b)", m.id, m.everDrained, m.everWanted)
		}
	}
}

// followers lists the successors of member 1 in a cluster of three.
var followers = []fabric.MemberID{2, 3}
