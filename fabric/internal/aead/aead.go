package aead

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/fips140"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
)

const (
	keyLen   = 16
	nonceLen = 12
	// Overhead is what sealing adds in bytes.
	Overhead = 16
)

// ErrFIPS reports that Go runs in FIPS 140-only mode, where it allows AES-GCM only with nonces that it chooses itself.
var ErrFIPS = errors.New("GODEBUG=fips140=only forbids AES-GCM with counter nonces, which this fabric encrypts with: use the stream fabric")

// Available returns nil if keys can be made in this process, and otherwise ErrFIPS.
func Available() error {
	if fips140.Enforced() {
		return ErrFIPS
	}
	return nil
}

// Key is that of one generation of one direction. It is immutable, and may be used concurrently.
type Key struct {
	Generation uint64
	label      string
	secret     [sha256.Size]byte
	aead       cipher.AEAD
	iv         [nonceLen]byte
}

// Nonce is memory for Seal and Open, which spares an allocation.
type Nonce [nonceLen]byte

// First derives generation 0. label names the fabric, info the direction and whatever else makes the key one of its own: no two
// may have both in common with the secret.
func First(secret []byte, label, info string) (*Key, error) {
	s, err := hkdf.Key(sha256.New, secret, nil, label+info, sha256.Size)
	if err != nil {
		return nil, fmt.Errorf("derive the session key: %w", err)
	}
	return newKey(0, label, s)
}

// Next ratchets: the old secret cannot be computed from the new one.
func (k *Key) Next() (*Key, error) {
	s, err := hkdf.Expand(sha256.New, k.secret[:], k.label+"next", sha256.Size)
	if err != nil {
		return nil, fmt.Errorf("derive key generation %d: %w", k.Generation+1, err)
	}
	return newKey(k.Generation+1, k.label, s)
}

func newKey(generation uint64, label string, secret []byte) (*Key, error) {
	k := &Key{Generation: generation, label: label}
	copy(k.secret[:], secret)
	key, err := hkdf.Expand(sha256.New, secret, label+"key", keyLen)
	if err != nil {
		return nil, err
	}
	iv, err := hkdf.Expand(sha256.New, secret, label+"iv", nonceLen)
	if err != nil {
		return nil, err
	}
	copy(k.iv[:], iv)
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	k.aead, err = cipher.NewGCM(block)
	return k, err
}

// nonce is the number xored into the IV, as in RFC 9001 §5.3.
func (k *Key) nonce(n *Nonce, number uint64) {
	*n = k.iv
	le := binary.LittleEndian
	le.PutUint64(n[4:], le.Uint64(n[4:])^number)
}

// Seal appends plain, sealed, to dst. No number may be used twice with a key. extra is authenticated
// as well. plain and dst may be the same memory.
func (k *Key) Seal(dst, plaintext, additionalData []byte, number uint64, n *Nonce) []byte {
	k.nonce(n, number)
	return k.aead.Seal(dst, n[:], plaintext, additionalData)
}

// Open undoes Seal.
func (k *Key) Open(dst, ciphertext, additionalData []byte, number uint64, n *Nonce) ([]byte, error) {
	k.nonce(n, number)
	return k.aead.Open(dst, n[:], ciphertext, additionalData)
}
