package audit

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/mldsa"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/decode"
)

// An Owner identifies the incarnation to which a key belongs.
type Owner struct {
	Cluster     uint64
	Member      fabric.MemberID
	Incarnation uint64
}

// A Key is the public key of one process together with its claimed owner. Anyone can create a key
// for any owner; see Verify. A Key is immutable.
type Key struct {
	binding
	chain     []byte // DER certificates, the member's first; empty without TLS
	signature []byte // signature of the binding by the member's certificate
	encoded   []byte
	id        Hash // hash of encoded
}

// A binding associates a public key with its owner. The member's certificate signs it.
type binding struct {
	Owner
	Public [ed25519.PublicKeySize]byte
}

// maxKey bounds the encoded size of a key and its certificates, in bytes. It has room for seven
// certificates with the largest keys that TLS accepts, those of ML-DSA-87.
const maxKey = 64 << 10

// bindingDomain prevents a TLS handshake signature from being accepted as the signature of a
// binding. It is longer than the 64-byte prefix of signed handshake data, half of which a client
// chooses (RFC 5246 section 7.4.3, RFC 8446 section 4.4.3).
const bindingDomain = "raftdv claims, version 1: the owner of this certificate signs its claims with this key\x00"

// message returns the bytes that the certificate signs.
func (b *binding) message() []byte {
	return appendFixed([]byte(bindingDomain), b)
}

// Bytes returns the encoding of k, which the caller must not modify.
func (k *Key) Bytes() []byte { return k.encoded }

// Leaf returns the certificate that claims to have signed k, or nil. It verifies nothing.
func (k *Key) Leaf() *x509.Certificate {
	chain, err := x509.ParseCertificates(k.chain)
	if err != nil || len(chain) == 0 {
		return nil
	}
	return chain[0]
}

// ParseKey decodes the result of Key.Bytes. It verifies nothing, and retains b.
func ParseKey(b []byte) (*Key, error) {
	k := &Key{encoded: b, id: sha256.Sum256(b)}

	r := decode.NewReader(b)
	r.Fixed(&k.binding)
	k.chain = readBytes(&r)
	k.signature = readBytes(&r)
	if !r.Done() || len(b) > maxKey {
		return nil, fmt.Errorf("%w: key of %d bytes (the limit is %d)", errMalformed, len(b), maxKey)
	}
	return k, nil
}

// A Signer holds the private half of a Key. An honest member signs only through its Auditor, which
// never contradicts itself.
type Signer struct {
	Key     *Key
	private ed25519.PrivateKey
}

// NewSigner creates the signing key of a process. seed must be random and must be neither stored
// nor reused, because two processes with one key could contradict each other and so incriminate an
// honest member (invariant A2). cert is the member's peer certificate, or nil without TLS.
// NewSigner never fails if cert is nil.
func NewSigner(o Owner, seed [ed25519.SeedSize]byte, cert *tls.Certificate) (*Signer, error) {
	private := ed25519.NewKeyFromSeed(seed[:])
	public := private.Public().(ed25519.PublicKey)

	k, err := certify(binding{Owner: o, Public: [ed25519.PublicKeySize]byte(public)}, cert)
	if err != nil {
		return nil, err
	}
	return &Signer{Key: k, private: private}, nil
}

// Recertify returns the signer's key under another certificate, for example a renewed one.
func (s *Signer) Recertify(cert *tls.Certificate) (*Key, error) { return certify(s.Key.binding, cert) }

// certify returns the key with the binding b, which it signs with cert unless that is nil.
func certify(b binding, cert *tls.Certificate) (*Key, error) {
	var chain, signature []byte
	if cert != nil {
		signer, ok := cert.PrivateKey.(crypto.Signer)
		if !ok {
			return nil, fmt.Errorf("a private key of type %T cannot sign", cert.PrivateKey)
		}

		kind, opts := algorithm(signer.Public())
		if kind == x509.UnknownSignatureAlgorithm {
			return nil, fmt.Errorf("the peer certificate has a key of the unknown type %T: "+
				"use ECDSA, Ed25519, RSA or ML-DSA", signer.Public())
		}

		var err error
		signature, err = crypto.SignMessage(signer, rand.Reader, b.message(), opts)
		if err != nil {
			return nil, fmt.Errorf("sign with the peer certificate: %w", err)
		}
		chain = slices.Concat(cert.Certificate...)
	}

	encoded := appendFixed(nil, &b)
	encoded = appendBytes(encoded, chain)
	encoded = appendBytes(encoded, signature)

	if len(encoded) > maxKey {
		return nil, fmt.Errorf("the certificates and their signature take %d bytes, and peers accept %d: "+
			"use a shorter chain", len(encoded), maxKey)
	}
	return ParseKey(encoded)
}

// algorithm returns how a certificate with the given key signs a binding, or x509.UnknownSignatureAlgorithm.
func algorithm(public crypto.PublicKey) (x509.SignatureAlgorithm, crypto.SignerOpts) {
	switch public := public.(type) {
	case *ecdsa.PublicKey:
		return x509.ECDSAWithSHA256, crypto.SHA256
	case *rsa.PublicKey:
		return x509.SHA256WithRSAPSS, &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash, Hash: crypto.SHA256}
	case ed25519.PublicKey:
		return x509.PureEd25519, crypto.Hash(0)
	case *mldsa.PublicKey:
		switch public.Parameters() {
		case mldsa.MLDSA44():
			return x509.MLDSA44, crypto.Hash(0)
		case mldsa.MLDSA65():
			return x509.MLDSA65, crypto.Hash(0)
		case mldsa.MLDSA87():
			return x509.MLDSA87, crypto.Hash(0)
		}
	}
	return x509.UnknownSignatureAlgorithm, nil
}

