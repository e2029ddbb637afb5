package auditor

import (
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/zap"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/audit"
)

func start(cfg Config) *Service {
	cfg.Owner, cfg.URLs, cfg.Logger = audit.Owner{Cluster: 7, Member: 1}, []string{"https://192.0.2.1:2380"}, zap.NewNop()
	s := New(cfg)
	s.SetPeer(2, []string{"http://192.0.2.2:2380"})
	return s
}

func against(s *Service, id fabric.MemberID) *audit.Evidence {
	k := s.newSigner(id)
	return &audit.Evidence{Key: k.Key, A: k.Sign(1, audit.Claim{Kind: audit.Vote, Choice: 1}), B: k.Sign(2, audit.Claim{Kind: audit.Vote, Choice: 3})}
}

// TestEvidenceSurvivesRestartAndIsBounded: evidence outlives the process, is bounded, and is shown until its member is removed.
func TestEvidenceSurvivesRestartAndIsBounded(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "evidence")}
	s := start(cfg)
	damaged := ""
	for id := range fabric.MemberID(maxFiles + 1) {
		damaged = s.save(against(s, 10+id))
	}
	file := s.save(against(s, 2))
	if err := os.Truncate(damaged, 100); err != nil || len(s.files()) != maxFiles {
		t.Fatalf("%d files, %v", len(s.files()), err)
	}
	s = start(cfg)
	if got, _ := s.Status(); len(got.Reports) != 1 || got.Reports[0].File != file || got.Reports[0].Verdict != audit.Exposed {
		t.Errorf("after a restart: %+v", got)
	}
	if out := s.step(&audit.Input{Peers: []audit.Peer{{ID: 2}, {ID: 3, Signs: true, Reachable: true}}}); len(out.Packets) != 1 {
		t.Errorf("it is not passed on: %+v", out)
	}
	s.SetPeer(2, nil)
	if got, _ := s.Status(); len(got.Reports) != 0 {
		t.Errorf("after its removal: %+v", got)
	}
}

func TestOwnsRequiresDirectLinkOrUniqueCertificate(t *testing.T) {
	info := certificate(t, "192.0.2.2:1", "192.0.2.3:1")
	for _, c := range []struct {
		name                  string
		change                func(*Service)
		firstHand, secondHand bool
	}{
		{"its certificate", func(*Service) {}, true, true},
		{"it has changed to https", func(s *Service) { s.SetPeer(2, []string{"https://192.0.2.2:2380"}) }, true, true},
		{"a certificate for two", func(s *Service) { s.SetPeer(3, []string{"https://192.0.2.3:2380"}) }, true, false},
		{"one of which has left", func(s *Service) { s.SetPeer(3, []string{"https://192.0.2.3:2380"}); s.SetPeer(3, nil) }, true, false},
		{"it may be revoked", func(s *Service) { s.cfg.TLS.CRLFile = "revoked" }, true, false},
		{"it has moved, with its certificate", func(s *Service) { s.SetPeer(2, []string{"https://192.0.2.3:2380"}) }, true, true},
	} {
		s := start(Config{TLS: info})
		c.change(s)
		if k := s.newSigner(2).Key; s.owns(k, true) != c.firstHand || s.owns(k, false) != c.secondHand {
			t.Errorf("%s: first hand %v, second hand %v", c.name, s.owns(k, true), s.owns(k, false))
		}
	}
}

// TestHijackedPeerURLDoesNotAuthenticateKey: who has a member's URL point to itself does not speak for it, not even to a process that starts meanwhile.
func TestHijackedPeerURLDoesNotAuthenticateKey(t *testing.T) {
	s := start(Config{Dir: t.TempDir(), TLS: certificate(t, "192.0.2.3:1")})
	s.saveAddresses()
	for _, s := range []*Service{s, New(s.cfg)} {
		for _, u := range []string{"https://192.0.2.3:2380", "https://192.0.2.2:2380"} {
			if s.SetPeer(2, []string{u}); s.owns(s.newSigner(2).Key, true) {
				t.Errorf("with %s its key counts", u)
			}
		}
	}
}

// certificate is its own authority.
func certificate(t *testing.T, hosts ...string) transport.TLSInfo {
	info, err := transport.SelfCert(zap.NewNop(), filepath.Join(t.TempDir(), "tls"), hosts, 1)
	if err != nil {
		t.Fatal(err)
	}
	info.TrustedCAFile = info.CertFile
	return info
}
