package audit

import (
	"bytes"
	"crypto"
	"crypto/mldsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/testcert"
)

func TestMLDSACertificatesProveEvidence(t *testing.T) {
	const server = x509.ExtKeyUsageServerAuth
	fullBatch := logOf(2, 1, slices.Repeat([]string{"a"}, MaxSigned)...)
	otherBatch := logOf(2, 1, slices.Repeat([]string{"b"}, MaxSigned)...)

	for _, size := range []mldsa.Parameters{mldsa.MLDSA44(), mldsa.MLDSA65(), mldsa.MLDSA87()} {
		generate := func() crypto.Signer { return must(mldsa.GenerateKey(size)) }
		root := testcert.NewAuthorityWithKey("root", generate())

		issuer := root
		for intermediates := range 7 {
			if intermediates > 0 {
				issuer = issuer.IntermediateWithKey(fmt.Sprint(intermediates), generate())
			}
			if intermediates > 1 && intermediates < 6 {
				continue
			}

			cert := issue(issuer, generate(), server, "a.example")
			s := signerOf(1, 1, cert)
			receipts := []*Receipt{receiptOf(s, 2, fullBatch), receiptOf(s, 2, otherBatch)}

			for _, e := range []*Evidence{twoVotes(s), {Key: s.Key, Receipts: receipts}} {
				if got := verdictOn(e.Bytes(), rosterOf(root)); got != "proven" {
					t.Errorf("%v, %d intermediates: %s, want proven", size, intermediates, got)
				}
				if m := (&Message{Evidence: e}).Bytes(); len(e.Bytes()) > MaxEvidence || len(m) > MaxMessage {
					t.Errorf("%v, %d intermediates: a message of %d bytes is too large", size, intermediates, len(m))
				}
			}

			cert.PrivateKey = generate()
			if got := verdictOn(twoVotes(signerOf(1, 1, cert)).Bytes(), rosterOf(root)); got != "not" {
				t.Errorf("%v, %d intermediates, another private key: %s, want not", size, intermediates, got)
			}
		}
	}
}

func TestCertificateWithKeyOfUnknownKindLeavesEvidenceUndecided(t *testing.T) {
	var (
		publicKeyEC   = asn1.ObjectIdentifier{1, 2, 840, 10045, 2, 1}
		curveP256     = asn1.ObjectIdentifier{1, 2, 840, 10045, 3, 1, 7}
		signatureEC   = asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}
		root          = testcert.NewAuthority("root")
		key           = newKey()
		genuine       = issue(root.Intermediate("between"), key, x509.ExtKeyUsageServerAuth, "a.example")
		leaf, between = 0, 1
	)

	for name, c := range map[string]struct {
		certificate int
		replaced    asn1.ObjectIdentifier
	}{
		"the member's key":       {leaf, publicKeyEC},
		"its curve":              {leaf, curveP256},
		"the intermediate's key": {leaf, signatureEC},
		"the root's key":         {between, signatureEC},
	} {
		unknown := slices.Clone(c.replaced)
		unknown[len(unknown)-1] = 99
		chain := slices.Clone(genuine.Certificate)
		chain[c.certificate] = bytes.ReplaceAll(chain[c.certificate],
			must(asn1.Marshal(c.replaced)), must(asn1.Marshal(unknown)))

		e := twoVotes(signerOf(1, 1, &tls.Certificate{Certificate: chain, PrivateKey: key}))
		if got := verdictOn(e.Bytes(), rosterOf(root)); got != "undecided" {
			t.Errorf("%s: %s, want undecided", name, got)
		}
		e.NamesCertificate = true
		if got := verdictOn(e.Bytes(), rosterOf(root)); got != "undecided" {
			t.Errorf("%s, against the certificate: %s, want undecided", name, got)
		}
	}
}

// An unknownKey can sign, but has a public key that package x509 does not know.
type unknownKey struct{ crypto.Signer }

func (unknownKey) Public() crypto.PublicKey { return struct{}{} }

func TestUnusableCertificateIsExplained(t *testing.T) {
	cert := testcert.NewAuthority("root").Issue("a.example")

	for want, c := range map[string]*tls.Certificate{
		"unknown type":  {Certificate: cert.Certificate, PrivateKey: unknownKey{newKey()}},
		"shorter chain": {Certificate: [][]byte{make([]byte, maxKey)}, PrivateKey: cert.PrivateKey},
	} {
		if _, err := NewSigner(Owner{}, [32]byte{}, c); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("NewSigner returned %v, want an error with %q", err, want)
		}
	}
}
