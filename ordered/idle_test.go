package ordered

import (
	"bytes"
	"testing"
	"time"

	"github.com/raftdv/dv/barrier"
	"github.com/raftdv/dv/fabric"
)

// TestSectionIsReusedWhileOnlyClockAdvances: while only the clock moves the same section is published again for a
// while, and receivers that know it have nothing to do.
func TestSectionIsReusedWhileOnlyClockAdvances(t *testing.T) {
	c := settled(t, 3, EndpointConfig{DisableLookahead: true})
	c.pass(3 * time.Second)
	a, b := c.members[0].driver.endpoint, c.members[1].driver.endpoint
	now := a.now
	was := a.AppendSection(nil)
	stamp := func(after time.Duration) {
		now.Mono, now.Clock.Nanos = now.Mono+after, now.Clock.Nanos+int64(after)
		a.UnorderedTimestamps(now, 1)
	}
	row := func(version uint64, section []byte) *fabric.Row {
		return &fabric.Row{Owner: 1, Incarnation: a.cfg.Incarnation, Version: version, Sections: section}
	}
	version := b.peer(1).version + 1
	if _, err := b.Row(b.now, row(version, was), true); err != nil {
		t.Fatal(err)
	}
	b.Take(b.now)

	stamp(time.Millisecond)
	again := a.AppendSection(nil)
	if !bytes.Equal(again, was) {
		t.Error("a section says something new a stamp later")
	}
	if exact := a.Barrier().AppendSection(nil); bytes.Equal(exact, was) {
		t.Error("the stamp changed nothing, and this test shows nothing")
	}
	newer, err := b.Row(b.now, row(version+1, again), true)
	if !newer || err != nil || !b.Idle() {
		t.Errorf("a row that repeats a section: newer %v, %v, rests %v", newer, err, b.Idle())
	}

	stamp(repeatSectionFor)
	late := a.AppendSection(nil)
	if bytes.Equal(late, was) {
		t.Errorf("a section is repeated after %v", repeatSectionFor)
	}
	if raw, _ := fabric.FindSection(late, fabric.SectionBarrier); b.Barrier().HasRow(1, a.cfg.Incarnation, &raw) {
		t.Error("who never saw a section knows it")
	}

	if _, err := a.Send(now, fabric.ClassAgreed, []byte("x")); err != nil {
		t.Fatal(err)
	}
	sent := a.AppendSection(nil)
	if barrier.EqualExceptClock(sent, late, time.Hour) || bytes.Equal(sent, late) {
		t.Error("an agreed frame is sent, and the section does not say so")
	}
	if a.Idle() {
		t.Error("an endpoint rests that has a frame to send")
	}
	if _, err := b.Row(b.now, row(version+2, sent), true); err != nil {
		t.Fatal(err)
	}
	if b.Idle() && !b.Barrier().HasRow(1, a.cfg.Incarnation, barrierSection(sent)) {
		t.Error("a section with news was not read")
	}
}

// TestIdleMemberIsNotMistakenForStalledDisk: a member that has stamped and promised nothing for long, and then takes
// part in a view change, does not count as having a slow disk.
func TestIdleMemberIsNotMistakenForStalledDisk(t *testing.T) {
	c := lan(t)
	c.pass(3 * time.Second)
	e := c.members[0].driver.endpoint
	now := e.now
	for range 400 {
		now.Mono, now.Clock.Nanos = now.Mono+100*time.Millisecond, now.Clock.Nanos+int64(100*time.Millisecond)
		e.Heard(now, 2)
		e.Heard(now, 3)
		e.Published(now)
	}
	if err := e.SetConfig(now, barrier.Config{Epoch: 2, Voters: []fabric.MemberID{1, 2, 3}, Learners: []fabric.MemberID{4}}); err != nil {
		t.Fatal(err)
	}
	saves := false
	for range 20 { // it is its turn to propose, if not at once
		a := e.Take(now)
		saves = saves || a.Save != nil
		if e.Barrier().DiskStalled() {
			t.Fatal("a disk that has had no time yet counts as late")
		}
		now.Mono, now.Clock.Nanos = now.Mono+time.Millisecond, now.Clock.Nanos+int64(time.Millisecond)
	}
	if !saves {
		t.Error("nothing was to be saved: this test shows nothing")
	}
}

func barrierSection(sections []byte) *fabric.Section {
	s, _ := fabric.FindSection(sections, fabric.SectionBarrier)
	return &s
}
