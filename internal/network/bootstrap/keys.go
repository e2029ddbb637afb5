package bootstrap

import (
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"slices"

	"github.com/raftdv/dv/fabric"
)

const (
	keyLen   = 32
	tokenLen = 32
)

// An issuedToken is a secret that a peer sent to this member's URL, and with which this member
// authenticates itself to that peer. It is valid at most as long as the issuing process runs.
type issuedToken struct {
	token       []byte
	incarnation uint64 // the issuer's incarnation
}

// proof computes the HMAC that authenticates a dial, keyed with the secret token.
func proof(token []byte, from, to, fromIncarnation, toIncarnation uint64, key []byte) []byte {
	mac := hmac.New(sha256.New, token)
	mac.Write([]byte("raftdv dial proof v1"))
	for _, v := range []uint64{from, to, fromIncarnation, toIncarnation} {
		mac.Write(binary.LittleEndian.AppendUint64(nil, v))
	}
	mac.Write(key)
	return mac.Sum(nil)
}

// streamSecret derives the shared secret of one control stream from the ECDH agreement and both
// hellos. Under TLS it also includes the connection's exported keying material, which binds the
// secret to the verified certificates.
func streamSecret(own *ecdh.PrivateKey, peerKey, exporter []byte, request, answer string) ([]byte, error) {
	pub, err := curve.NewPublicKey(peerKey)
	if err != nil {
		return nil, fmt.Errorf("peer's session key: %w", err)
	}
	shared, err := own.ECDH(pub)
	if err != nil {
		return nil, fmt.Errorf("peer's session key: %w", err)
	}

	transcript := hashHellos(request, answer)
	return hkdf.Extract(sha256.New, append(shared, exporter...), transcript[:])
}

// hashHellos returns the hash of a stream's handshake messages. Each contains an ephemeral public
// key, so neither member alone can make the hash repeat.
func hashHellos(request, answer string) [sha256.Size]byte {
	return sha256.Sum256([]byte(request + "\n" + answer))
}

// Keys holds the session keys of one fabric between two members.
type Keys struct {
	Send      []byte // 32 bytes
	Recv      []byte // 32 bytes
	SendIndex uint64
	RecvIndex uint64
}

// deriveKeys derives a fabric's session keys from two inputs: the secret of the stream that the
// member with the lower ID dialed, and a salt with the token that the member with the higher ID
// issued. Apart from the two dialers, only the holder of the higher member's certificate knows the
// secret, and only the owner of the lower member's peer URL knows the token.
func deriveKeys(secret, salt []byte, name string, self, peer fabric.MemberID) (Keys, error) {
	prk, err := hkdf.Extract(sha256.New, secret, salt)
	if err != nil {
		return Keys{}, err
	}

	var k Keys
	k.Send, k.SendIndex, err = expandKey(prk, name, self, peer)
	if err != nil {
		return Keys{}, err
	}
	k.Recv, k.RecvIndex, err = expandKey(prk, name, peer, self)
	if err != nil {
		return Keys{}, err
	}
	return k, nil
}

// expandKey derives the key and the index for one direction of the named fabric.
func expandKey(prk []byte, name string, from, to fabric.MemberID) (key []byte, index uint64, err error) {
	info := fmt.Sprintf("raftdv v1 %s from %x to %x", name, uint64(from), uint64(to))
	out, err := hkdf.Expand(sha256.New, prk, info, keyLen+8)
	if err != nil {
		return nil, 0, err
	}
	return out[:keyLen:keyLen], binary.LittleEndian.Uint64(out[keyLen:]), nil
}

// Agreed is the key material for udp, shm and verbs sessions that the two control streams with a
// peer have established. The zero value means that there is none yet. Equal values yield equal
// sessions.
//
// The value depends only on the two streams, and both members contribute fresh randomness to each
// stream. Keys that have been replaced therefore never return, whatever the peer sends.
type Agreed struct {
	url     url.URL        // the URL at which the peer was reached
	reached netip.Addr     // see Session.Reached
	stream  *controlStream // provides the secret
	reverse *controlStream // the stream in the other direction, whose dialer sent the token
	token   string
}

// Session holds the parameters of a udp, shm or verbs session with a peer.
type Session struct {
	// Incarnation is the peer's incarnation.
	Incarnation uint64
	Offer       Offer // the address and parameters that the peer advertised for this fabric
	// Host is the host of the URL at which the peer was reached.
	Host string
	// Reached is the remote address of the connection to that URL, if it is known. It may be a proxy's.
	Reached netip.Addr
	Keys
}

var errNotOffered = errors.New("the peer does not offer it: give both members a fabric in common")

// Session returns the session parameters for the named fabric, or an error that explains why no
// session is possible.
func (a Agreed) Session(name string) (Session, error) {
	s := a.stream
	if s.noSession != nil {
		return Session{}, s.noSession
	}
	offer, ok := s.theirs.Fabrics[name]
	if !ok {
		return Session{}, errNotOffered
	}

	// The token is the same in every dial. The transcript makes a new reverse stream yield new keys.
	salt := slices.Concat([]byte(a.token), a.reverse.transcript[:])
	keys, err := deriveKeys(s.secret, salt, name, fabric.MemberID(s.theirs.To), fabric.MemberID(s.theirs.From))
	return Session{
		Incarnation: s.theirs.Incarnation,
		Offer:       offer,
		Host:        a.url.Hostname(),
		Reached:     a.reached,
		Keys:        keys,
	}, err
}

// Agreed returns the current key material, or the zero value while the handshake is incomplete. The
// keys normally derive from the stream that the member with the lower ID dialed. While a cluster
// migrates to TLS, only one of the two streams may use TLS, and the keys then derive from that
// stream.
func (p *Peer) Agreed() Agreed {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.in == nil || p.out == nil {
		return Agreed{}
	}

	// Both members must pick the same connection, which is p.in for one and p.out for the other.
	dialed := p.l.cfg.ID < p.id
	if p.in.secure() != p.out.secure() {
		dialed = p.in.secure()
	}

	a := Agreed{url: p.in.url, reached: p.in.remote}
	sameProcess := p.out.theirs.Incarnation == p.in.theirs.Incarnation
	switch {
	case !dialed && p.out.authenticated:
		// Use a stream that the peer dialed only after it has been authenticated. Otherwise the
		// udp, shm and verbs sessions could record an incarnation number that an impostor made up.
		a.stream = p.out
		a.reverse = p.in
		a.token = string(p.in.token)
	case dialed && sameProcess && len(p.out.theirs.Token) == tokenLen:
		a.stream = p.in
		a.reverse = p.out
		a.token = string(p.out.theirs.Token)
	default:
		return Agreed{}
	}
	return a
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b) // crypto/rand.Read never fails
	return b
}
