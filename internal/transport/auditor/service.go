package auditor

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/raftdv/status"
)

// Config holds a service's settings.
type Config struct {
	Owner audit.Owner
	// URLs are this member's peer URLs.
	URLs []string
	TLS  transport.TLSInfo
	// TLSConfig, if not nil, is used instead of TLS. Its first certificate signs this member's key,
	// and its RootCAs certify the keys of others.
	TLSConfig *tls.Config
	// CustomVerify is true if the program itself decides which member a certificate belongs to.
	CustomVerify bool
	// Dir stores evidence and the first known address of each member. If it is empty, nothing is
	// persisted.
	Dir string
	// Strict is audit.Config.Strict.
	Strict bool
	Logger *slog.Logger
	// Audited is called with the auditor's output after each input has been processed. The callback
	// Found is then called once for each misbehavior that was detected.
	Audited func(*audit.Output)
	Found   func(status.AuditReport)
}

// A Service runs an auditor. It is safe for concurrent use. A nil Service means that auditing is
// disabled, and supports only SetPeer and Status.
type Service struct {
	cfg    Config
	signer *audit.Signer
	// step and sign are the auditor's Step and the signer's SignEntries.
	step   func(*audit.Input) audit.Output
	sign   func(term uint64, entries []*raftpb.Entry) []byte
	inputs chan *audit.Input // capacity 1
	// unwritten signals runWriter that unsaved or unsavedKeys is set, and exposures holds the findings whose
	// evidence it has yet to write.
	unwritten     chan struct{}
	exposures     chan exposure
	refusedKeyLog rate.Sometimes

	mu         sync.Mutex // guards the fields below
	status     status.Audit
	members    map[fabric.MemberID][]string // current peer URLs
	firstAddrs map[fabric.MemberID][]string // first known peer URLs, including those of removed members
	// moved holds the members whose address has differed from firstAddrs at some time since this
	// process started.
	moved       map[fabric.MemberID]bool
	unsaved     bool         // firstAddrs has changed since it was saved
	unsavedKeys []*audit.Key // the latest audit.Output.SaveKeys, until it is saved
}

// New creates the key of this process and loads stored evidence. Errors are logged and otherwise
// ignored.
func New(cfg Config) *Service {
	s := &Service{
		cfg:           cfg,
		inputs:        make(chan *audit.Input, 1),
		unwritten:     make(chan struct{}, 1),
		exposures:     make(chan exposure, maxFiles),
		refusedKeyLog: rate.Sometimes{Interval: reminderInterval},
		members:       map[fabric.MemberID][]string{},
		moved:         map[fabric.MemberID]bool{},
	}
	s.status.Strict = cfg.Strict

	// The saved addresses come first, or the current ones would count as the first known.
	s.firstAddrs = s.loadAddresses()
	s.SetPeer(cfg.Owner.Member, cfg.URLs)

	s.signer = s.newSigner(cfg.Owner.Member)
	s.startAuditor(audit.Config{
		Signer:     s.signer,
		Owns:       s.owns,
		Trusts:     s.trusts,
		Evidence:   s.load(),
		Strict:     cfg.Strict,
		Certifies:  s.certifies,
		CurrentKey: s.currentKey,
		LeaderKeys: s.loadLeaderKeys(),
	})
	return s
}

// SignEntries implements engine.Config.SignEntries.
func (s *Service) SignEntries(term uint64, entries []*raftpb.Entry) []byte {
	return s.sign(term, entries)
}

// newSigner creates a key in the name of id, and signs it with the peer certificate if possible.
func (s *Service) newSigner(id fabric.MemberID) (signer *audit.Signer) {
	var seed [32]byte
	rand.Read(seed[:])
	owner := s.cfg.Owner
	owner.Member = id

	cert, err := s.certificate()
	if err == nil {
		signer, err = audit.NewSigner(owner, seed, cert)
	}
	s.status.Certified = cert != nil && err == nil
	if err == nil {
		return signer
	}

	// The peers still accept a key without a certificate if they receive it first hand.
	s.cfg.Logger.Warn("cannot sign the audit key with the peer certificate; evidence against this member cannot be verified offline", slog.Any("error", err))
	signer, _ = audit.NewSigner(owner, seed, nil) // cannot fail without a certificate
	return signer
}

// certificate returns this member's peer certificate, or nil if it has none.
func (s *Service) certificate() (*tls.Certificate, error) {
	switch c := s.cfg.TLSConfig; {
	case c != nil && len(c.Certificates) > 0:
		return &c.Certificates[0], nil
	case s.cfg.TLS.CertFile == "":
		return nil, nil
	}

	cert, err := tls.LoadX509KeyPair(s.cfg.TLS.CertFile, s.cfg.TLS.KeyFile)
	return &cert, err
}

// Queue submits an input for the auditor, which the engine has produced in Output.Audit. It does
// not block, because the engine produces no further input until Config.Audited has been called.
func (s *Service) Queue(in *audit.Input) { s.inputs <- in }

// reminderInterval is how often the log message about an exposed member or certificate is repeated.
const reminderInterval = time.Minute

