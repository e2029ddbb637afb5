package datacheck

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
)

const (
	step = 10 * time.Millisecond
	// rowEvery is the longest interval between two rows of a member, in steps.
	rowEvery = 25
)

// A testMember applies a log whose digests depend only on the index and on fault.
type testMember struct {
	*Checker
	id          fabric.MemberID
	incarnation uint64
	local       Local

	fault uint64        // added to each digest
	lag   time.Duration // how long after its commit the member applies an entry
	down  bool
	phase int

	silent  bool // the member rereads no record
	earlier bool // the member runs a version that loses recreated keys
}

type testCluster struct {
	t        *testing.T
	members  []*testMember
	voters   []fabric.MemberID
	learners []fabric.MemberID

	steps   int
	rate    float64   // entries per second
	commits []float64 // the commit index at each step
}

func newCluster(t *testing.T, voters, learners int) *testCluster {
	c := &testCluster{t: t, commits: []float64{5}}
	for i := range voters + learners {
		id := fabric.MemberID(i + 1)
		c.members = append(c.members, &testMember{id: id, phase: 7 * i})
		if i < voters {
			c.voters = append(c.voters, id)
		} else {
			c.learners = append(c.learners, id)
		}
	}
	for _, m := range c.members {
		c.restart(m)
	}
	return c
}

func (c *testCluster) member(id int) *testMember { return c.members[id-1] }

// restart gives a member a new process, which knows only the digest at its applied index.
func (c *testCluster) restart(m *testMember) {
	m.Checker = New(m.id)
	m.SetMembers(c.voters, c.learners)
	m.incarnation++
	m.down = false

	index := m.local.History.Index
	m.local.History = History{}
	m.local.History.Add(index, m.digest(index))
}

func (m *testMember) digest(index uint64) uint64 { return index*0x9e3779b97f4a7c15 + m.fault }

func (c *testCluster) run(d time.Duration) {
	for range d / step {
		c.commits = append(c.commits, c.commits[c.steps]+c.rate*step.Seconds())
		c.steps++

		for _, m := range c.members {
			if m.down {
				continue
			}
			target := uint64(c.commits[max(0, c.steps-int(m.lag/step))])
			for index := m.local.History.Index + 1; index <= target; index++ {
				m.local.History.Add(index, m.digest(index))
			}
			if due := (c.steps+m.phase)%rowEvery == 0; due || m.Urgent() {
				c.publish(m)
			}
		}
	}
}

func (c *testCluster) publish(m *testMember) {
	m.Update(time.Duration(c.steps)*step, m.local)
	m.obey()

	row := &fabric.Row{Owner: m.id, Incarnation: m.incarnation, Sections: m.Section()}
	if m.earlier {
		s := m.self.section
		s.keepsRecreated = false
		row.Sections = s.append(nil)
	}
	for _, peer := range c.members {
		if peer.down {
			continue
		}
		if err := peer.Row(row); err != nil {
			c.t.Fatal(err)
		}
	}
}

func (m *testMember) found() string {
	names := map[Kind]string{Damaged: "damaged", Diverged: "diverged", Disputed: "disputed", Unfit: "unfit"}
	var all []string
	for _, f := range m.Findings() {
		all = append(all, fmt.Sprint(names[f.Kind], " ", uint64(f.Member)))
	}
	return strings.Join(all, ", ")
}

// expect requires that all running members have the given findings.
func (c *testCluster) expect(want string) {
	c.t.Helper()
	c.expectEach(slices.Repeat([]string{want}, len(c.members))...)
}

func (c *testCluster) expectEach(want ...string) {
	c.t.Helper()
	for i, m := range c.members {
		if got := m.found(); !m.down && got != want[i] {
			c.t.Fatalf("after %v, member %d finds %q, want %q", time.Duration(c.steps)*step, m.id, got, want[i])
		}
	}
}

// hold requires that the findings do not change for the time d.
func (c *testCluster) hold(d time.Duration, want string) {
	c.t.Helper()
	for range d / step {
		c.run(step)
		c.expect(want)
	}
}

func TestDivergedMemberIsNamedWithinTwoSecondsAtAnyRate(t *testing.T) {
	for rate := 1.0; rate < 60000; rate *= 1.7 {
		for faulty := 1; faulty <= 4; faulty++ {
			t.Run(fmt.Sprintf("%.0f per second/member %d", rate, faulty), func(t *testing.T) {
				c := newCluster(t, 3, 1)
				c.rate = rate
				c.member(2).lag = 30 * time.Millisecond
				c.member(3).lag = 200 * time.Millisecond
				c.hold(time.Second, "")

				c.member(faulty).fault = 1
				c.run(2 * time.Second)
				c.hold(time.Second, fmt.Sprintf("diverged %d, unfit %[1]d", faulty))

				c.member(faulty).fault = 0
				c.run(2 * time.Second)
				c.hold(time.Second, "")
			})
		}
	}
}

func TestMemberThatLagsFarBehindIsCompared(t *testing.T) {
	c := newCluster(t, 3, 0)
	c.rate = 5000
	c.member(3).lag = 20 * time.Second
	c.hold(25*time.Second, "")

	c.member(3).fault = 1
	c.run(5 * time.Second)
	c.expect("diverged 3, unfit 3")
}

