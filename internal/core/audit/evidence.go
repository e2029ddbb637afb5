package audit

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/raftdv/dv/internal/base/decode"
	"github.com/raftdv/dv/internal/base/format"
)

// Evidence proves that a member misbehaved. It consists of two things that the member has signed and
// that cannot both be true: either two statements under Key, or two receipts.
type Evidence struct {
	Key *Key
	A   *Statement
	B   *Statement
	// Receipts has two elements if A and B are nil. The first is signed with Key. The second may be
	// signed with another key of the same member.
	Receipts []*Receipt
	// NamesCertificate is true if the keys could not be attributed to the member that they name. The evidence
	// then accuses whoever holds their certificate. Only a file has this mark, and no message.
	NamesCertificate bool
}

// keys returns the keys with which the two halves are signed.
func (e *Evidence) keys() []*Key {
	if e.Receipts != nil {
		return []*Key{e.Key, e.Receipts[1].Key}
	}
	return []*Key{e.Key}
}

// Finding returns the finding that e supports.
func (e *Evidence) Finding() Finding {
	if e.NamesCertificate && len(e.Certificates()) > 1 {
		return Finding{Verdict: TwoCertificates, Text: e.String(), Evidence: e}
	}
	if e.NamesCertificate {
		return Finding{Verdict: ExposedCertificate, Text: e.String(), Evidence: e}
	}
	return Finding{Member: e.Key.Member, Verdict: Exposed, Text: e.String(), Evidence: e}
}

// equivocation describes how the two halves conflict, or returns "" if they do not.
func (e *Evidence) equivocation() string {
	if e.Receipts != nil {
		return e.twoLogs()
	}

	if a, b := contradicting(e.A, e.B); a != nil {
		return contradiction(a, b)
	}
	if e.A.Number == e.B.Number && e.A.hash != e.B.hash {
		return fmt.Sprintf("two versions of its statement %d", e.A.Number)
	}
	return ""
}

// twoLogs implements equivocation for receipts. The log of a leader only grows during its term.
func (e *Evidence) twoLogs() string {
	a := e.Receipts[0]
	b := e.Receipts[1]
	index, conflicts := a.conflict(b)
	if !conflicts || !a.sameSigner(b) || a.Term != b.Term {
		return ""
	}

	text := fmt.Sprintf("two versions of entry %d as the leader of term %d", index, a.Term)
	switch {
	case e.SpansProcesses():
		text += ", in two processes"
	case a.Key.Public != b.Key.Public:
		text += ", under two keys"
	}
	return text
}

// SpansProcesses reports whether the two halves claim to come from different processes of the member.
// The member has then equivocated as well, unless its disk was rolled back, or the cluster was
// restored with the same IDs, between the starts of those processes.
func (e *Evidence) SpansProcesses() bool {
	return e.Receipts != nil && e.Receipts[0].Key.Incarnation != e.Receipts[1].Key.Incarnation
}

// Verify returns nil if all keys in e can have been created only by the accused member, or by a holder of the
// accused certificate. See Key.Verify.
func (e *Evidence) Verify(r *Roster) error {
	if e.NamesCertificate {
		return e.verifyCertificates(r)
	}

	err := e.Key.Verify(r)
	if e.Receipts == nil {
		return err
	}

	// A key that is certainly not the member's outweighs one that is undecided.
	second := e.Receipts[1].Key.Verify(r)
	if err == nil || (second != nil && !errors.Is(second, ErrUndecided)) {
		return second
	}
	return err
}

// String describes the equivocation in one sentence.
func (e *Evidence) String() string {
	if e.NamesCertificate {
		return e.holders() + " signed " + e.equivocation()
	}
	return fmt.Sprintf("member %s signed %s", e.Key.Member, e.equivocation())
}