// A Roster holds the trusted information that is needed to verify the owner of a key.
type Roster struct {
	Cluster uint64
	// URLs are the peer URLs of all members.
	URLs map[fabric.MemberID][]string
	// Roots are the certificate authorities of the peer certificates, or nil if they are unknown.
	Roots *x509.CertPool
	// At is the time at which certificates must be valid. The zero value means now.
	At time.Time
	// Allows reports whether a member may use a certificate that is otherwise valid. Nil allows all.
	Allows func(*x509.Certificate) bool
}

// ErrUndecided means that a signing key may belong to the member named in it, but that someone else
// could also have created it.
var ErrUndecided = errors.New("ownership of the signing key cannot be decided")

// Verify returns nil if the key can have been created only by the member named in it. That is the
// case if the key is signed by a certificate that TLS accepts for that member's peer URL and for no
// other member's. Any error other than ErrUndecided means that the key does not belong to the
// member.
func (k *Key) Verify(r *Roster) error {
	leaf, err := k.VerifyCertificate(r)
	if err != nil {
		return err
	}
	if len(r.URLs[k.Member]) == 0 {
		return fmt.Errorf("%w: member %s is not in the member list: use a member list from before its removal",
			ErrUndecided, k.Member)
	}

	fits := func(peerURL string) bool {
		u, err := url.Parse(peerURL)
		return err == nil && leaf.VerifyHostname(u.Hostname()) == nil
	}
	if !slices.ContainsFunc(r.URLs[k.Member], fits) {
		return fmt.Errorf("the key's certificate (%s) is not for member %s at %v",
			leaf.Subject, k.Member, r.URLs[k.Member])
	}

	// Members that share a certificate can create keys in each other's names.
	for _, id := range slices.Sorted(maps.Keys(r.URLs)) {
		if id != k.Member && slices.ContainsFunc(r.URLs[id], fits) {
			return fmt.Errorf("%w: the key's certificate is valid for both member %s and member %s",
				ErrUndecided, id, k.Member)
		}
	}
	return nil
}

// VerifyCertificate returns the certificate that has signed the key, provided that it is valid for a peer on
// any host. It ignores r.URLs, and its errors are like those of Verify.
func (k *Key) VerifyCertificate(r *Roster) (*x509.Certificate, error) {
	switch {
	case len(k.chain) == 0:
		return nil, fmt.Errorf("%w: the key has no certificate, as in a cluster without peer TLS, "+
			"so anyone could have created it", ErrUndecided)
	case r.Roots == nil:
		return nil, fmt.Errorf("%w without the CA certificate", ErrUndecided)
	case k.Cluster != r.Cluster:
		return nil, fmt.Errorf("the key belongs to cluster %x, but the member list is for cluster %x",
			k.Cluster, r.Cluster)
	}

	leaf, err := k.certificate(r)
	if err != nil {
		return nil, err
	}
	if r.Allows != nil && !r.Allows(leaf) {
		return nil, fmt.Errorf("the key's certificate (%s) is revoked, "+
			"or has none of the names that are allowed for peers", leaf.Subject)
	}
	return leaf, nil
}

// certificate verifies and returns the certificate that signed the key.
func (k *Key) certificate(r *Roster) (*x509.Certificate, error) {
	// The parser also fails for valid certificates, such as those with an elliptic curve that it does not know.
	chain, err := x509.ParseCertificates(k.chain)
	if err != nil {
		return nil, errCannotCheck(err)
	}

	leaf := chain[0]
	between := x509.NewCertPool()
	for _, c := range chain[1:] {
		between.AddCert(c)
	}

	kind, _ := algorithm(leaf.PublicKey)
	if kind == x509.UnknownSignatureAlgorithm {
		return nil, errCannotCheck(fmt.Errorf("%q has a key of an unknown kind", leaf.Subject))
	}
	if err := leaf.CheckSignature(kind, k.message(), k.signature); err != nil {
		return nil, fmt.Errorf("the key is not signed by its certificate: %w", err)
	}

	_, err = leaf.Verify(x509.VerifyOptions{Roots: r.Roots, Intermediates: between, CurrentTime: r.At})
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		// The certificate may have been valid when it signed the key.
		return nil, fmt.Errorf("%w: %w: repeat the verification for an earlier time "+
			"at which the evidence is known to have existed", ErrUndecided, err)
	}
	if err == nil {
		return leaf, nil
	}

	// The error of Verify does not tell a false signature from one that it cannot check.
	for _, c := range chain {
		if c.SignatureAlgorithm == x509.UnknownSignatureAlgorithm {
			return nil, errCannotCheck(fmt.Errorf("%q is signed with a key of an unknown kind", c.Subject))
		}
	}
	return nil, fmt.Errorf("invalid certificate for the signing key: %w", err)
}

// errCannotCheck returns the error for a certificate that this program does not understand. A later release may
// have accepted that certificate, so the error must not clear its member.
func errCannotCheck(cause error) error {
	return fmt.Errorf("%w: cannot check its certificate: %w: try the latest release of raftdv", ErrUndecided, cause)
}
