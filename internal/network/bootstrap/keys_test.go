package bootstrap

import (
	"testing"
)

// A member sends the same token in each dial, so the token alone cannot make the keys fresh.
func TestEachNewStreamYieldsNewSessionKeys(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		a := members[0]
		b := members[1]
		key := sharedKey(t, a, b, nil)

		for _, dialer := range []*Peer{a.peer(b.id), b.peer(a.id)} {
			dialer.mu.Lock()
			conn := dialer.in.conn
			dialer.mu.Unlock()

			conn.Close()
			key = sharedKey(t, a, b, key)
		}
	})
}

// A peer could otherwise bring back old keys by alternating between two tokens.
func TestTokenWithoutNewStreamDoesNotChangeSessionKeys(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		p := members[0].peer(2)
		before := p.Agreed()

		p.keepToken(&hello{Token: randomBytes(tokenLen), Incarnation: members[1].cfg.Incarnation})
		if p.Agreed() != before {
			t.Error("the key material changed")
		}
	})
}
