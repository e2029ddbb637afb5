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
	sealedRow = fabric.Lanes + iota // after the lanes
	sealedCredit
	sealedKinds

	// perKey is how many numbers a key is used for.
	perKey = 1 << 22
)

// sealer is one direction of one kind. Not for concurrent use; shared memory has nil ones.
type sealer struct {
	key   *aead.Key
	nonce aead.Nonce
}

// newSealers makes those of what one member writes. session is what both have said and nobody ever says again.
func newSealers(secret, session []byte, from fabric.MemberID) (all [sealedKinds]*sealer, err error) {
	for kind := range all {
		info := append(binary.LittleEndian.AppendUint64([]byte{byte(kind)}, uint64(from)), session...)
		key, err := aead.First(secret, "raftdv onesided v1 ", string(info))
		if err != nil {
			return all, err
		}
		all[kind] = &sealer{key: key}
	}
	return all, nil
}

// seal has a session encrypt what it writes, under keys that nobody else ever uses: both have said something random.
func (s *session) seal(secret []byte, mine, theirs *hello) error {
	first, second := mine, theirs
	if theirs.from < mine.from {
		first, second = theirs, mine
	}
	both := slices.Concat(first.random[:], second.random[:])
	out, err := newSealers(secret, both, mine.from)
	if err != nil {
		return err
	}
	in, err := newSealers(secret, both, theirs.from)
	for i := range s.lane {
		s.lane[i].ring.seal, s.in[i].ring.seal = out[i], in[i]
	}
	s.row.seal, s.rows.seal, s.gives.seal, s.gets.seal = out[sealedRow], in[sealedRow], out[sealedCredit], in[sealedCredit]
	return err
}

// overhead is what sealing adds.
func (s *sealer) overhead() int {
	if s == nil {
		return 0
	}
	return aead.Overhead
}

// seal appends plain, sealed, to dst, which may be the same memory. Numbers rise one by one.
func (s *sealer) seal(dst, plain, extra []byte, number uint64) []byte {
	if number/perKey > s.key.Generation {
		next, err := s.key.Next()
		if err != nil {
			panic("onesided: a key has no successor, though it was one itself: " + err.Error())
		}
		s.key = next
	}
	return s.key.Seal(dst, plain, extra, number, &s.nonce)
}

var errSeal = errors.New("not sealed by the peer")

// open returns what was sealed, in place. A number may be a lie: it moves the key on by one, and only if it opens.
func (s *sealer) open(b, extra []byte, number uint64) ([]byte, error) {
	key := s.key
	if number/perKey == key.Generation+1 {
		next, err := key.Next()
		if err != nil {
			return nil, err
		}
		key = next
	}
	plain, err := key.Open(b[:0], b, extra, number, &s.nonce)
	if err != nil || number/perKey != key.Generation {
		return nil, errSeal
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
	creditSum = 8*fabric.Lanes + 8
	creditLen = creditSum + aead.Overhead
)

// creditWriter is the end of who takes in.
type creditWriter struct {
	b      [creditLen]byte
	number uint64
	seal   *sealer
}

func (w *creditWriter) set(lane int, taken uint64) {
	binary.LittleEndian.PutUint64(w.b[8*lane:], taken)
}

// line returns the next line.
func (w *creditWriter) line() []byte {
	w.number++
	binary.LittleEndian.PutUint64(w.b[8*fabric.Lanes:], w.number)
	w.seal.seal(w.b[creditSum:creditSum], nil, w.b[:creditSum], w.number)
	return w.b[:]
}

// creditReader is the other end.
type creditReader struct {
	last, b [creditLen]byte // the newest whole line, the one that is being read
	seal    *sealer
}

// taken returns what the newest whole line of a segment says of a lane.
func (r *creditReader) taken(segment []byte, lane int) uint64 {
	le, number := binary.LittleEndian, 8*fabric.Lanes
	if last := le.Uint64(r.last[number:]); word64(segment, number).Load() > last {
		for at := 0; at < creditLen; at += 8 {
			le.PutUint64(r.b[at:], word64(segment, at).Load())
		}
		if le.Uint64(r.b[number:]) > last && r.whole() {
			r.last = r.b
		}
	}
	return le.Uint64(r.last[8*lane:])
}

func (r *creditReader) whole() bool {
	// Nothing is written: there is no plaintext.
	_, err := r.seal.open(r.b[creditSum:], r.b[:creditSum], binary.LittleEndian.Uint64(r.b[8*fabric.Lanes:]))
	return err == nil
}
