package auditor

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
)

// Config holds a service's settings.
type Config struct {
	Owner audit.Owner
	// URLs are this member's peer URLs.
	URLs []string
	TLS  transport.TLSInfo
	// Dir keeps evidence, and where members were first seen; "": nothing does.
	Dir        string
	Quarantine bool
	Logger     *zap.Logger
	// Audited is given the output of each step, and Found then what is to be shown of it.
	Audited func(*audit.Output)
	Found   func(audit.Report)
}

// A Service is safe for concurrent use. One that is nil stands for claims that are switched off: SetPeer and Status may be called.
type Service struct {
	cfg    Config
	step   func(*audit.Input) audit.Output
	inputs chan *audit.Input // holds one

	mu         sync.Mutex // guards the fields below
	status     audit.Status
	members    map[fabric.MemberID][]string // their peer URLs, without the scheme
	firstAddrs map[fabric.MemberID][]string // likewise, as they were first seen, also of former members
	moved      map[fabric.MemberID]bool     // who has had others while this process ran
	unsaved    bool                         // homes has changed
}

// New makes this process's key, and reads the evidence of earlier ones. What fails is logged, and done without.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, inputs: make(chan *audit.Input, 1), members: map[fabric.MemberID][]string{}, moved: map[fabric.MemberID]bool{}}
	s.status.Quarantine, s.firstAddrs = cfg.Quarantine, s.loadAddresses()
	s.SetPeer(cfg.Owner.Member, cfg.URLs)
	s.step = s.newAuditor(audit.Config{Signer: s.newSigner(cfg.Owner.Member), Owns: s.owns, Quarantine: cfg.Quarantine, Evidence: s.load()})
	return s
}

func (s *Service) newSigner(id fabric.MemberID) (signer *audit.Signer) {
	var seed [32]byte
	rand.Read(seed[:])
	owner := s.cfg.Owner
	if owner.Member = id; s.cfg.TLS.CertFile != "" {
		cert, err := tls.LoadX509KeyPair(s.cfg.TLS.CertFile, s.cfg.TLS.KeyFile)
		if err == nil {
			signer, err = audit.NewSigner(owner, seed, &cert)
		}
		if s.status.Certified = err == nil; err == nil {
			return signer
		}
		s.cfg.Logger.Warn("claims are not bound to the peer certificate: nobody can verify them offline", zap.Error(err))
	}
	signer, _ = audit.NewSigner(owner, seed, nil) // only a certificate can fail
	return signer
}

// Queue takes the engine's Output.Audit, and does not block: there is no other one before Config.Audited.
func (s *Service) Queue(in *audit.Input) { s.inputs <- in }

// reminderInterval is how often the log names a member that is exposed and was not removed.
const reminderInterval = time.Minute

// Run audits until ctx ends.
func (s *Service) Run(ctx context.Context) {
	remind := time.NewTicker(reminderInterval)
	defer remind.Stop()
	for {
		select {
		case <-remind.C:
			status, _ := s.Status()
			for _, r := range status.Reports {
				if r.Verdict == audit.Exposed {
					s.log(&r)
				}
			}
		case in := <-s.inputs:
			out := s.step(in)
			s.cfg.Audited(&out)
			s.saveAddresses()
			for _, f := range out.Findings {
				s.report(audit.Report{Member: f.Member.String(), Verdict: f.Verdict, Text: f.Text, Time: time.Now(), File: s.save(f.Evidence)})
			}
		case <-ctx.Done():
			return
		}
	}
}

func (s *Service) report(r audit.Report) {
	s.record(&r)
	s.log(&r)
	s.cfg.Found(r)
}

func (s *Service) log(r *audit.Report) {
	if r.Verdict == audit.Exposed {
		s.cfg.Logger.Error(r.String(), zap.String("evidence", r.File))
	} else {
		s.cfg.Logger.Warn(r.String())
	}
}

// maxReports bounds what is remembered; the oldest suspicion goes.
const maxReports = 256

// record counts a report, and keeps it in the place of the last one of its kind.
func (s *Service) record(r *audit.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.Count = 1
	all := slices.DeleteFunc(s.status.Reports, func(o audit.Report) bool {
		if o.Member == r.Member && o.Verdict == r.Verdict {
			r.Count += o.Count
		}
		return o.Member == r.Member && (o.Verdict == r.Verdict || o.Verdict == audit.Quarantined && r.Verdict == audit.Released)
	})
	if r.Verdict != audit.Released {
		all = append(all, *r)
	}
	if i := slices.IndexFunc(all, func(o audit.Report) bool { return slices.Contains(audit.Suspicions, o.Verdict) }); len(all) > maxReports {
		all = slices.Delete(all, max(i, 0), max(i, 0)+1)
	}
	s.status.Reports = all
}

// Status returns a copy, and who the members are.
func (s *Service) Status() (status *audit.Status, members []string) {
	if s == nil {
		return nil, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.members {
		members = append(members, id.String())
	}
	status = &audit.Status{Certified: s.status.Certified, Quarantine: s.status.Quarantine}
	for _, r := range s.status.Reports {
		if slices.Contains(members, r.Member) {
			status.Reports = append(status.Reports, r)
		}
	}
	return status, members
}
