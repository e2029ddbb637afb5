package audit

import (
	"crypto/ed25519"
	"crypto/sha256"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/internal/base/bulkhash"
	"github.com/raftdv/dv/internal/base/decode"
)

// In strict mode a follower accepts entries only with the leader's signature over their hash chain.
// It keeps that signature as a receipt, in a field of the last entry that raft does not define. The
// receipt thereby reaches the disk together with the entries, and lives as long as they do.

const (
	// MaxSigned bounds the entries under one signature, and thus the size of evidence.
	MaxSigned = 256

	// receiptField is the number of the protobuf field of an entry that holds a receipt.
	receiptField = 29303
	// receiptDomain keeps the signature of a receipt from passing as that of a statement.
	receiptDomain = "raftdv entries, version 2: the leader's log holds these entries\x00"

	// maxReceipt bounds the encoded size of a receipt without its key, in bytes.
	maxReceipt = 128 + MaxSigned*(8+bulkhash.Size)
)

// A Receipt is the signature of a leader over consecutive entries of its log. It is immutable.
type Receipt struct {
	Key *Key
	receiptHeader
	entries []entryID
}

type receiptHeader struct {
	// Signer is the start of the public key, by which a member finds Key again after a restart.
	Signer uint64
	// Term is the term that the signer led, and First is the index of the first entry. A leader also
	// signs the entries of earlier terms that it passes on.
	Term      uint64
	First     uint64
	Signature [ed25519.SignatureSize]byte
}

// newReceipt returns an unsigned receipt. entries must not be empty.
func newReceipt(k *Key, term uint64, entries []*raftpb.Entry) *Receipt {
	r := &Receipt{
		Key:           k,
		receiptHeader: receiptHeader{Signer: short(k.Public), Term: term, First: entries[0].GetIndex()},
		entries:       make([]entryID, len(entries)),
	}
	for i, e := range entries {
		r.entries[i] = identify(e)
	}
	return r
}

// message returns the bytes that the leader signs. They leave out the key's certificates, so that a
// renewed certificate does not invalidate the signature.
func (r *Receipt) message() []byte {
	var chain Hash
	var link []byte
	for _, id := range r.entries {
		link = id.append(append(link[:0], chain[:]...))
		chain = sha256.Sum256(link)
	}

	b := appendFixed([]byte(receiptDomain), &r.Key.binding)
	b = le.AppendUint64(b, r.Term)
	b = le.AppendUint64(b, r.First)
	return append(b, chain[:]...)
}

func (r *Receipt) isValid() bool {
	return r.Signer == short(r.Key.Public) && ed25519.Verify(r.Key.Public[:], r.message(), r.Signature[:])
}

// SignEntries returns the signature with which the leader of term vouches for 1 to MaxSigned
// consecutive entries. Unlike the Auditor, it signs whatever it is given, so that a leader whose log
// changes through a bug is exposed as well. It is safe for concurrent use.
func (s *Signer) SignEntries(term uint64, entries []*raftpb.Entry) []byte {
	return ed25519.Sign(s.private, newReceipt(s.Key, term, entries).message())
}

// VerifyEntries checks the result of Signer.SignEntries. If the signature is valid, it returns the
// entries to pass to raft, the last of which holds the receipt. Otherwise it returns nil. The indexes
// of entries must be consecutive. VerifyEntries does not modify its arguments.
func (k *Key) VerifyEntries(term uint64, entries []*raftpb.Entry, signature []byte) []*raftpb.Entry {
	if len(entries) == 0 || len(entries) > MaxSigned || len(signature) != ed25519.SignatureSize {
		return nil
	}
	r := newReceipt(k, term, entries)
	copy(r.Signature[:], signature)
	if !r.isValid() {
		return nil
	}

	// A receipt that came with an entry is not verified, and must not take the place of this one.
	verified := slices.Clone(entries)
	for i, e := range entries {
		if i == len(entries)-1 || len(e.ProtoReflect().GetUnknown()) > 0 {
			verified[i] = WithoutReceipt(e)
		}
	}

	field := protowire.AppendTag(nil, receiptField, protowire.BytesType)
	field = protowire.AppendBytes(field, r.bytes())
	verified[len(verified)-1].ProtoReflect().SetUnknown(field)
	return verified
}

// HasReceipt reports whether e holds a receipt.
func HasReceipt(e *raftpb.Entry) bool { return encodedReceipt(e) != nil }

// WithoutReceipt returns a shallow copy of e that has only the fields that raft defines.
func WithoutReceipt(e *raftpb.Entry) *raftpb.Entry {
	return &raftpb.Entry{Term: e.Term, Index: e.Index, Type: e.Type, Data: e.Data}
}

// encodedReceipt returns the receipt in e, or nil.
func encodedReceipt(e *raftpb.Entry) []byte {
	unknown := e.ProtoReflect().GetUnknown()
	number, typ, n := protowire.ConsumeTag(unknown)
	if n < 0 || number != receiptField || typ != protowire.BytesType {
		return nil
	}

	b, _ := protowire.ConsumeBytes(unknown[n:])
	return b
}

// bytes encodes r without its key.
func (r *Receipt) bytes() []byte {
	b := appendFixed(nil, &r.receiptHeader)
	for _, id := range r.entries {
		b = id.append(b)
	}
	return b
}

// parseReceipt decodes the result of Receipt.bytes. It verifies nothing, and leaves the key nil.
func parseReceipt(b []byte) (*Receipt, error) {
	receipt := new(Receipt)
	r := decode.NewReader(b)
	r.Fixed(&receipt.receiptHeader)
	for r.Len() > 0 && len(receipt.entries) < MaxSigned {
		var id entryID
		r.Fixed(&id)
		receipt.entries = append(receipt.entries, id)
	}

	overflows := receipt.First+uint64(len(receipt.entries)) < receipt.First
	if !r.Done() || len(receipt.entries) == 0 || overflows {
		return nil, fmt.Errorf("%w: cannot decode signed entries of %d bytes", errMalformed, len(b))
	}
	return receipt, nil
}

// appendWithKey appends r and its key to b, each prefixed with its length.
func (r *Receipt) appendWithKey(b []byte) []byte {
	return appendBytes(appendBytes(b, r.Key.encoded), r.bytes())
}

// readReceipt reads what Receipt.appendWithKey has appended.
func readReceipt(r *decode.Reader) (*Receipt, error) {
	key, err := ParseKey(readBytes(r))
	if err != nil {
		return nil, err
	}
	receipt, err := parseReceipt(readBytes(r))
	if err != nil {
		return nil, err
	}

	receipt.Key = key
	return receipt, nil
}

// conflict returns the first index at which r and o have different entries. ok is false if there is none.
func (r *Receipt) conflict(o *Receipt) (index uint64, ok bool) {
	if o.First < r.First {
		r, o = o, r
	}

	offset := min(o.First-r.First, uint64(len(r.entries)))
	for i, id := range r.entries[offset:] {
		if i < len(o.entries) && id != o.entries[i] {
			return o.First + uint64(i), true
		}
	}
	return 0, false
}

// sameSigner reports whether r and o name the same member of the same cluster.
func (r *Receipt) sameSigner(o *Receipt) bool {
	return r.Key.Cluster == o.Key.Cluster && r.Key.Member == o.Key.Member
}