// This checks I1 and I2.
func TestOnlyTheFaultyMemberIsEverNamed(t *testing.T) {
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		c := newCluster(t, 3+2*int(seed%2), 1)
		faulty := c.members[random.IntN(len(c.members))]
		named := false

		for range 60 {
			m := c.members[random.IntN(len(c.members))]
			switch random.IntN(6) {
			case 0:
				m.down = true
			case 1, 2:
				c.restart(m)
			case 3:
				m.lag = time.Duration(random.IntN(100)) * step
			case 4:
				c.rate = float64(random.IntN(1 << random.IntN(13)))
			case 5:
				faulty.fault ^= 1
			}

			for range 50 {
				c.run(step)
				for _, reporter := range c.members {
					for _, f := range reporter.Findings() {
						involved := f.Member == faulty.id || (f.Kind == Disputed && reporter == faulty)
						if !involved {
							t.Fatalf("seed %d: member %d finds %+v, but %d is faulty", seed, reporter.id, f, faulty.id)
						}
						named = named || f.Kind == Diverged
					}
				}
			}
		}
		if seed == 0 && !named {
			t.Error("the faulty member was never named")
		}
	}
}

func TestNobodyIsBlamedWithoutAgreeingMajority(t *testing.T) {
	c := newCluster(t, 3, 1)
	c.rate = 100
	c.member(1).fault = 1
	c.run(2 * time.Second)
	c.expect("diverged 1, unfit 1")

	// The learner agrees with member 3, but has no vote.
	c.member(1).local.Overruled.Divergence = true
	c.member(2).fault = 2
	c.run(3 * time.Second)
	c.expectEach("disputed 2, disputed 3, disputed 4", "disputed 1, disputed 3, disputed 4",
		"disputed 1, disputed 2", "disputed 1, disputed 2")
}

func TestDifferenceIsReportedWhileThirdMemberIsDown(t *testing.T) {
	c := newCluster(t, 3, 0)
	c.member(3).down = true
	c.member(1).fault = 1
	c.run(2 * time.Second)
	c.expectEach("disputed 2", "disputed 1", "")

	c.restart(c.member(3))
	c.run(time.Second)
	c.expect("diverged 1, unfit 1")
}

func TestFindingLastsUntilMemberIsRemoved(t *testing.T) {
	c := newCluster(t, 3, 0)
	c.rate = 100
	faulty := c.member(1)
	faulty.fault = 1
	c.run(2 * time.Second)

	faulty.down = true
	c.hold(2*time.Second, "diverged 1, unfit 1")

	c.restart(faulty)
	for range 200 {
		c.run(step)
		if got := c.member(2).found(); got != "diverged 1, unfit 1" {
			t.Fatalf("after the restart, member 2 finds %q", got)
		}
	}

	faulty.down = true
	for _, m := range c.members {
		m.SetMembers(c.voters[1:], nil)
	}
	c.run(time.Second)
	c.expect("")
}

func TestSuspectsDoNotOutvoteEstablishedMember(t *testing.T) {
	c := newCluster(t, 3, 0)
	for _, m := range c.members[1:] {
		m.fault = 1
		m.local.Suspect = true
	}
	c.run(2 * time.Second)
	c.expectEach("disputed 2, disputed 3", "disputed 1", "disputed 1")

	c.member(1).local.Suspect = true
	c.run(time.Second)
	c.expect("diverged 1, unfit 1")
}

func TestDamageIsKnownToAllUntilItEnds(t *testing.T) {
	c := newCluster(t, 3, 0)
	damaged := c.member(2)
	for _, end := range []func(){
		func() { damaged.local.Damaged = nil },
		func() {
			// The member now runs without the check.
			damaged.down = true
			for _, m := range c.members {
				_ = m.Row(&fabric.Row{Owner: damaged.id, Incarnation: damaged.incarnation + 1})
			}
		},
	} {
		damaged.local.Damaged = []Record{{Main: 7}}
		c.run(time.Second)
		c.expect("damaged 2")

		end()
		c.run(time.Second)
		c.expect("")
	}
}

func TestMembersWithDifferentLogsDifferWithoutCommonIndex(t *testing.T) {
	c := newCluster(t, 2, 0)
	for i, m := range c.members {
		m.local.History.Add(uint64(10+20*i), 1)
		m.local.Logged = m.local.History.Index
		m.local.Request = func(index uint64) uint64 { return index }
	}
	c.hold(2*time.Second, "")

	c.member(2).local.Request = func(index uint64) uint64 { return index + 100 }
	c.run(2 * time.Second)
	c.expectEach("disputed 2", "disputed 1")
}

func TestHistoryIgnoresReplayedEntriesAndForgetsAcrossGaps(t *testing.T) {
	var h History
	h.Add(16, 160)
	h.Add(3, 1)
	h.Add(17, 170)
	if got := h.sample(2); got != (sample{index: 16, digest: 160}) {
		t.Errorf("got %+v, want the digest at index 16", got)
	}

	h.Add(33, 330)
	if got := h.sample(2); got != (sample{index: 32}) {
		t.Errorf("got %+v, want no digest at index 32", got)
	}
}

func TestSectionRoundTrip(t *testing.T) {
	want := section{damage: Damage{Records: 2, Revision: 3}, suspect: true, logged: 4, request: 5, otherLog: 6}
	want.history.Add(1<<14, 7)

	short := want.append(nil)
	raw, _ := fabric.FindSection(short, sectionid.DataCheck)
	if got, err := parseSection(append(raw.Value, 0)); got != want || err != nil || len(raw.Value) != valueLen {
		t.Errorf("got %+v and error %v from %d bytes, want %+v", got, err, len(raw.Value), want)
	}
	if _, err := parseSection(raw.Value[1:]); !errors.Is(err, fabric.ErrMalformed) {
		t.Errorf("a short section has the error %v", err)
	}

	want.question = Revision{Main: 8, Sub: 9}
	want.answers = Answers{10, 11, 12, 13}
	for _, flag := range want.flags() {
		*flag = !*flag
		raw, _ = fabric.FindSection(want.append(nil), sectionid.DataCheck)
		if got, err := parseSection(raw.Value); got != want || err != nil {
			t.Errorf("got %+v and error %v, want %+v", got, err, want)
		}
	}
}
