package udp

import (
	"bytes"
	"testing"

	"github.com/raftdv/dv/fabric/internal/aead"
)

func testKey(tb testing.TB) *packetKey {
	tb.Helper()
	k, err := firstKey([]byte("a secret of some length"), 7)
	if err != nil {
		tb.Fatal(err)
	}
	return k
}

// encryptedDatagram returns an encrypted datagram with the given payload.
func encryptedDatagram(k *packetKey, number uint64, payload []byte) []byte {
	b := make([]byte, headerLen, headerLen+len(payload)+tagLen)
	h := header{index: 7, number: number, gen: byte(k.Generation)}
	putHeader(b, &h)
	b = append(b, payload...)
	b = append(b, make([]byte, tagLen)...)
	k.encrypt(b, number, new(aead.Nonce))
	return b
}

func TestPacketProtectionDetectsTampering(t *testing.T) {
	k := testKey(t)
	payload := []byte("what the peers say to each other")
	b := encryptedDatagram(k, 42, payload)
	if bytes.Contains(b, payload) {
		t.Error("the payload is not encrypted")
	}
	for at := range b {
		for _, bit := range []byte{1, 0x80} {
			forged := bytes.Clone(b)
			forged[at] ^= bit
			if _, ok := k.decrypt(forged, 42, new(aead.Nonce)); ok {
				t.Fatalf("decrypt succeeded after byte %d was modified", at)
			}
		}
	}
	if _, ok := k.decrypt(bytes.Clone(b), 43, new(aead.Nonce)); ok {
		t.Error("decrypt succeeded with the wrong packet number")
	}
	if _, ok := k.decrypt(bytes.Clone(b[:len(b)-1]), 42, new(aead.Nonce)); ok {
		t.Error("decrypt succeeded on a truncated datagram")
	}
	got, ok := k.decrypt(b, 42, new(aead.Nonce))
	if !ok || !bytes.Equal(got, payload) {
		t.Errorf("decrypt returned ok=%v and %q, want the original payload", ok, got)
	}
}

// TestKeyUpdateWaitsForAck checks that a sender updates its key only after a packet encrypted with
// the current key has been acknowledged (RFC 9001 §6.1).
func TestKeyUpdateWaitsForAck(t *testing.T) {
	s := sendKeys{cur: testKey(t), after: 10}
	gen := func(number, acked uint64, any bool) uint64 {
		k, err := s.use(number, acked, any)
		if err != nil {
			t.Fatal(err)
		}
		return k.Generation
	}
	for n := range uint64(10) {
		if g := gen(n, 0, true); g != 0 {
			t.Fatalf("packet %d uses key generation %d, want 0", n, g)
		}
	}
	if g := gen(12, 0, false); g != 0 {
		t.Error("the key was updated although no packet was acknowledged")
	}
	if g := gen(13, 4, true); g != 1 {
		t.Errorf("key generation = %d after 13 packets and one ack, want 1", g)
	}
	if g := gen(30, 12, true); g != 1 {
		t.Error("the key was updated although only packets of the previous generation were acknowledged")
	}
	if g := gen(31, 13, true); g != 2 {
		t.Error("the key was not updated although the update was due and a packet was acknowledged")
	}
	if _, err := s.use(31+maxPacketsPerKey, 13, true); err == nil {
		t.Error("a key was used for more than maxPacketsPerKey packets")
	}
}

func TestReceiverFollowsKeyUpdates(t *testing.T) {
	first := testKey(t)
	r, err := newRecvKeys(first)
	if err != nil {
		t.Fatal(err)
	}
	k := first
	for gen := range 600 { // Enough generations for the header's one-byte field to wrap around.
		if got := r.forGen(byte(gen)); got == nil || got.Generation != uint64(gen) {
			t.Fatalf("forGen(%d) = %+v, want the key of that generation", gen, got)
		}
		if r.forGen(byte(gen+2)) != nil {
			t.Fatalf("the key of generation %d is available at generation %d, want at most one ahead", gen+2, gen)
		}
		if gen > 0 {
			if got := r.forGen(byte(gen - 1)); got == nil || got.Generation != uint64(gen-1) {
				t.Fatalf("the previous key is unavailable at generation %d", gen)
			}
		}
		if k, err = k.next(); err != nil {
			t.Fatal(err)
		}
		if err := r.onDecrypted(r.forGen(byte(gen + 1))); err != nil {
			t.Fatal(err)
		}
		b := encryptedDatagram(k, 1, []byte("x"))
		if _, ok := r.cur.decrypt(b, 1, new(aead.Nonce)); !ok {
			t.Fatalf("generation %d: sender and receiver derived different keys", gen+1)
		}
	}
}
