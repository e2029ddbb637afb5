package udp

import (
	"encoding/binary"
	"fmt"

	"github.com/raftdv/dv/fabric/internal/aead"
)

// A direction's key is replaced every Config.RekeyAfter packets, far below the 2^23 packets that RFC
// 9001 §6.6 allows at this size of datagram.

// hardRekey is the number of packets of one generation after which a
// sender that saw none of them acknowledged gives up the session.
const hardRekey = 1 << 22

// sealKey is the key of one generation of one direction. Datagrams are sealed and opened without any lock.
type sealKey struct{ *aead.Key }

// firstKey derives generation 0. The index is the one that the direction's
// receiver chose: fresh indices give fresh keys.
func firstKey(secret []byte, index uint64) (*sealKey, error) {
	k, err := aead.First(secret, "raftdv udp v2 ", string(binary.LittleEndian.AppendUint64(nil, index)))
	return &sealKey{k}, err
}

func (k *sealKey) next() (*sealKey, error) {
	next, err := k.Next()
	return &sealKey{next}, err
}

// seal encrypts the datagram b in place. The last tagLen bytes of b must be free.
// scratch spares an allocation.
func (k *sealKey) seal(b []byte, number uint64, scratch *aead.Nonce) {
	k.Seal(b[headerLen:headerLen], b[headerLen:len(b)-tagLen], b[:headerLen], number, scratch)
}

// open authenticates and decrypts the datagram b in place and returns its payload.
func (k *sealKey) open(b []byte, number uint64, scratch *aead.Nonce) (payload []byte, ok bool) {
	end := len(b) - tagLen
	_, err := k.Open(b[headerLen:headerLen], b[headerLen:], b[:headerLen], number, scratch)
	return b[headerLen:end:end], err == nil
}

// sendKeys is the sending side's key and when it is replaced.
type sendKeys struct {
	cur   *sealKey
	first uint64 // packet number of the generation
	after uint64 // packets per generation
}

// use returns the key for packet number. RFC 9001 §6.1: a generation is begun
// only when a packet of the current one was acknowledged.
func (s *sendKeys) use(number, largestAcked uint64, anyAcked bool) (*sealKey, error) {
	if used := number - s.first; used >= s.after {
		if anyAcked && largestAcked >= s.first {
			next, err := s.cur.next()
			if err != nil {
				return nil, err
			}
			s.cur, s.first = next, number
		} else if used >= hardRekey {
			return nil, fmt.Errorf("%d packets of one key and none acknowledged", used)
		}
	}
	return s.cur, nil
}

// recvKeys holds the generations that a receiver opens: packets of the previous
// one may come late, a packet of the next one begins it.
type recvKeys struct{ prev, cur, next *sealKey }

func newRecvKeys(first *sealKey) (recvKeys, error) {
	next, err := first.next()
	return recvKeys{cur: first, next: next}, err
}

// forGen finds the key of a generation by its low byte, or nil.
func (r *recvKeys) forGen(gen byte) *sealKey {
	for _, k := range [...]*sealKey{r.cur, r.next, r.prev} {
		if k != nil && byte(k.Generation) == gen {
			return k
		}
	}
	return nil
}

// opened notes that a datagram opened under k.
func (r *recvKeys) opened(k *sealKey) error {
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
