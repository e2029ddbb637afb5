package bootstrap

import (
	"bytes"
	"crypto/ecdh"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
)

// addressee is the member to which goodHello is sent.
var addressee = Config{ID: 2, Cluster: 7, Protocol: "test", Features: testFeatures}

func goodHello(t *testing.T) *hello {
	t.Helper()
	priv, err := newKey()
	if err != nil {
		t.Fatal(err)
	}
	return &hello{
		Cluster: 7, From: 1, To: 2, Incarnation: 5, Instance: randomBytes(16),
		WireMin: WireMin, WireMax: WireMax, Features: testFeatures, Key: priv.PublicKey().Bytes(),
	}
}

func TestHelloRoundTrip(t *testing.T) {
	h := goodHello(t)
	h.Fabrics = map[string]Offer{"udp": {Addr: ":2380"}}
	got, err := addressee.parseHello(h.encode(), 1)
	if err != nil {
		t.Fatal(err)
	}
	if got.encode() != h.encode() {
		t.Errorf("got %+v, want %+v", got, h)
	}
}

func TestInvalidHelloIsRejected(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(*hello)
		want   error
	}{
		{"another cluster", func(h *hello) { h.Cluster++ }, ErrIdentity},
		{"another sender", func(h *hello) { h.From++ }, ErrIdentity},
		{"another addressee", func(h *hello) { h.To++ }, ErrIdentity},
		{"newer wire", func(h *hello) { h.WireMin, h.WireMax = WireMax+1, WireMax+2 }, ErrWireVersion},
		{"older wire", func(h *hello) { h.WireMin, h.WireMax = WireMin-2, WireMin-1 }, ErrWireVersion},
		{"required feature", func(h *hello) { h.Require = 1 << 40 }, ErrFeature},
		{"another protocol", func(h *hello) { h.Protocol = "other" }, ErrProtocol},
		{"no key", func(h *hello) { h.Key = nil }, ErrIdentity},
		{"no incarnation", func(h *hello) { h.Incarnation = 0 }, ErrIdentity},
		{"short instance", func(h *hello) { h.Instance = h.Instance[:8] }, ErrIdentity},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := goodHello(t)
			c.change(h)
			if _, err := addressee.parseHello(h.encode(), 1); !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
	for name, text := range map[string]string{
		"base64": "%",
		"json":   base64.StdEncoding.EncodeToString([]byte("{")),
		"size":   strings.Repeat("A", maxHello+4),
	} {
		if _, err := addressee.parseHello(text, 1); err == nil {
			t.Errorf("bad %s accepted", name)
		}
	}
	if _, err := addressee.parseHello("", 1); !errors.Is(err, ErrNoMesh) {
		t.Errorf("no hello: got %v, want %v", err, ErrNoMesh)
	}
}

// A newer member sends additional fields and a wider version range. Unknown fields are ignored, and
// the highest common version is used.
func TestHelloOfNewerVersionIsAccepted(t *testing.T) {
	b, err := json.Marshal(goodHello(t))
	if err != nil {
		t.Fatal(err)
	}
	var fields map[string]any
	if err := json.Unmarshal(b, &fields); err != nil {
		t.Fatal(err)
	}
	fields["wire_max"], fields["features"], fields["colour"] = WireMax+1, uint64(1<<40)|testFeatures, "blue"
	if b, err = json.Marshal(fields); err != nil {
		t.Fatal(err)
	}
	h, err := addressee.parseHello(base64.StdEncoding.EncodeToString(b), 1)
	if err != nil {
		t.Fatal(err)
	}
	if got := h.wireVersion(); got != WireMax {
		t.Errorf("wire version %d, want %d", got, WireMax)
	}
}

func TestAuthenticationProofDependsOnAllInputs(t *testing.T) {
	token, key := randomBytes(tokenLen), randomBytes(keyLen)
	base := proof(token, 1, 2, 3, 4, key)
	for name, other := range map[string][]byte{
		"token":            proof(randomBytes(tokenLen), 1, 2, 3, 4, key),
		"from":             proof(token, 9, 2, 3, 4, key),
		"to":               proof(token, 1, 9, 3, 4, key),
		"from incarnation": proof(token, 1, 2, 9, 4, key),
		"to incarnation":   proof(token, 1, 2, 3, 9, key),
		"key":              proof(token, 1, 2, 3, 4, randomBytes(keyLen)),
	} {
		if bytes.Equal(base, other) {
			t.Errorf("proof does not depend on the %s", name)
		}
	}
}

func TestBothEndsDeriveSameKeys(t *testing.T) {
	a, _ := newKey()
	b, _ := newKey()
	exporter, token := randomBytes(keyLen), randomBytes(tokenLen)
	derive := func(own *ecdh.PrivateKey, peer *ecdh.PublicKey, exporter, token []byte, self, other fabric.MemberID) Keys {
		t.Helper()
		secret, err := streamSecret(own, peer.Bytes(), exporter, "request", "answer")
		if err != nil {
			t.Fatal(err)
		}
		k, err := deriveKeys(secret, token, "udp", self, other)
		if err != nil {
			t.Fatal(err)
		}
		return k
	}
	ka := derive(a, b.PublicKey(), exporter, token, 1, 2)
	kb := derive(b, a.PublicKey(), exporter, token, 2, 1)
	if !bytes.Equal(ka.Send, kb.Recv) || !bytes.Equal(ka.Recv, kb.Send) || ka.SendIndex != kb.RecvIndex || ka.RecvIndex != kb.SendIndex {
		t.Error("the two ends derive different keys")
	}
	if bytes.Equal(ka.Send, ka.Recv) {
		t.Error("both directions share a key")
	}
	// An attacker who lacks the token or intercepts the TLS session derives different keys.
	if k := derive(a, b.PublicKey(), exporter, randomBytes(tokenLen), 1, 2); bytes.Equal(k.Send, ka.Send) {
		t.Error("the keys do not depend on the token")
	}
	if k := derive(a, b.PublicKey(), randomBytes(keyLen), token, 1, 2); bytes.Equal(k.Send, ka.Send) {
		t.Error("the keys do not depend on the exporter")
	}
	if _, err := streamSecret(a, append([]byte{4}, make([]byte, publicKeyLen-1)...), nil, "", ""); err == nil {
		t.Error("a key that is not on the curve was accepted")
	}
}

// While a cluster migrates to TLS, only one of the two control streams may use it. Both members
// must derive their keys from that stream.
func TestSessionKeysDeriveFromTheConnectionThatUsesTLS(t *testing.T) {
	for _, self := range []fabric.MemberID{1, 3} {
		for _, dialed := range []bool{false, true} {
			p := &Peer{
				l: &Local{cfg: Config{ID: self}}, id: 2, token: randomBytes(tokenLen), theirs: issuedToken{randomBytes(tokenLen), 5},
				in:  &controlStream{theirs: goodHello(t), encrypted: dialed},
				out: &controlStream{theirs: goodHello(t), encrypted: !dialed, authenticated: true},
			}
			p.out.theirs.Token = p.theirs.token
			if s := p.Agreed().stream; s == nil || !s.encrypted {
				t.Errorf("member %s (TLS on its own dial: %v): keys do not derive from the TLS stream", self, dialed)
			}
		}
	}
}
