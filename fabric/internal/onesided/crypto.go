package onesided

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/internal/aead"
)

// What is sealed in a session has a key each, in each direction. The number that goes into the nonce is the 64-bit count of
// what was written since the session began: nobody needs to say it, and it never wraps.
const (
	rowKey = fabric.Lanes + iota // after the lanes
	creditKey
	numKeys

	// messagesPerKey is how many numbers a key is used for.
	messagesPerKey = 1 << 22
)

// cipherState is one direction of one kind. Not for concurrent use; shared memory has nil ones.
type cipherState struct {
	key   *aead.Key
	nonce aead.Nonce
}

// newCipherStates makes those of what one member writes. session is what both have said and nobody ever says again.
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

// enableEncryption has a session encrypt what it writes, under keys that nobody else ever uses: both have said something random.
func (s *session) enableEncryption(secret []byte, mine, theirs *hello) error {
	first, second := mine, theirs
	if theirs.from < mine.from {
		first, second = theirs, mine
	}
	both := slices.Concat(first.random[:], second.random[:])
	out, err := newCipherStates(secret, both, mine.from)
	if err != nil {
		return err
	}
	in, err := newCipherStates(secret, both, theirs.from)
	for i := range s.lane {
		s.lane[i].ring.cipher, s.in[i].ring.cipher = out[i], in[i]
	}
	s.row.cipher, s.rows.cipher = out[rowKey], in[rowKey]
	s.creditOut.cipher, s.creditIn.cipher = out[creditKey], in[creditKey]
	return err
}

// overhead is what sealing adds.
func (s *cipherState) overhead() int {
	if s == nil {
		return 0
	}
	return aead.Overhead
}

// encrypt appends plain, sealed, to dst, which may be the same memory. Numbers rise one by one.
func (s *cipherState) encrypt(dst, plain, extra []byte, number uint64) []byte {
	if number/messagesPerKey > s.key.Generation {
		next, err := s.key.Next()
		if err != nil {
			panic("onesided: a key has no successor, though it was one itself: " + err.Error())
		}
		s.key = next
	}
	return s.key.Seal(dst, plain, extra, number, &s.nonce)
}

var errAuth = errors.New("not sealed by the peer")

// decrypt returns what was sealed, in place. A number may be a lie: it moves the key on by one, and only if it opens.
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

// By a network, credit is a line of its own: bytes of it may land in any order, and some may be of the line before.
//
//	offset  size   content
//	     0  8 × 3  slots of each lane that its writer has taken in
//	    24     8   number of the line
//	    32    16   AES-GCM tag, which authenticates all before it
const (
	creditTagOffset = 8*fabric.Lanes + 8
	creditLen       = creditTagOffset + aead.Overhead
)

// creditWriter is the end of who takes in.
type creditWriter struct {
	b      [creditLen]byte
	number uint64
	cipher *cipherState
}

func (w *creditWriter) set(lane int, taken uint64) {
	binary.LittleEndian.PutUint64(w.b[8*lane:], taken)
}

// next returns the next line.
func (w *creditWriter) next() []byte {
	w.number++
	binary.LittleEndian.PutUint64(w.b[8*fabric.Lanes:], w.number)
	w.cipher.encrypt(w.b[creditTagOffset:creditTagOffset], nil, w.b[:creditTagOffset], w.number)
	return w.b[:]
}

// creditReader is the other end.
type creditReader struct {
	last, b [creditLen]byte // the newest whole line, the one that is being read
	cipher  *cipherState
}

// consumed returns what the newest whole line of a segment says of a lane.
func (r *creditReader) consumed(segment []byte, lane int) uint64 {
	le, number := binary.LittleEndian, 8*fabric.Lanes
	if last := le.Uint64(r.last[number:]); word64(segment, number).Load() > last {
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
	// Nothing is written: there is no plaintext.
	_, err := r.cipher.decrypt(r.b[creditTagOffset:], r.b[:creditTagOffset], binary.LittleEndian.Uint64(r.b[8*fabric.Lanes:]))
	return err == nil
}
