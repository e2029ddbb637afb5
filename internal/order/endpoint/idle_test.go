package endpoint

import (
	"bytes"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/order/viewchange"
)

// With turns, a member republishes an identical row while only its clock advances, and receivers that
// already have that row do no work.
func TestPublishedStateIsUnchangedWhileOnlyClockAdvances(t *testing.T) {
	c := settled(t, 3, withTurns(Config{}))
	c.pass(3 * time.Second)
	a, b := c.members[0].driver.endpoint, c.members[1].driver.endpoint
	now := a.now
	was := a.AppendSection(nil)
	row := func(version uint64, section []byte) *fabric.Row {
		return &fabric.Row{Owner: 1, Incarnation: a.cfg.Incarnation, Version: version, Sections: section}
	}
	version := b.peer(1).version + 1
	if _, err := b.Row(b.now, row(version, was), true); err != nil {
		t.Fatal(err)
	}
	b.Take(b.now)

	now.Mono += a.cfg.IdleHeartbeat
	now.Clock.Nanos += int64(a.cfg.IdleHeartbeat)
	if !a.Take(now).Publish {
		t.Fatal("test is ineffective: no heartbeat was due")
	}
	again := a.AppendSection(nil)
	if !bytes.Equal(again, was) {
		t.Error("the section changed although only the clock advanced")
	}
	newer, err := b.Row(b.now, row(version+1, again), true)
	if !newer || err != nil || !b.Idle() {
		t.Errorf("repeated section: Row() = %v, %v and Idle() = %v, want true, nil and true", newer, err, b.Idle())
	}

	if _, err := a.Send(now, fabric.ClassAgreed, []byte("x")); err != nil {
		t.Fatal(err)
	}
	sent := a.AppendSection(nil)
	if bytes.Equal(sent, was) {
		t.Error("the section did not change after an agreed frame was sent")
	}
	if b.ViewChange().HasRow(1, a.cfg.Incarnation, barrierSection(sent)) {
		t.Error("HasRow() = true for a section that was never received")
	}
	if a.Idle() {
		t.Error("Idle() = true with a frame waiting to be sent")
	}
	if _, err := b.Row(b.now, row(version+2, sent), true); err != nil {
		t.Fatal(err)
	}
	if b.Idle() && !b.ViewChange().HasRow(1, a.cfg.Incarnation, barrierSection(sent)) {
		t.Error("the receiver ignored a changed section")
	}
}

// A member that has neither assigned timestamps nor promised to skip any for a long time must not
// report a stalled disk when it then takes part in a view change.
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
	if err := e.SetConfig(now, viewchange.Config{
		Epoch:    2,
		Voters:   []fabric.MemberID{1, 2, 3},
		Learners: []fabric.MemberID{4},
	}); err != nil {
		t.Fatal(err)
	}
	saves := false
	for range 20 { // wait for the member's turn to propose
		a := e.Take(now)
		saves = saves || a.Save != nil
		if e.ViewChange().DiskStalled() {
			t.Fatal("DiskStalled() = true before the write had time to complete")
		}
		now.Mono, now.Clock.Nanos = now.Mono+time.Millisecond, now.Clock.Nanos+int64(time.Millisecond)
	}
	if !saves {
		t.Error("test is ineffective: no state was saved")
	}
}

func barrierSection(sections []byte) *fabric.Section {
	s, _ := fabric.FindSection(sections, sectionid.Barrier)
	return &s
}
