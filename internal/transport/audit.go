package transport

import (
	"time"

	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/transport/auditor"
	"github.com/raftdv/dv/ordered"
	"github.com/raftdv/dv/raftdv/status"
)

func (t *Transport) newAudit() *auditor.Service {
	return auditor.New(auditor.Config{
		Owner:        audit.Owner{Cluster: uint64(t.ClusterID), Member: t.self(), Incarnation: t.incarnation},
		URLs:         t.URLs.StringSlice(),
		TLS:          t.TLSInfo,
		TLSConfig:    t.cfg.Network.TLS,
		CustomVerify: t.cfg.Network.Verify != nil,
		Dir:          t.cfg.EvidenceDir,
		Quarantine:   t.cfg.Quarantine,
		Logger:       t.lg.With(t.idField()),
		Audited: func(out *audit.Output) {
			t.driver.input(func(e *engine.Engine, now ordered.Instant) { e.Audited(now, out) })
		},
		Found: func(r status.AuditReport) {
			t.events.add(status.Event{Time: r.Time, Member: t.self(), Peer: r.Member, Audit: &r})
		},
	})
}

// reportFinding reports misbehavior that the engine has noticed. Without an audit, it is only logged.
func (t *Transport) reportFinding(at time.Time, f audit.Finding) {
	r := auditor.NewReport(at, &f)
	if t.audit == nil {
		t.lg.Warn(r.String(), t.idField())
		return
	}
	t.audit.Report(r)
}
