package transport

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/order/endpoint"
	"github.com/raftdv/dv/internal/transport/auditor"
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
		Strict:       t.cfg.StrictAudit,
		Logger:       t.lg.With(t.idField()),
		Audited: func(out *audit.Output) {
			t.driver.input(func(e *engine.Engine, now endpoint.Instant) { e.Audited(now, out) })
		},
		Found: func(r status.AuditReport) {
			t.events.add(status.Event{Time: r.Time, Member: t.self(), Peer: r.Member, Audit: &r})
		},
	})
}

// hasCertificate reports whether this member has a peer certificate with which it can certify its key.
func (t *Transport) hasCertificate() bool {
	if c := t.cfg.Network.TLS; c != nil {
		return len(c.Certificates) > 0
	}
	return t.TLSInfo.CertFile != ""
}

const (
	// maxLoadedBytes limits the data of the entries that loadLog reads, in chunks of loadChunk entries.
	maxLoadedBytes = 64 << 20
	loadChunk      = 64
)

// loadLog shows the audit the last entries that Config.Log holds at the start.
func (t *Transport) loadLog() error {
	if !t.cfg.Audit || t.cfg.Log == nil {
		return nil
	}

	hard, _, err := t.cfg.Log.InitialState()
	var entries []*raftpb.Entry
	if err == nil {
		entries, err = lastEntries(t.cfg.Log)
	}
	if err != nil {
		return fmt.Errorf("read raft's log for the audit: %w", err)
	}

	t.driver.engine.Audit.Load(entries, hard.GetCommit())
	return nil
}

// lastEntries returns the end of log, up to audit.MaxWindow entries or about maxLoadedBytes.
func lastEntries(log raft.Storage) ([]*raftpb.Entry, error) {
	first, errFirst := log.FirstIndex()
	last, errLast := log.LastIndex()
	if err := errors.Join(errFirst, errLast); err != nil {
		return nil, err
	}
	first = max(first, last-min(last, audit.MaxWindow-1))

	var chunks [][]*raftpb.Entry // newest first
	size := 0
	for end := last + 1; end > first && size < maxLoadedBytes; {
		begin := end - min(end-first, loadChunk)
		chunk, err := log.Entries(begin, end, math.MaxUint64)
		if err != nil {
			return nil, err
		}

		for _, e := range chunk {
			size += len(e.GetData())
		}
		chunks = append(chunks, chunk)
		end = begin
	}

	slices.Reverse(chunks)
	return slices.Concat(chunks...), nil
}

// Report reports misbehavior that the program has noticed, as the transport reports its own findings.
// A finding is reported at most once a minute. Report does not block on the log.
func (t *Transport) Report(f audit.Finding) { t.driver.report(f) }

// report passes a finding to the engine, which limits its rate. The caller must not hold mu.
func (d *driver) report(f audit.Finding) {
	d.input(func(e *engine.Engine, now endpoint.Instant) { e.Report(now, f) })
}

// reportFinding reports misbehavior that the engine has noticed. Without an audit, it is only logged.
func (t *Transport) reportFinding(at time.Time, f audit.Finding) {
	f.Text += t.fallback.Explain(&f)

	r := auditor.NewReport(at, &f)
	if t.audit == nil {
		t.lg.Warn(r.String(), t.idField())
		return
	}
	t.audit.Report(r)
}
