package audit

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
)

// A Statement is what one signature covers. It is never modified.
type Statement struct {
	header
	Claims  []Claim
	encoded []byte // heading, claims, signature
	hash    Hash   // of what is signed
}

type header struct {
	KeyID Hash
	// Number counts the statements under the key, from 1.
	Number uint64
}

// maxClaims bounds the claims of a statement.
const maxClaims = 16

// Sign makes a statement of up to 16 claims.
func (s *Signer) Sign(number uint64, claims ...Claim) *Statement {
	h := header{s.Key.id, number}
	b := appendFixed(appendFixed(nil, &h), claims)
	return &Statement{h, claims, append(b, ed25519.Sign(s.private, b)...), sha256.Sum256(b)}
}

func parseStatement(b []byte) (*Statement, error) {
	r := reader{b: b[:max(0, len(b)-ed25519.SignatureSize)]}
	s := &Statement{encoded: b, hash: sha256.Sum256(r.b)}
	for r.fixed(&s.header); len(r.b) > 0 && len(s.Claims) < maxClaims; {
		var c Claim
		if r.fixed(&c); !c.isValid() {
			r.fail()
		}
		s.Claims = append(s.Claims, c)
	}
	if !r.done() {
		return nil, fmt.Errorf("%w: a statement of %d bytes", ErrMalformed, len(b))
	}
	return s, nil
}

func (k *Key) signed(s *Statement) bool {
	n := len(s.encoded) - ed25519.SignatureSize
	return s.KeyID == k.id && ed25519.Verify(k.Public[:], s.encoded[:n], s.encoded[n:])
}

// contradicting returns a claim of each statement that contradict each other, or nil.
func contradicting(s, o *Statement) (a, b *Claim) {
	for i := range s.Claims {
		for j := range o.Claims {
			if s.Claims[i].Contradicts(&o.Claims[j]) {
				return &s.Claims[i], &o.Claims[j]
			}
		}
	}
	return nil, nil
}

// Evidence is two statements under one key that cannot both be true.
type Evidence struct {
	Key  *Key
	A, B *Statement
}

// equivocation says what was signed that should not have been; "": nothing.
func (e *Evidence) equivocation() string {
	if a, b := contradicting(e.A, e.B); a != nil {
		return contradiction(a, b)
	}
	if e.A.Number == e.B.Number && e.A.hash != e.B.hash {
		return fmt.Sprintf("two versions of its statement %d", e.A.Number)
	}
	return ""
}

// String explains it in a sentence.
func (e *Evidence) String() string {
	return fmt.Sprintf("member %s signed %s", e.Key.Member, e.equivocation())
}

func (e *Evidence) check() error {
	switch {
	case e.equivocation() == "":
		return errors.New("the two statements do not contradict each other")
	case !e.Key.signed(e.A) || !e.Key.signed(e.B):
		return errors.New("a statement is not signed by the key")
	}
	return nil
}

const (
	evidenceMagic = "raftdv evidence 1\n"
	// Extension ends the names of evidence files.
	Extension = ".evidence"
	// MaxEvidence bounds encoded evidence, in bytes.
	MaxEvidence = maxKey + 4<<10
)

// Bytes is the content of an evidence file: a line that says so, then the key and the two statements, each after its length.
func (e *Evidence) Bytes() []byte {
	return appendBytes(appendBytes(appendBytes([]byte(evidenceMagic), e.Key.encoded), e.A.encoded), e.B.encoded)
}

// ParseEvidence reads what Bytes wrote. It fails unless both statements are signed by the key and contradict each other.
// Whose key that is, is for Key.Verify to say.
func ParseEvidence(b []byte) (*Evidence, error) {
	e, err := decodeEvidence(b)
	if err == nil {
		err = e.check()
	}
	if err != nil {
		return nil, err
	}
	return e, nil
}

func decodeEvidence(b []byte) (e *Evidence, err error) {
	b, ok := bytes.CutPrefix(b, []byte(evidenceMagic))
	r := reader{b: b}
	key, first, second := r.bytes(), r.bytes(), r.bytes()
	if !ok || !r.done() {
		return nil, fmt.Errorf("%w: this is no evidence of version 1", ErrMalformed)
	}
	e = new(Evidence)
	if e.Key, err = parseKey(key); err != nil {
		return nil, err
	}
	if e.A, err = parseStatement(first); err != nil {
		return nil, err
	}
	e.B, err = parseStatement(second)
	return e, err
}
