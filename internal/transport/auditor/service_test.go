package auditor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/raftdv/status"
)

func start(cfg Config) *Service {
	cfg.Owner, cfg.URLs, cfg.Logger = audit.Owner{Cluster: 7, Member: 1}, []string{"https://192.0.2.1:2380"}, slog.New(slog.DiscardHandler)
	s := New(cfg)
	s.SetPeer(2, []string{"http://192.0.2.2:2380"})
	return s
}

func against(s *Service, id fabric.MemberID) *audit.Evidence {
	k := s.newSigner(id)
	return &audit.Evidence{
		Key: k.Key,
		A:   k.Sign(1, audit.Claim{Kind: audit.Vote, Choice: 1}),
		B:   k.Sign(2, audit.Claim{Kind: audit.Vote, Choice: 3}),
	}
}

// Stored evidence against a member is still reported after a restart, until that member is removed
// from the cluster.
func TestEvidenceSurvivesRestartAndIsBounded(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "evidence")}
	s := start(cfg)
	damaged := ""
	for id := range fabric.MemberID(maxFiles + 1) {
		damaged = s.save(against(s, 10+id))
	}
	file := s.save(against(s, 2))
	if err := os.Truncate(damaged, 100); err != nil || len(s.files()) != maxFiles {
		t.Fatalf("unexpected evidence files: count = %d, error = %v", len(s.files()), err)
	}
	s = start(cfg)
	if got, _ := s.Status(); len(got.Reports) != 1 || got.Reports[0].File != file || got.Reports[0].Verdict != status.VerdictExposed {
		t.Errorf("status after a restart = %+v, want one exposed member with its evidence file", got)
	}
	if out := s.step(&audit.Input{Peers: []audit.Peer{{ID: 2}, {ID: 3, Signs: true, Reachable: true}}}); len(out.Packets) != 1 {
		t.Errorf("output = %+v, want one packet that forwards the evidence", out)
	}
	s.SetPeer(2, nil)
	if got, _ := s.Status(); len(got.Reports) != 0 {
		t.Errorf("status after the member was removed = %+v, want no reports", got)
	}
}

func TestSigningKeyIsAcceptedOnlyFromItsOwnerOrWithUniqueCertificate(t *testing.T) {
	info := certificate(t, "192.0.2.2", "192.0.2.3")
	for _, c := range []struct {
		name                  string
		change                func(*Service)
		firstHand, secondHand bool
	}{
		{"unique certificate", func(*Service) {}, true, true},
		{"scheme changed to https", func(s *Service) { s.SetPeer(2, []string{"https://192.0.2.2:2380"}) }, true, true},
		{"certificate shared by two members", func(s *Service) { s.SetPeer(3, []string{"https://192.0.2.3:2380"}) }, true, false},
		{
			"certificate shared with a removed member",
			func(s *Service) { s.SetPeer(3, []string{"https://192.0.2.3:2380"}); s.SetPeer(3, nil) },
			true,
			false,
		},
		{"allowed common name", func(s *Service) { s.cfg.TLS.AllowedCNs = []string{"192.0.2.2"} }, true, true},
		{"forbidden common name", func(s *Service) { s.cfg.TLS.AllowedCNs = []string{"peer"} }, true, false},
		{"allowed host", func(s *Service) { s.cfg.TLS.AllowedHostnames = []string{"192.0.2.3"} }, true, true},
		{"forbidden host", func(s *Service) { s.cfg.TLS.AllowedHostnames = []string{"peer"} }, true, false},
		{"revocation list configured", func(s *Service) { s.cfg.TLS.CRLFile = "revoked" }, true, false},
		{"moved to an address in its certificate", func(s *Service) { s.SetPeer(2, []string{"https://192.0.2.3:2380"}) }, true, true},
	} {
		s := start(Config{TLS: info})
		c.change(s)
		if k := s.newSigner(2).Key; s.owns(k, true) != c.firstHand || s.owns(k, false) != c.secondHand {
			t.Errorf("%s: owns() = %v for a direct key and %v for a relayed key", c.name, s.owns(k, true), s.owns(k, false))
		}
	}
}

func TestForwardedKeyIsVerifiedWithRootsOfTLSConfig(t *testing.T) {
	authority := testcert.NewAuthority("peers")
	cert := authority.Issue("192.0.2.2")
	roots := authority.Pool()
	for name, c := range map[string]struct {
		config *tls.Config
		want   bool
	}{
		"its CA":       {&tls.Config{RootCAs: roots}, true},
		"another CA":   {&tls.Config{RootCAs: x509.NewCertPool()}, false},
		"system roots": {&tls.Config{}, false},
		"callback":     {&tls.Config{RootCAs: roots, VerifyConnection: func(tls.ConnectionState) error { return nil }}, false},
	} {
		c.config.Certificates = []tls.Certificate{cert}
		s := start(Config{TLSConfig: c.config})
		if got := s.owns(s.newSigner(2).Key, false); got != c.want {
			t.Errorf("%s: owns() = %v for a forwarded key, want %v", name, got, c.want)
		}
	}
}

