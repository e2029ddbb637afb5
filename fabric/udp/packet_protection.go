package udp

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric/internal/aead"
)

// Each direction updates its key every Config.rekeyAfter packets. The default is far below the
// limit of 2^23 packets that RFC 9001 §6.6 sets for AES-GCM.

// maxPacketsPerKey is the maximum number of packets that one key may encrypt. A sender can update
// its key only after a packet under that key was acknowledged. If the limit is reached before that
// happens, the sender closes the session.
const maxPacketsPerKey = 1 << 22

// A packetKey is one generation of the key for one direction. It is safe for concurrent use.
type packetKey struct{ *aead.Key }

// firstKey derives the key of generation 0. The receiver's session index is part of the derivation,
// so different indices give different keys.
func firstKey(secret []byte, index uint64) (*packetKey, error) {
	k, err := aead.First(secret, "raftdv udp v2 ", string(binary.LittleEndian.AppendUint64(nil, index)))
	return &packetKey{Key: k}, err
}

func (k *packetKey) next() (*packetKey, error) {
	next, err := k.Next()
	return &packetKey{Key: next}, err
}

// encrypt encrypts the datagram b in place and writes the tag into its last tagLen bytes. The
// caller provides scratch to avoid an allocation.
func (k *packetKey) encrypt(b []byte, number uint64, scratch *aead.Nonce) {
	k.Seal(b[headerLen:headerLen], b[headerLen:len(b)-tagLen], b[:headerLen], number, scratch)
}

// decrypt authenticates and decrypts the datagram b in place and returns its payload.
func (k *packetKey) decrypt(b []byte, number uint64, scratch *aead.Nonce) (payload []byte, ok bool) {
	end := len(b) - tagLen
	_, err := k.Open(b[headerLen:headerLen], b[headerLen:], b[:headerLen], number, scratch)
	return b[headerLen:end:end], err == nil
}

// sendKeys holds the sender's current key and schedules key updates.
type sendKeys struct {
	cur   *packetKey
	first uint64 // first packet number under cur
	after uint64 // packets per key
}

// use returns the key for the given packet number. As RFC 9001 §6.1 requires, it updates the key
// only after a packet under the current key has been acknowledged.
func (s *sendKeys) use(number, largestAcked uint64, anyAcked bool) (*packetKey, error) {
	if used := number - s.first; used >= s.after {
		if anyAcked && largestAcked >= s.first {
			next, err := s.cur.next()
			if err != nil {
				return nil, err
			}
			s.cur = next
			s.first = number
		} else if used >= maxPacketsPerKey {
			return nil, fmt.Errorf("cannot update the encryption key: none of the last %d packets was acknowledged",
				used)
		}
	}
	return s.cur, nil
}

// recvKeys holds the keys that a receiver accepts. The previous key is needed for reordered
// packets, and a packet under the next key triggers a key update.
type recvKeys struct {
	prev *packetKey
	cur  *packetKey
	next *packetKey
}

func newRecvKeys(first *packetKey) (recvKeys, error) {
	next, err := first.next()
	return recvKeys{cur: first, next: next}, err
}

// forGen returns the key whose generation has the low byte gen, or nil.
func (r *recvKeys) forGen(gen byte) *packetKey {
	for _, k := range [...]*packetKey{r.cur, r.next, r.prev} {
		if k != nil && byte(k.Generation) == gen {
			return k
		}
	}
	return nil
}

// onDecrypted records that a packet was decrypted with k, and updates the keys if k is the next
// key.
func (r *recvKeys) onDecrypted(k *packetKey) error {
	if k != r.next {
		return nil
	}

	next, err := k.next()
	if err != nil {
		return err
	}
	r.prev = r.cur
	r.cur = k
	r.next = next
	return nil
}