// Run processes queued input until ctx is done.
func (s *Service) Run(ctx context.Context) {
	remind := time.NewTicker(reminderInterval)
	defer remind.Stop()

	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() { s.runWriter(ctx) })

	for {
		select {
		case <-remind.C:
			state, _ := s.Status()
			for _, r := range state.Reports {
				if isExposure(&r) {
					s.log(&r)
				}
			}

		case in := <-s.inputs:
			out := s.step(in)
			s.cfg.Audited(&out)
			s.publish(&out)

		case <-ctx.Done():
			return
		}
	}
}

// publish reports the findings and the coverage in out, and passes what must be saved to runWriter.
func (s *Service) publish(out *audit.Output) {
	s.mu.Lock()
	s.status.Unaudited = describeCoverage(out.Coverage)
	if out.SaveKeys != nil {
		s.unsavedKeys = out.SaveKeys
	}
	hasUnsaved := s.unsaved || s.unsavedKeys != nil
	s.mu.Unlock()

	if hasUnsaved {
		chans.Signal(s.unwritten)
	}

	for _, f := range out.Findings {
		r := NewReport(time.Now(), &f)
		if f.Evidence == nil {
			s.Report(r)
			continue
		}

		if !chans.Offer(s.exposures, exposure{report: r, evidence: f.Evidence}) {
			s.Report(r) // The disk hangs. The other members have a copy of the evidence.
		}
	}
}

func describeCoverage(all []audit.Coverage) (unaudited []status.Unaudited) {
	for _, c := range all {
		unaudited = append(unaudited, status.Unaudited(c))
	}
	return unaudited
}

// An exposure is a finding that is reported when its evidence has been written.
type exposure struct {
	report   status.AuditReport
	evidence *audit.Evidence
}

// runWriter writes the service's files until ctx is done. The auditor must not wait for the disk, or a
// hung disk would keep it from signing, and its peers would suspect this member.
func (s *Service) runWriter(ctx context.Context) {
	for {
		select {
		case <-s.unwritten:
			s.saveAddresses()
			s.saveLeaderKeys()
		case e := <-s.exposures:
			e.report.File = s.save(e.evidence)
			s.Report(e.report)
		case <-ctx.Done():
			return
		}
	}
}

// NewReport converts a finding that was made at the given time.
func NewReport(at time.Time, f *audit.Finding) status.AuditReport {
	return status.AuditReport{
		Member:   f.Member,
		Involved: f.Involved,
		Verdict:  status.Verdict(f.Verdict),
		Text:     f.Text,
		Time:     at,
	}
}

// Report logs r, keeps it for Status and passes it to Config.Found.
func (s *Service) Report(r status.AuditReport) {
	s.record(&r)
	s.log(&r)
	s.cfg.Found(r)
}

func (s *Service) log(r *status.AuditReport) {
	if isExposure(r) {
		s.cfg.Logger.Error(r.String(), slog.String("evidence", r.File))
	} else {
		s.cfg.Logger.Warn(r.String())
	}
}

func isExposure(r *status.AuditReport) bool {
	return r.Verdict == status.VerdictExposed || r.Verdict == status.VerdictExposedCertificate
}

// maxReports bounds the retained reports. Those that expose a member are dropped last.
const maxReports = 256

// record stores r in place of the previous report for the same member and verdict, and sets
// r.Count.
func (s *Service) record(r *status.AuditReport) {
	s.mu.Lock()
	defer s.mu.Unlock()

	reports := s.status.Reports
	r.Count = 1
	if i := slices.IndexFunc(reports, repeats(r)); i >= 0 {
		r.Count += reports[i].Count
		reports = slices.Delete(reports, i, i+1)
	}
	reports = append(reports, *r)

	if len(reports) > maxReports {
		// An impostor can invent IDs, and must not be able to displace other reports that way.
		i := slices.IndexFunc(reports, s.isAboutStranger)
		if i < 0 {
			i = max(slices.IndexFunc(reports, exposesNoMember), 0)
		}
		reports = slices.Delete(reports, i, i+1)
	}
	s.status.Reports = reports
}

// repeats returns a predicate for the report with the same verdict on the same members or certificates as r.
func repeats(r *status.AuditReport) func(status.AuditReport) bool {
	return func(o status.AuditReport) bool {
		if r.Member == 0 && o.File != r.File {
			return false
		}
		return o.Verdict == r.Verdict && o.Member == r.Member && slices.Equal(o.Involved, r.Involved)
	}
}

// isAboutStranger reports whether r names an ID that has never belonged to a member. The caller must
// hold mu.
func (s *Service) isAboutStranger(r status.AuditReport) bool {
	isStranger := func(id fabric.MemberID) bool { return id != 0 && s.firstAddrs[id] == nil }
	return exposesNoMember(r) && (isStranger(r.Member) || slices.ContainsFunc(r.Involved, isStranger))
}

func exposesNoMember(r status.AuditReport) bool {
	return r.Verdict != status.VerdictExposed
}

// Status returns a copy of the status and the IDs of the current members.
func (s *Service) Status() (state *status.Audit, members []fabric.MemberID) {
	if s == nil {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	members = slices.Collect(maps.Keys(s.members))

	// Reports about removed members are hidden but kept, because etcd removes and re-adds moved peers
	// when it applies a snapshot. A conflict stays, because the remaining members may bear its effects.
	state = new(s.status)
	state.Reports = nil
	for _, r := range s.status.Reports {
		if r.Member == 0 || s.members[r.Member] != nil || s.isAboutStranger(r) {
			state.Reports = append(state.Reports, r)
		}
	}
	return state, members
}
