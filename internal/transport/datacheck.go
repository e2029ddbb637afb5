package transport

import (
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/raftdv/status"
)

// A DataCheckSource describes the program's state machine, so that the members can compare theirs. Its
// methods must not block or call the transport.
type DataCheckSource interface {
	// Local returns the current digests and damage. It is called a few times a second.
	Local() datacheck.Local
	// Judged receives the verdict on each result of Local.
	Judged(datacheck.Verdict)
	// Describe fills in the fields that only the program knows.
	Describe(*status.DataCheck)
}

// DataCheckState returns how the members' state machines compare. It requires Config.DataCheck.
func (t *Transport) DataCheckState() datacheck.State {
	t.driver.mu.Lock()
	defer t.driver.mu.Unlock()
	return t.driver.engine.DataCheck.State()
}

// DataCheckCompared records the result of comparing the state machine, by other means, with that of a peer
// that publishes no digests.
func (t *Transport) DataCheckCompared(peer fabric.MemberID, r datacheck.Relation) {
	t.driver.input(func(e *engine.Engine, _ endpoint.Instant) { e.DataCheck.Compared(peer, r) })
}

// UpdateDataCheck judges the state machine at once. It requires Config.DataCheck.
func (t *Transport) UpdateDataCheck() {
	t.driver.input(func(_ *engine.Engine, now endpoint.Instant) { t.driver.updateDataCheck(now) })
}

// checkData passes the state of the program's data to the engine if that is due. The caller must hold mu.
func (d *driver) checkData(now endpoint.Instant) {
	if d.engine.DataCheck.Due(now) {
		d.updateDataCheck(now)
	}
}

func (d *driver) updateDataCheck(now endpoint.Instant) {
	d.engine.DataCheck.Update(now, d.cfg.DataCheck.Local())
	d.cfg.DataCheck.Judged(d.engine.DataCheck.Verdict())
}

// A dataCheckReporter reports the findings about the members' data.
type dataCheckReporter struct {
	*env
	driver   *driver
	notifier *notifier

	// These fields are guarded by driver.mu.
	findings []status.DataCheckFinding
	limit    reportLimit
}

// refresh takes the engine's findings, and reports those that have begun or ended. The caller must hold
// driver.mu.
func (r *dataCheckReporter) refresh() {
	ended := r.findings
	r.findings = nil

	for _, found := range r.driver.engine.DataCheck.Findings() {
		f := describeFinding(found)
		i := slices.IndexFunc(ended, func(old status.DataCheckFinding) bool {
			return old.Member == f.Member && old.Fault == f.Fault
		})

		if i >= 0 {
			f.Since = ended[i].Since
			ended = slices.Delete(ended, i, i+1)
		} else {
			f.Since = time.Now()
			r.report(slog.LevelError, f)
		}
		r.findings = append(r.findings, f)
	}

	for _, f := range ended {
		f.Ended = true
		r.report(slog.LevelInfo, f)
	}
}

func (r *dataCheckReporter) report(level slog.Level, f status.DataCheckFinding) {
	if !r.limit.allow(f.Member) {
		return
	}

	r.notifier.post(func(at time.Time) {
		r.events.add(status.Event{Time: at, Member: r.self(), Peer: f.Member, DataCheck: &f})
		r.lg.Log(r.ctx, level, f.String(), r.idField())
	})
}

// describeFinding puts a finding into words. Only a member that is at fault is called "member".
func describeFinding(f datacheck.Finding) status.DataCheckFinding {
	d := status.DataCheckFinding{Member: f.Member}
	switch f.Kind {
	case datacheck.Damaged:
		d.Fault = status.DataDamaged
		d.Revision = f.Damage.Revision
		d.Text = fmt.Sprintf("member %s has a damaged record at revision %d", f.Member, f.Damage.Revision)
		if others := f.Damage.Records - 1; others > 0 {
			d.Text += fmt.Sprintf(", and at least %d more", others)
		}

	case datacheck.Diverged:
		d.Fault = status.DataDiverged
		d.Text = fmt.Sprintf("member %s differs from a majority of the voters at index %d", f.Member, f.Index)

	case datacheck.Unfit:
		d.Fault = status.DataUnfit
		d.Text = fmt.Sprintf("member %s serves no data, because a majority of the voters has contradicted it", f.Member)

	case datacheck.Disputed:
		difference := "has other keys or values"
		if f.OtherLog {
			difference = "has committed other entries"
		}
		d.Fault = status.DataDisputed
		d.Text = fmt.Sprintf("this member's database differs from a peer's: %s %s, and no majority decides it",
			f.Member, difference)
	}
	return d
}

// describe returns the state of the data check and the members that it covers. The state is nil if the
// check is disabled.
func (r *dataCheckReporter) describe() (_ *status.DataCheck, members []fabric.MemberID) {
	if r.cfg.DataCheck == nil {
		return nil, nil
	}

	var state datacheck.State
	d := &status.DataCheck{Equal: []fabric.MemberID{}}
	r.driver.inspect(func(e *engine.Engine) {
		state = e.DataCheck.State()
		d.Findings = slices.Clone(r.findings)
	})

	members = append(members, r.self())
	for _, p := range state.Peers {
		members = append(members, p.ID)
		switch {
		case !p.Publishes:
			d.Unchecked = append(d.Unchecked, p.ID)
		case p.Relation == datacheck.Equal:
			d.Equal = append(d.Equal, p.ID)
			d.ComparedIndex = max(d.ComparedIndex, p.Index)
		case p.Relation == datacheck.Different:
			d.Different = append(d.Different, p.ID)
		}
		if p.Overruled {
			d.OverruledPeers = append(d.OverruledPeers, p.ID)
		}
	}

	r.cfg.DataCheck.Describe(d)
	return d, members
}