func (e *Evidence) check() error {
	switch {
	case e.equivocation() == "":
		return errors.New("the two statements do not contradict each other")
	case !e.isSigned():
		return errors.New("a statement in the evidence has no valid signature by the accused member's key")
	case e.NamesCertificate && len(e.Certificates()) == 0:
		for _, k := range e.keys() {
			if _, err := x509.ParseCertificates(k.chain); err != nil {
				return errCannotCheck(err)
			}
		}
		return errors.New("the evidence lacks the certificate that it accuses")
	}
	return nil
}

func (e *Evidence) isSigned() bool {
	if e.Receipts != nil {
		return e.Receipts[0].isValid() && e.Receipts[1].isValid()
	}
	return e.Key.signed(e.A) && e.Key.signed(e.B)
}

const (
	// An evidence file begins with evidenceMagic if it holds statements, and otherwise with receiptsMagic.
	// Statements need no version for the hash of entries, because both are signed by one process.
	evidenceMagic = "raftdv evidence 1\n"
	receiptsMagic = "raftdv evidence 2, signed entries\n"
	// latestEvidence is the highest version in those lines.
	latestEvidence = 2
	// certificateMark precedes either if Evidence.NamesCertificate is set.
	certificateMark = "against a certificate: "
	// Extension is the file name extension of evidence files.
	Extension = ".evidence"
	// MaxEvidence bounds encoded evidence, in bytes.
	MaxEvidence = 2*(maxKey+maxReceipt) + 1<<10
)

// Bytes returns the content of an evidence file, which is a magic line followed by the key and the
// two statements, or by two pairs of a key and a receipt. Each part is prefixed with its length.
func (e *Evidence) Bytes() []byte {
	var b []byte
	if e.NamesCertificate {
		b = []byte(certificateMark)
	}

	if e.Receipts != nil {
		b = e.Receipts[0].appendWithKey(append(b, receiptsMagic...))
		return e.Receipts[1].appendWithKey(b)
	}

	b = appendBytes(append(b, evidenceMagic...), e.Key.encoded)
	b = appendBytes(b, e.A.encoded)
	return appendBytes(b, e.B.encoded)
}

// ParseEvidence decodes the output of Evidence.Bytes. It fails unless both halves are signed and
// contradict each other. The caller must use Evidence.Verify to establish who owns the keys. The
// error wraps format.ErrLater for evidence of a later release, and ErrUndecided if the accused certificate
// cannot be parsed.
func ParseEvidence(b []byte) (*Evidence, error) {
	b, marked := bytes.CutPrefix(b, []byte(certificateMark))

	var version uint64
	_, _ = fmt.Fscanf(bytes.NewReader(b), "raftdv evidence %d", &version) // decodeEvidence refuses other files.
	if err := format.Check(version, latestEvidence); err != nil {
		return nil, err
	}

	e, err := decodeEvidence(b)
	if err != nil {
		return nil, err
	}

	e.NamesCertificate = marked
	if err := e.check(); err != nil {
		return nil, err
	}
	return e, nil
}

// decodeEvidence decodes evidence without checking it.
func decodeEvidence(b []byte) (e *Evidence, err error) {
	if rest, ok := bytes.CutPrefix(b, []byte(receiptsMagic)); ok {
		return decodeReceipts(rest)
	}

	b, ok := bytes.CutPrefix(b, []byte(evidenceMagic))
	r := decode.NewReader(b)
	key := readBytes(&r)
	first := readBytes(&r)
	second := readBytes(&r)
	if !ok || !r.Done() {
		return nil, fmt.Errorf("%w: not an evidence file, or one of an unsupported version", errMalformed)
	}

	e = new(Evidence)
	e.Key, err = ParseKey(key)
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

func decodeReceipts(b []byte) (*Evidence, error) {
	r := decode.NewReader(b)
	first, err := readReceipt(&r)
	if err != nil {
		return nil, err
	}
	second, err := readReceipt(&r)
	if err != nil {
		return nil, err
	}

	if !r.Done() {
		return nil, fmt.Errorf("%w: the evidence is followed by other data", errMalformed)
	}
	return &Evidence{Key: first.Key, Receipts: []*Receipt{first, second}}, nil
}
