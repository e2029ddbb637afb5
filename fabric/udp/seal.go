package udp

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric/internal/aead"
)

// A direction's key is replaced every Config.RekeyAfter packets, far below the 2^23 packets that RFC
// 9001 §6.6 allows at this size of datagram.

// maxPacketsPerKey is the number of packets of one generation after which a
// sender that saw none of them acknowledged gives up the session.
const maxPacketsPerKey = 1 << 22

// packetKey is the key of one generation of one direction. Datagrams are sealed and opened without any lock.
type packetKey struct{ *aead.Key }

// firstKey derives generation 0. The index is the one that the direction's
// receiver chose: fresh indices give fresh keys.
func firstKey(secret []byte, index uint64) (*packetKey, error) {
	k, err := aead.First(secret, "raftdv udp v2 ", string(binary.LittleEndian.AppendUint64(nil, index)))
	return &packetKey{k}, err
}

func (k *packetKey) next() (*packetKey, error) {
	next, err := k.Next()
	return &packetKey{next}, err
}

// encrypt encrypts the datagram b in place. The last tagLen bytes of b must be free.
// scratch spares an allocation.
func (k *packetKey) encrypt(b []byte, number uint64, scratch *aead.Nonce) {
	k.Seal(b[headerLen:headerLen], b[headerLen:len(b)-tagLen], b[:headerLen], number, scratch)
}

// decrypt authenticates and decrypts the datagram b in place and returns its payload.
func (k *packetKey) decrypt(b []byte, number uint64, scratch *aead.Nonce) (payload []byte, ok bool) {
	end := len(b) - tagLen
	_, err := k.Open(b[headerLen:headerLen], b[headerLen:], b[:headerLen], number, scratch)
	return b[headerLen:end:end], err == nil
}

// sendKeys is the sending side's key and when it is replaced.
type sendKeys struct {
	cur   *packetKey
	first uint64 // packet number of the generation
	after uint64 // packets per generation
}

// use returns the key for packet number. RFC 9001 §6.1: a generation is begun
// only when a packet of the current one was acknowledged.
func (s *sendKeys) use(number, largestAcked uint64, anyAcked bool) (*packetKey, error) {
	if used := number - s.first; used >= s.after {
		if anyAcked && largestAcked >= s.first {
			next, err := s.cur.next()
			if err != nil {
				return nil, err
			}
			s.cur, s.first = next, number
		} else if used >= maxPacketsPerKey {
			return nil, fmt.Errorf("%d packets of one key and none acknowledged", used)
		}
	}
	return s.cur, nil
}

// recvKeys holds the generations that a receiver opens: packets of the previous
// one may come late, a packet of the next one begins it.
type recvKeys struct{ prev, cur, next *packetKey }

func newRecvKeys(first *packetKey) (recvKeys, error) {
	next, err := first.next()
	return recvKeys{cur: first, next: next}, err
}

// forGen finds the key of a generation by its low byte, or nil.
func (r *recvKeys) forGen(gen byte) *packetKey {
	for _, k := range [...]*packetKey{r.cur, r.next, r.prev} {
		if k != nil && byte(k.Generation) == gen {
			return k
		}
	}
	return nil
}

// onDecrypted notes that a datagram opened under k.
func (r *recvKeys) onDecrypted(k *packetKey) error {
	if k != r.next {
		return nil
	}
	next, err := k.next()
	if err != nil {
		return err
	}
	r.prev, r.cur, r.next = r.cur, k, next
	return nil
}
