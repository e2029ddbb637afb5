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
	// Overhead is the size of the authentication tag in bytes.
	Overhead = 16
)

// ErrFIPS means that Go runs in FIPS 140-only mode, which does not allow the caller to choose
// AES-GCM nonces.
var ErrFIPS = errors.New(
	"GODEBUG=fips140=only forbids AES-GCM with counter nonces, which this fabric requires: use the stream fabric")

// Available returns [ErrFIPS] if this process cannot use the package, and nil otherwise.
func Available() error {
	if fips140.Enforced() {
		return ErrFIPS
	}
	return nil
}

// A Key encrypts the traffic in one direction between two members. Each key update derives a new
// Key with the next Generation. A Key is immutable and safe for concurrent use.
type Key struct {
	Generation uint64
	label      string
	secret     [sha256.Size]byte
	aead       cipher.AEAD
	iv         [nonceLen]byte
}

// A Nonce is scratch space that callers pass to Seal and Open to avoid an allocation.
type Nonce [nonceLen]byte

// First derives the key of generation 0 from secret. label identifies the fabric, and info
// identifies the direction and any other context. Each combination of secret, label and info must
// be used for only one key.
func First(secret []byte, label, info string) (*Key, error) {
	s, err := hkdf.Key(sha256.New, secret, nil, label+info, sha256.Size)
	if err != nil {
		return nil, fmt.Errorf("derive the session key: %w", err)
	}
	return newKey(0, label, s)
}

// Next derives the key of the next generation. The old key cannot be computed from the new key.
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

// nonce sets n to the IV XOR number, as in RFC 9001 §5.3, except that number is little-endian.
func (k *Key) nonce(n *Nonce, number uint64) {
	*n = k.iv
	le := binary.LittleEndian
	le.PutUint64(n[4:], le.Uint64(n[4:])^number)
}

// Seal encrypts plaintext, authenticates it together with additionalData, and appends the result to
// dst. A number must never be used twice with the same key. To encrypt in place, pass plaintext[:0]
// as dst.
func (k *Key) Seal(dst, plaintext, additionalData []byte, number uint64, n *Nonce) []byte {
	k.nonce(n, number)
	return k.aead.Seal(dst, n[:], plaintext, additionalData)
}

// Open authenticates and decrypts the output of Seal and appends the plaintext to dst.
func (k *Key) Open(dst, ciphertext, additionalData []byte, number uint64, n *Nonce) ([]byte, error) {
	k.nonce(n, number)
	return k.aead.Open(dst, n[:], ciphertext, additionalData)
}
