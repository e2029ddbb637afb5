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
	"net/url"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

const (
	keyLen   = 32
	tokenLen = 32
)

// issuedToken is what a member has given to another one, as long as it lives.
type issuedToken struct {
	token       []byte
	incarnation uint64 // of who gave it
}

// proof is what the holder of token shows when it dials.
func proof(token []byte, from, to, fromIncarnation, toIncarnation uint64, key []byte) []byte {
	mac := hmac.New(sha256.New, token)
	mac.Write([]byte("raftdv dial proof v1"))
	for _, v := range []uint64{from, to, fromIncarnation, toIncarnation} {
		mac.Write(binary.LittleEndian.AppendUint64(nil, v))
	}
	mac.Write(key)
	return mac.Sum(nil)
}

// streamSecret is what the two ends of one control stream share: an ECDH
// agreement and, under TLS, the exporter of that very connection, which ties
// the secret to the certificates that it was checked with.
func streamSecret(own *ecdh.PrivateKey, peerKey, exporter []byte, request, answer string) ([]byte, error) {
	pub, err := curve.NewPublicKey(peerKey)
	if err != nil {
		return nil, fmt.Errorf("peer's session key: %w", err)
	}
	shared, err := own.ECDH(pub)
	if err != nil {
		return nil, fmt.Errorf("peer's session key: %w", err)
	}
	transcript := sha256.Sum256([]byte(request + "\n" + answer))
	return hkdf.Extract(sha256.New, append(shared, exporter...), transcript[:])
}

// Keys are those of udp, shm or verbs between two members.
type Keys struct {
	Send, Recv           []byte // 32 bytes
	SendIndex, RecvIndex uint64
}

// deriveKeys makes the keys of udp, shm or verbs from the secret of the stream
// that the member with the lower id dialled and the token that the other one
// gave it: only who owns the higher member's certificate knows the first, only
// who was reached under the lower member's peer URL knows the second.
func deriveKeys(secret, token []byte, fabric string, self, peer types.ID) (Keys, error) {
	prk, err := hkdf.Extract(sha256.New, secret, token)
	if err != nil {
		return Keys{}, err
	}
	var k Keys
	for _, d := range []struct {
		from, to types.ID
		key      *[]byte
		index    *uint64
	}{{self, peer, &k.Send, &k.SendIndex}, {peer, self, &k.Recv, &k.RecvIndex}} {
		info := fmt.Sprintf("raftdv v1 %s from %x to %x", fabric, uint64(d.from), uint64(d.to))
		out, err := hkdf.Expand(sha256.New, prk, info, keyLen+8)
		if err != nil {
			return Keys{}, err
		}
		*d.key, *d.index = out[:keyLen:keyLen], binary.LittleEndian.Uint64(out[keyLen:])
	}
	return k, nil
}

// Agreed is what the two control streams between this member and a peer have agreed on for
// sessions of udp, shm and verbs. The zero value is nothing; equal values give equal sessions.
type Agreed struct {
	url    url.URL // that the peer was reached by
	stream *controlStream
	token  string
}

// Session is what udp, shm or verbs needs for a session with a peer.
type Session struct {
	// Incarnation is the peer's.
	Incarnation uint64
	Offer       Offer // the peer's
	// Host is that of the URL that the peer was reached by.
	Host string
	Keys
}

var errNotOffered = errors.New("the peer does not offer it")

// Session returns that of a fabric, or why there can be none.
func (a Agreed) Session(fabric string) (Session, error) {
	s := a.stream
	if s.noSession != nil {
		return Session{}, s.noSession
	}
	offer, ok := s.theirs.Fabrics[fabric]
	if !ok {
		return Session{}, errNotOffered
	}
	keys, err := deriveKeys(s.secret, []byte(a.token), fabric, types.ID(s.theirs.To), types.ID(s.theirs.From))
	return Session{Incarnation: s.theirs.Incarnation, Offer: offer, Host: a.url.Hostname(), Keys: keys}, err
}

// Agreed returns the zero value while not all of it is there. The stream is that which the lower
// id dialled; but while a cluster moves to TLS only one of the two may have it, and the keys
// must then be bound to that one.
func (p *Peer) Agreed() Agreed {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.in == nil || p.out == nil {
		return Agreed{}
	}
	dialled := p.l.cfg.ID < p.id
	if in, out := p.in.secure(), p.out.secure(); in != out {
		dialled = in
	}
	switch {
	case !dialled && p.out.proven: // udp, shm and verbs remember the incarnation
		return Agreed{p.in.url, p.out, string(p.in.token)}
	case dialled && p.theirs.token != nil && p.theirs.incarnation == p.in.theirs.Incarnation:
		return Agreed{p.in.url, p.in, string(p.theirs.token)}
	}
	return Agreed{}
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	rand.Read(b) // never fails (crypto/rand)
	return b
}
