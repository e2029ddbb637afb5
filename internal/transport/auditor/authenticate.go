package auditor

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// Any member can point another member's peer URL at itself and then impersonate that member. A key
// is therefore accepted only from the address at which its member was first seen, or with a
// certificate for that address.

const (
	addressesFile = "addresses.json"
	// maxAddresses bounds how many members' addresses are remembered. Above it, removed members are
	// forgotten.
	maxAddresses = 256
)

// SetPeer records the peer URLs of a member. An empty list means that the member was removed.
func (s *Service) SetPeer(id fabric.MemberID, urls []string) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(urls) == 0 {
		// The first address stays, or removing and adding a member would launder a move.
		delete(s.members, id)
		return
	}
	s.members[id] = slices.Clone(urls)

	if s.firstAddrs[id] == nil {
		s.firstAddrs[id] = slices.Clone(urls)
		s.unsaved = true
		if len(s.firstAddrs) > maxAddresses {
			maps.DeleteFunc(s.firstAddrs, func(id fabric.MemberID, _ []string) bool { return s.members[id] == nil })
		}
	}

	for _, u := range urls {
		s.noteURL(id, u)
	}
}

// noteURL marks a member as moved unless u is one of its first URLs, or adds TLS to one. Dropping TLS
// is a move, because the member no longer proves that the address is its own.
func (s *Service) noteURL(id fabric.MemberID, u string) {
	first := s.firstAddrs[id]
	if slices.Contains(first, u) {
		return
	}

	scheme, address, _ := strings.Cut(u, ":")
	withoutTLS := strings.TrimSuffix(scheme, "s") + ":" + address // https or unixs

	// A stored address without a scheme matches any scheme.
	i := slices.IndexFunc(first, func(known string) bool { return known == withoutTLS || known == address })
	if i < 0 {
		s.moved[id] = true
		return
	}

	// Replace the slice, because others may be reading it without the lock.
	s.firstAddrs[id] = slices.Concat(first[:i], []string{u}, first[i+1:])
	s.unsaved = true
}

// owns implements audit.Config.Owns.
func (s *Service) owns(k *audit.Key, firstHand bool) bool {
	s.mu.Lock()
	firstHand = firstHand && !s.moved[k.Member]
	// Include removed members, because they may still hold their certificates.
	r := audit.Roster{Cluster: s.cfg.Owner.Cluster, URLs: maps.Clone(s.firstAddrs)}
	for id, now := range s.members {
		if id != k.Member {
			r.URLs[id] = slices.Concat(r.URLs[id], now)
		}
	}
	s.mu.Unlock()

	// A key that came directly from its member is accepted. A forwarded key needs a certificate
	// check.
	if firstHand {
		return true
	}
	allows, err := s.policy()
	if err != nil {
		return false
	}
	r.Roots = s.roots()
	r.Allows = allows
	return r.Roots != nil && k.Verify(&r) == nil
}

// trusts implements audit.Config.Trusts.
func (s *Service) trusts(k *audit.Key, allowExpired bool) bool {
	allows, err := s.policy()
	if err != nil {
		return false
	}

	r := audit.Roster{Cluster: s.cfg.Owner.Cluster, Roots: s.roots(), Allows: allows}
	if leaf := k.Leaf(); allowExpired && leaf != nil && time.Now().After(leaf.NotAfter) {
		r.At = leaf.NotAfter
	}
	_, err = k.VerifyCertificate(&r)
	return err == nil
}

// policy returns the value for audit.Roster.Allows, which applies etcd's restrictions on peer certificates.
func (s *Service) policy() (func(*x509.Certificate) bool, error) {
	var revoked []x509.RevocationListEntry
	if file := s.cfg.TLS.CRLFile; file != "" {
		der, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		list, err := x509.ParseRevocationList(der)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		revoked = list.RevokedCertificateEntries
	}

	return func(cert *x509.Certificate) bool {
		isListed := func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(cert.SerialNumber) == 0 }
		return s.hasAllowedName(cert) && !slices.ContainsFunc(revoked, isListed)
	}, nil
}

// hasAllowedName applies etcd's --peer-cert-allowed-cn and --peer-cert-allowed-hostname to cert.
func (s *Service) hasAllowedName(cert *x509.Certificate) bool {
	if names := s.cfg.TLS.AllowedCNs; len(names) > 0 {
		return slices.Contains(names, cert.Subject.CommonName)
	}
	if hosts := s.cfg.TLS.AllowedHostnames; len(hosts) > 0 {
		return slices.ContainsFunc(hosts, func(host string) bool { return cert.VerifyHostname(host) == nil })
	}
	return true
}

// roots returns the CAs that certify forwarded keys, or nil if there are none. It also returns nil
// if TLS has a verification callback, because Key.Verify would ignore it.
func (s *Service) roots() *x509.CertPool {
	if s.cfg.CustomVerify {
		return nil
	}
	if c := s.cfg.TLSConfig; c != nil {
		if c.InsecureSkipVerify || c.VerifyPeerCertificate != nil || c.VerifyConnection != nil {
			return nil
		}
		return c.RootCAs
	}

	if s.cfg.TLS.TrustedCAFile == "" {
		return nil
	}
	roots, err := tlsutil.NewCertPool([]string{s.cfg.TLS.TrustedCAFile})
	if err != nil {
		return nil
	}
	return roots
}

// savedAddresses is the content of addressesFile. Its keys are member IDs in decimal, whereas a key
// of type fabric.MemberID would be encoded in hexadecimal.
type savedAddresses map[uint64][]string

// loadAddresses returns the saved first addresses. The map is not nil.
func (s *Service) loadAddresses() map[fabric.MemberID][]string {
	var saved savedAddresses
	if s.cfg.Dir != "" {
		err := s.readJSON(addressesFile, &saved)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.cfg.Logger.Warn("cannot read the saved peer addresses that authenticate members' signing keys; trusting the current addresses", slog.String("dir", s.cfg.Dir), slog.Any("error", err))
		}
	}

	homes := map[fabric.MemberID][]string{}
	for id, urls := range saved {
		homes[fabric.MemberID(id)] = urls
	}
	return homes
}

// saveAddresses saves the first addresses if they have changed and include a peer's.
func (s *Service) saveAddresses() {
	s.mu.Lock()
	var saved savedAddresses
	if s.unsaved && s.cfg.Dir != "" && len(s.firstAddrs) > 1 {
		saved = savedAddresses{}
		for id, urls := range s.firstAddrs {
			saved[uint64(id)] = urls
		}
		s.unsaved = false
	}
	s.mu.Unlock()

	if saved == nil {
		return
	}
	if err := s.writeJSON(addressesFile, saved); err != nil {
		s.cfg.Logger.Warn("cannot save the peer addresses that authenticate members' signing keys", slog.Any("error", err))
	}
}
