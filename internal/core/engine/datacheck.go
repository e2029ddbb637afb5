package engine

import (
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/datacheck"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/order/endpoint"
)

const (
	// The digests in the row are renewed at most every minDigestInterval. They are renewed and sent at least
	// every maxDigestInterval, which is longer than the idle heartbeats, so that they need no row or timer of
	// their own.
	minDigestInterval = 25 * time.Millisecond
	maxDigestInterval = 250 * time.Millisecond
)

// DataCheck exchanges the digests of the members' state machines, and passes them to a datacheck.Checker.
type DataCheck struct {
	*env
	checker *datacheck.Checker

	updatedAt   time.Duration
	publishedAt time.Duration // when the row last went to all peers
}

func newDataCheck(env *env) *DataCheck {
	return &DataCheck{
		env:         env,
		checker:     datacheck.New(env.cfg.Self),
		updatedAt:   env.now - minDigestInterval,
		publishedAt: env.now,
	}
}

// Due reports whether the caller must call Update before Engine.Advance.
func (d *DataCheck) Due(now endpoint.Instant) bool {
	return d.cfg.DataCheck && now.Mono >= d.updatedAt+minDigestInterval
}

// Update takes the state of this member's data. It must also be called before the first row is published.
func (d *DataCheck) Update(now endpoint.Instant, local datacheck.Local) {
	d.begin(now)
	d.updatedAt = d.now
	if local.Doubted != 0 {
		local.Expected = d.expectedPeers()
	}

	if changed := d.checker.Update(d.now, local); changed {
		d.out.DataCheckFindings = true
		d.outbox.broadcast = true // The peers learn of damage at once.
	}
}

// expectedPeers returns the peers that are not known to be down, or to run stock etcd.
func (d *DataCheck) expectedPeers() (ids []fabric.MemberID) {
	for _, p := range d.peers.all {
		runsStock := p.featuresKnown && !p.features.Native
		if !p.absent && !runsStock {
			ids = append(ids, p.id)
		}
	}
	return ids
}

// Findings returns what is wrong with the members' data. The caller must not modify the result.
func (d *DataCheck) Findings() []datacheck.Finding { return d.checker.Findings() }

// Verdict returns what this member must do about its data, as of the last Update.
func (d *DataCheck) Verdict() datacheck.Verdict { return d.checker.Verdict() }

// State returns the results of the comparisons.
func (d *DataCheck) State() datacheck.State { return d.checker.State() }

// Compared records the result of comparing this member with a peer that publishes no digests.
func (d *DataCheck) Compared(id fabric.MemberID, r datacheck.Relation) { d.checker.Compared(id, r) }

func (d *DataCheck) configured(m *election.Members) {
	if d.cfg.DataCheck {
		d.checker.SetMembers(m.Voters, m.Learners)
	}
}

func (d *DataCheck) handshake(p *peer) {
	// A peer that publishes no rows runs stock etcd.
	if !p.features.Native {
		d.checker.Withdrawn(p.id)
	}
}

func (d *DataCheck) row(p *peer, row *fabric.Row) error {
	if !d.cfg.DataCheck || !p.reader.IsNewest(row) {
		return nil
	}
	if err := d.checker.Row(row); err != nil {
		return wire.Refused(p.id, wire.RefusedRow, "invalid row, version %d: %w", row.Version, err)
	}
	return nil
}

// noticeLen returns the length of the section if it holds a notice or a receipt for one, and otherwise 0.
func (d *DataCheck) noticeLen() int {
	if !d.checker.HasNotices() {
		return 0
	}
	return len(d.checker.Section())
}

// appendSection appends the digests to a row unless the row would exceed limit.
func (d *DataCheck) appendSection(dst []byte, limit int) []byte {
	if len(dst)+len(d.checker.Section()) > limit {
		return dst
	}
	return append(dst, d.checker.Section()...)
}

func (d *DataCheck) published() { d.publishedAt = d.now }

func (d *DataCheck) deadline() time.Duration {
	if !d.cfg.DataCheck {
		return never
	}

	update := d.updatedAt + maxDigestInterval
	if d.checker.Urgent() {
		update = d.updatedAt + minDigestInterval
	}
	return min(update, d.publishedAt+maxDigestInterval)
}

func (d *DataCheck) advance() {
	if d.cfg.DataCheck && d.now >= d.publishedAt+maxDigestInterval {
		d.publishedAt = d.now
		d.outbox.broadcast = true
	}
}
