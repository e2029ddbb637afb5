package audit

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"
)

// A member can change the member list so that its peers can no longer tell whether a key is its own. It cannot
// disown the certificate that has signed the key, so the evidence then names that certificate (invariant A5).

const (
	// CertificatePrefix begins the name of a file with evidence that names a certificate.
	CertificatePrefix = "certificate-"
	// maxExposedCertificates bounds Auditor.exposedCertificates. One that is forgotten can be reported again.
	maxExposedCertificates = 64
)

// exposeCertificate reports valid evidence whose keys cannot be attributed to a member. certified is the key
// of the half that is in this member's own log, or nil if peers have supplied both halves.
func (a *Auditor) exposeCertificate(pair *Evidence, certified *Key) {
	e := *pair
	e.NamesCertificate = true
	name := e.FileName()
	if len(e.Certificates()) == 0 || slices.Contains(a.exposedCertificates, name) {
		return
	}

	// Any follower can contradict an honest leader's receipt under its own certificate.
	holdsHalf := certified != nil
	if !holdsHalf && len(e.Certificates()) > 1 {
		return
	}

	// Anyone can make up a certificate, or attach another member's to a key. An expired certificate counts only
	// against the log: its private key may have been discarded carelessly, but a leader must not escape by expiry.
	for _, k := range e.keys() {
		if k != certified && !a.cfg.Trusts(k, holdsHalf) {
			return
		}
	}

	if len(a.exposedCertificates) >= maxExposedCertificates {
		a.exposedCertificates = slices.Delete(a.exposedCertificates, 0, 1)
	}
	a.exposedCertificates = append(a.exposedCertificates, name)
	a.out.Findings = append(a.out.Findings, e.Finding())
}

// Certificates returns the distinct certificates that claim to have signed the keys in e, or nil if a key has
// none. It verifies nothing.
func (e *Evidence) Certificates() (leaves []*x509.Certificate) {
	for _, k := range e.keys() {
		leaf := k.Leaf()
		if leaf == nil {
			return nil
		}
		leaves = append(leaves, leaf)
	}

	// Only the signed part identifies a certificate, because anyone can vary an ECDSA signature.
	compare := func(a, b *x509.Certificate) int { return bytes.Compare(a.RawTBSCertificate, b.RawTBSCertificate) }
	slices.SortFunc(leaves, compare)
	return slices.CompactFunc(leaves, func(a, b *x509.Certificate) bool { return compare(a, b) == 0 })
}

// FileName returns the name under which e is saved. It depends only on the member or the certificates
// that e names.
func (e *Evidence) FileName() string {
	if !e.NamesCertificate {
		return e.Key.Member.String() + Extension
	}

	h := sha256.New()
	for _, c := range e.Certificates() {
		h.Write(c.RawTBSCertificate)
	}
	return fmt.Sprintf("%s%.8x%s", CertificatePrefix, h.Sum(nil), Extension)
}

// holders describes who has signed e in terms of its certificates.
func (e *Evidence) holders() string {
	var names []string
	for _, c := range e.Certificates() {
		hosts := slices.Clone(c.DNSNames)
		for _, ip := range c.IPAddresses {
			hosts = append(hosts, ip.String())
		}
		names = append(names, fmt.Sprintf("%q (serial number %X, hosts %q, valid until %s)",
			c.Subject, c.SerialNumber, hosts, c.NotAfter.Format(time.RFC3339)))
	}

	if len(names) == 1 {
		return "a holder of the certificate " + names[0]
	}
	return "holders of the certificates " + strings.Join(names, " and ") + ", one of whom may be honest,"
}

// verifyCertificates implements Verify for evidence that names a certificate.
func (e *Evidence) verifyCertificates(r *Roster) error {
	for _, k := range e.keys() {
		if _, err := k.VerifyCertificate(r); err != nil {
			return err
		}
	}

	if len(e.Certificates()) > 1 {
		return fmt.Errorf("%w: %v", ErrUndecided, e)
	}
	return nil
}