// A member that points another member's URL at itself cannot impersonate that member, even to a
// process that starts later.
func TestHijackedPeerURLDoesNotAuthenticateKey(t *testing.T) {
	s := start(Config{Dir: t.TempDir(), TLS: certificate(t, "192.0.2.3")})
	s.saveAddresses()
	for _, s := range []*Service{s, New(s.cfg)} {
		for _, u := range []string{"https://192.0.2.3:2380", "https://192.0.2.2:2380"} {
			if s.SetPeer(2, []string{u}); s.owns(s.newSigner(2).Key, true) {
				t.Errorf("the attacker's key was accepted with peer URL %s", u)
			}
		}
	}
}

func TestPeerURLThatDropsTLSDoesNotAuthenticateKey(t *testing.T) {
	s := start(Config{})
	key := s.newSigner(2).Key

	s.SetPeer(2, []string{"https://192.0.2.2:2380"})
	if !s.owns(key, true) {
		t.Error("the member's key was refused after its URL changed to https")
	}

	s.SetPeer(2, []string{"http://192.0.2.2:2380"})
	if s.owns(key, true) {
		t.Error("a key without a certificate was accepted after the URL changed to http")
	}
}

// certificate returns a certificate for the hosts from a new authority, which is the trusted CA.
func certificate(t *testing.T, hosts ...string) transport.TLSInfo {
	return testcert.NewAuthority("peers").Files(t, hosts...)
}

// A decimal key is also valid hexadecimal, so a change of base would silently assign the saved
// addresses to other members.
func TestAddressesFileHasDecimalKeys(t *testing.T) {
	cfg := Config{Dir: filepath.Join(t.TempDir(), "evidence")}
	s := start(cfg)
	s.SetPeer(26, []string{"http://192.0.2.26:2380"})
	s.saveAddresses()

	text, err := os.ReadFile(filepath.Join(cfg.Dir, addressesFile))
	if err != nil {
		t.Fatal(err)
	}
	const want = `"26":["http://192.0.2.26:2380"]`
	if !strings.Contains(string(text), want) {
		t.Errorf("the file lacks %s: %s", want, text)
	}
	if loaded := s.loadAddresses(); loaded[26] == nil {
		t.Errorf("loadAddresses() = %v, want an address for member 1a", loaded)
	}
}

// The key names member 2, but the certificate is that of another host.
func TestEvidenceAgainstCertificateExposesNoMemberAfterRestart(t *testing.T) {
	s := start(Config{Dir: t.TempDir(), TLS: certificate(t, "192.0.2.3")})
	for id := range fabric.MemberID(maxFiles) {
		s.save(against(s, 10+id))
	}

	accusation := &audit.Message{Evidence: against(s, 2)}
	in := &audit.Input{
		Peers:   []audit.Peer{{ID: 2}, {ID: 3, Signs: true, Reachable: true}},
		Packets: []audit.Packet{{Peer: 3, Body: accusation.Bytes()}},
	}
	for _, f := range s.step(in).Findings {
		if f.Evidence != nil {
			s.save(f.Evidence)
		}
	}
	if got := len(s.files()); got != maxFiles+1 {
		t.Fatalf("%d evidence files, want one in addition to the %d against members", got, maxFiles)
	}

	s = start(s.cfg)
	state, _ := s.Status()
	if len(state.Reports) != 1 || state.Reports[0].Verdict != status.VerdictExposedCertificate {
		t.Errorf("reports = %+v, want only the exposed certificate", state.Reports)
	}

	out := s.step(in)
	if len(out.Packets) != 0 {
		t.Error("the evidence is passed on as if member 2 were exposed")
	}
	for _, f := range out.Findings {
		if f.Evidence != nil {
			t.Errorf("the evidence is reported again: %s", f.Text)
		}
	}
}

func TestExposedCertificateIsLoggedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		s := start(Config{})
		s.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		s.record(&status.AuditReport{Verdict: status.VerdictExposedCertificate})

		ctx, cancel := context.WithTimeout(t.Context(), reminderInterval*3/2)
		defer cancel()
		s.Run(ctx)

		if strings.Count(log.String(), "EXPOSED") != 1 {
			t.Errorf("log = %q, want one reminder", log.String())
		}
	})
}
