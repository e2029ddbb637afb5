package audit

import (
	"bytes"
	"errors"
	"fmt"
)

// Evidence proves that a member misbehaved. It consists of two statements that are signed with the
// same key and cannot both be true.
type Evidence struct {
	Key *Key
	A   *Statement
	B   *Statement
}

// equivocation describes how the two statements conflict, or returns "" if they do not.
func (e *Evidence) equivocation() string {
	if a, b := contradicting(e.A, e.B); a != nil {
		return contradiction(a, b)
	}
	if e.A.Number == e.B.Number && e.A.hash != e.B.hash {
		return fmt.Sprintf("two versions of its statement %d", e.A.Number)
	}
	return ""
}

// String describes the equivocation in one sentence.
func (e *Evidence) String() string {
	return fmt.Sprintf("member %s signed %s", e.Key.Member, e.equivocation())
}

func (e *Evidence) check() error {
	switch {
	case e.equivocation() == "":
		return errors.New("the two statements do not contradict each other")
	case !e.Key.signed(e.A) || !e.Key.signed(e.B):
		return errors.New("a statement in the evidence has no valid signature by the accused member's key")
	}
	return nil
}

const (
	evidenceMagic = "raftdv evidence 1\n"
	// Extension is the file name extension of evidence files.
	Extension = ".evidence"
	// MaxEvidence bounds encoded evidence, in bytes.
	MaxEvidence = maxKey + 4<<10
)

// Bytes returns the content of an evidence file, which is a magic line followed by the key and the
// two statements, each prefixed with its length.
func (e *Evidence) Bytes() []byte {
	b := appendBytes([]byte(evidenceMagic), e.Key.encoded)
	b = appendBytes(b, e.A.encoded)
	return appendBytes(b, e.B.encoded)
}

// ParseEvidence decodes the output of Evidence.Bytes. It fails unless both statements are signed by
// the key and contradict each other. The caller must use Key.Verify to establish who owns the key.
func ParseEvidence(b []byte) (*Evidence, error) {
	e, err := decodeEvidence(b)
	if err != nil {
		return nil, err
	}
	if err := e.check(); err != nil {
		return nil, err
	}
	return e, nil
}

// decodeEvidence decodes evidence without checking it.
func decodeEvidence(b []byte) (e *Evidence, err error) {
	b, ok := bytes.CutPrefix(b, []byte(evidenceMagic))
	r := reader{b: b}
	key := r.bytes()
	first := r.bytes()
	second := r.bytes()
	if !ok || !r.done() {
		return nil, fmt.Errorf("%w: not an evidence file of version 1", errMalformed)
	}

	e = new(Evidence)
	e.Key, err = parseKey(key)
	if err != nil {
		return nil, err
	}
	e.A, err = parseStatement(first)
	if err != nil {
		return nil, err
	}
	e.B, err = parseStatement(second)
	return e, err
}
