package onesided

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

// A session has a separate encryption key for each lane, for rows and for flow-control credit, in
// each direction. The nonce is derived from the 64-bit count of messages written under that key
// since the session began. The count never wraps, and slots do not need to carry it.
const (
	rowKey = fabric.Lanes + iota // lower indexes belong to the lanes
	creditKey
	numKeys

	// messagesPerKey is the number of messages after which a key is rotated.
	messagesPerKey = 1 << 22
)

// cipherState encrypts or decrypts one stream of messages in one direction. It is not safe for
// concurrent use. Shared-memory sessions use nil.
type cipherState struct {
	key   *aead.Key
	nonce aead.Nonce
}

// newCipherStates derives the keys for everything that member from writes. The session argument
// must be unique to the session.
func newCipherStates(secret, session []byte, from fabric.MemberID) (all [numKeys]*cipherState, err error) {
	for kind := range all {
		info := append(binary.LittleEndian.AppendUint64([]byte{byte(kind)}, uint64(from)), session...)
		key, err := aead.First(secret, "raftdv onesided v1 ", string(info))
		if err != nil {
			return all, err
		}
		all[kind] = &cipherState{key: key}
	}
	return all, nil
}

// enableEncryption derives the session's keys from secret and the random values in both handshake
// messages, so that no two sessions share a key.
func (s *session) enableEncryption(secret []byte, mine, theirs *hello) error {
	// Both members must concatenate the random values in the same order.
	first := mine
	second := theirs
	if theirs.from < mine.from {
		first = theirs
		second = mine
	}
	both := slices.Concat(first.random[:], second.random[:])

	out, err := newCipherStates(secret, both, mine.from)
	if err != nil {
		return err
	}
	in, err := newCipherStates(secret, both, theirs.from)
	if err != nil {
		return err
	}

	for i := range s.lane {
		s.lane[i].ring.cipher = out[i]
		s.in[i].ring.cipher = in[i]
	}
	s.row.cipher = out[rowKey]
	s.rows.cipher = in[rowKey]
	s.creditOut.cipher = out[creditKey]
	s.creditIn.cipher = in[creditKey]
	return nil
}

// overhead returns the number of bytes that encryption adds, which is 0 if s is nil.
func (s *cipherState) overhead() int {
	if s == nil {
		return 0
	}
	return aead.Overhead
}

// encrypt appends the ciphertext of plain to dst, which may alias plain. The message number must
// increase by one with each call.
func (s *cipherState) encrypt(dst, plain, extra []byte, number uint64) []byte {
	if number/messagesPerKey > s.key.Generation {
		next, err := s.key.Next()
		if err != nil {
			panic("onesided: derive the next key: " + err.Error())
		}
		s.key = next
	}
	return s.key.Seal(dst, plain, extra, number, &s.nonce)
}

var errAuth = errors.New("message authentication failed")

// decrypt decrypts b in place. The message number is untrusted, so it can advance the key by at
// most one generation, and only if the message is authentic.
func (s *cipherState) decrypt(b, extra []byte, number uint64) ([]byte, error) {
	key := s.key
	if number/messagesPerKey == key.Generation+1 {
		next, err := key.Next()
		if err != nil {
			return nil, err
		}
		key = next
	}

	plain, err := key.Open(b[:0], b, extra, number, &s.nonce)
	if err != nil || number/messagesPerKey != key.Generation {
		return nil, errAuth
	}
	s.key = key
	return plain, nil
}

// Over a Network, the receiver sends its flow-control credit as one authenticated record. The bytes
// of a record may arrive in any order and mix with those of the previous record, and the
// authentication tag detects that too.
//
//	offset  size   content
//	     0  8 × 3  number of slots that the writer has consumed in each lane
//	    24  8      record number
//	    32  16     AES-GCM tag over the preceding bytes
const (
	creditTagOffset = 8*fabric.Lanes + 8
	creditLen       = creditTagOffset + aead.Overhead
)

// creditWriter builds the flow-control records in which a receiver reports how many slots it has
// consumed.
type creditWriter struct {
	b      [creditLen]byte
	number uint64
	cipher *cipherState
}

func (w *creditWriter) set(lane int, taken uint64) {
	binary.LittleEndian.PutUint64(w.b[8*lane:], taken)
}

// next returns a new authenticated record with the current number of consumed slots in each lane's
// ring buffer.
func (w *creditWriter) next() []byte {
	w.number++
	binary.LittleEndian.PutUint64(w.b[8*fabric.Lanes:], w.number)
	w.cipher.encrypt(w.b[creditTagOffset:creditTagOffset], nil, w.b[:creditTagOffset], w.number)
	return w.b[:]
}

// creditReader reads the flow-control records in which a peer reports how many slots it has
// consumed.
type creditReader struct {
	last   [creditLen]byte // the latest authentic record
	b      [creditLen]byte // scratch space for the next one
	cipher *cipherState
}

// consumed returns how many slots of a lane's ring buffer the peer has consumed, according to the
// latest authentic record in segment.
func (r *creditReader) consumed(segment []byte, lane int) uint64 {
	le := binary.LittleEndian
	number := 8 * fabric.Lanes
	if last := le.Uint64(r.last[number:]); word64(segment, number).Load() > last {
		// The record may change while it is copied, so trust only the copy. A torn or replayed
		// record is ignored.
		for at := 0; at < creditLen; at += 8 {
			le.PutUint64(r.b[at:], word64(segment, at).Load())
		}
		if le.Uint64(r.b[number:]) > last && r.authentic() {
			r.last = r.b
		}
	}
	return le.Uint64(r.last[8*lane:])
}

func (r *creditReader) authentic() bool {
	// The plaintext is empty, so decrypt does not modify r.b.
	number := binary.LittleEndian.Uint64(r.b[8*fabric.Lanes:])
	_, err := r.cipher.decrypt(r.b[creditTagOffset:], r.b[:creditTagOffset], number)
	return err == nil
}
