package audit

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"

	"github.com/raftdv/dv/internal/base/decode"
)

// A Statement is a numbered batch of claims with one signature. It is immutable.
type Statement struct {
	header
	Claims  []Claim
	encoded []byte // header, claims and signature
	hash    Hash   // hash of the signed bytes
}

type header struct {
	KeyID Hash
	// Number is the sequence number of the statement under its key, starting at 1.
	Number uint64
}

// maxClaims bounds the number of claims in one statement.
const maxClaims = 16

// Sign makes a statement of up to 16 claims.
func (s *Signer) Sign(number uint64, claims ...Claim) *Statement {
	h := header{KeyID: s.Key.id, Number: number}
	b := appendFixed(nil, &h)
	b = appendFixed(b, claims)

	signature := ed25519.Sign(s.private, b)
	return &Statement{header: h, Claims: claims, encoded: append(b, signature...), hash: sha256.Sum256(b)}
}

func parseStatement(b []byte) (*Statement, error) {
	// The hash leaves out the signature, so that two signatures of one statement are no evidence.
	r := decode.NewReader(b[:max(0, len(b)-ed25519.SignatureSize)])
	s := &Statement{encoded: b, hash: sha256.Sum256(r.Rest())}

	r.Fixed(&s.header)
	for r.Len() > 0 && len(s.Claims) < maxClaims {
		var c Claim
		r.Fixed(&c)
		if !c.isValid() {
			r.Fail()
		}
		s.Claims = append(s.Claims, c)
	}

	if !r.Done() {
		return nil, fmt.Errorf("%w: cannot decode signed statement of %d bytes", errMalformed, len(b))
	}
	return s, nil
}

// signed reports whether s has a valid signature by k.
func (k *Key) signed(s *Statement) bool {
	n := len(s.encoded) - ed25519.SignatureSize
	return s.KeyID == k.id && ed25519.Verify(k.Public[:], s.encoded[:n], s.encoded[n:])
}

// contradicting returns a claim of s and a claim of o that contradict each other, or nil if there
// is no such pair.
func contradicting(s, o *Statement) (a, b *Claim) {
	for i := range s.Claims {
		for j := range o.Claims {
			if s.Claims[i].contradicts(&o.Claims[j]) {
				return &s.Claims[i], &o.Claims[j]
			}
		}
	}
	return nil, nil
}
