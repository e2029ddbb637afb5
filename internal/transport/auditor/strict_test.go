package auditor

import (
	"crypto/mldsa"
	"crypto/tls"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/raftdv/status"
)

func TestStrictModeNeedsCertificateThatPeersAccept(t *testing.T) {
	foreign := certificate(t, "192.0.2.1")
	foreign.TrustedCAFile = certificate(t, "192.0.2.1").TrustedCAFile

	for name, c := range map[string]struct {
		tls   transport.TLSInfo
		valid bool
	}{
		"its own":            {tls: certificate(t, "192.0.2.1"), valid: true},
		"none":               {},
		"for another host":   {tls: certificate(t, "192.0.2.9")},
		"of an untrusted CA": {tls: foreign},
	} {
		if err := start(Config{TLS: c.tls, Strict: true}).CheckStrict(); (err == nil) != c.valid {
			t.Errorf("%s: CheckStrict() = %v, want valid = %v", name, err, c.valid)
		}
	}
}

func TestStrictModeAcceptsMLDSACertificate(t *testing.T) {
	key, err := mldsa.GenerateKey(mldsa.MLDSA87())
	if err != nil {
		t.Fatal(err)
	}
	root := testcert.NewAuthorityWithKey("peers", key)
	issuer := root.IntermediateWithKey("between", key)
	cert := issuer.IssueRequest(testcert.Request{Hosts: []string{"192.0.2.1"}, Key: key})

	s := start(Config{
		TLS:       root.Files(t, "192.0.2.1"),
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{cert}},
		Strict:    true,
	})
	if err := s.CheckStrict(); err != nil {
		t.Error(err)
	}
}

// Such a key is no basis for evidence, but its member must be able to lead.
func TestKeyIsCertifiedAfterItsMemberHasMovedOrReplacedAnother(t *testing.T) {
	s := start(Config{TLS: certificate(t, "192.0.2.3"), Strict: true})
	if s.certifies(s.newSigner(2).Key) {
		t.Error("a key is certified by another host's certificate")
	}

	s.SetPeer(2, []string{"https://192.0.2.3:2380"})
	if !s.certifies(s.newSigner(2).Key) {
		t.Error("the key of a member that has moved is refused")
	}

	s.SetPeer(2, nil)
	s.SetPeer(3, []string{"https://192.0.2.3:2380"})
	if !s.certifies(s.newSigner(3).Key) {
		t.Error("the key of a member that has replaced another on the same host is refused")
	}
}

func TestRenewedCertificateTakesThePlaceOfRevokedOne(t *testing.T) {
	authority := testcert.NewAuthority("peers")
	s := start(Config{TLS: authority.Files(t, "192.0.2.1"), Strict: true})
	revoked := authority.Revoke(t, s.cfg.TLS)
	s.cfg.TLS = authority.Files(t, "192.0.2.1")
	s.cfg.TLS.CRLFile = revoked

	if s.certifies(s.signer.Key) || s.owns(s.signer.Key, false) {
		t.Error("a key with a revoked certificate is accepted")
	}
	if k := s.currentKey(); !s.certifies(k) || k.Public != s.signer.Key.Public {
		t.Error("want the same key accepted with the renewed certificate")
	}
}

func TestExpiredCertificateCanBeNamedUnlessItIsForeign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := start(Config{TLS: certificate(t, "192.0.2.1")})
		foreign := start(Config{TLS: certificate(t, "192.0.2.1")})
		time.Sleep(time.Until(s.signer.Key.Leaf().NotAfter) + time.Hour)

		if s.trusts(s.signer.Key, false) {
			t.Error("an expired certificate can be named although the caller does not allow it")
		}
		if !s.trusts(s.signer.Key, true) {
			t.Error("an expired certificate of the peers' CA cannot be named")
		}
		if s.trusts(foreign.signer.Key, true) {
			t.Error("an expired certificate of another CA can be named")
		}
	})
}

func TestLeaderKeysSurviveRestart(t *testing.T) {
	s := start(Config{Dir: filepath.Join(t.TempDir(), "evidence"), Strict: true})
	key := s.newSigner(2).Key
	s.publish(&audit.Output{SaveKeys: []*audit.Key{key}})
	s.saveLeaderKeys()

	if keys := start(s.cfg).loadLeaderKeys(); len(keys) != 1 || keys[0].Public != key.Public {
		t.Errorf("keys after a restart = %v, want the saved one", keys)
	}
}

func TestInventedIDsDisplaceNoOtherReport(t *testing.T) {
	s := start(Config{})
	s.record(&status.AuditReport{Involved: []fabric.MemberID{1, 2}, Verdict: status.Verdict(audit.Fork)})
	for id := range fabric.MemberID(2 * maxReports) {
		s.record(&status.AuditReport{Member: 100 + id, Verdict: status.Verdict(audit.Impostor)})
	}

	state, _ := s.Status()
	if len(state.Reports) != maxReports || state.Reports[0].Verdict != status.Verdict(audit.Fork) {
		t.Errorf("%d reports, of which the first is %+v; want %d, beginning with the fork",
			len(state.Reports), state.Reports[0], maxReports)
	}
}
