package bootstrap

import (
	"encoding/base64"
	"encoding/json"
	"testing"
)

func FuzzHello(f *testing.F) {
	key, err := newKey()
	if err != nil {
		f.Fatal(err)
	}
	seed, err := json.Marshal(hello{
		Cluster: testCluster, From: 2, To: 1, Incarnation: 1, WireMin: WireMin, WireMax: WireMax,
		Instance: make([]byte, 16), Key: key.PublicKey().Bytes(), Fabrics: map[string]Offer{"udp": {Addr: ":1"}},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)

	f.Fuzz(func(t *testing.T, b []byte) {
		text := base64.StdEncoding.EncodeToString(b)
		cfg := Config{ID: 1, Cluster: testCluster, Protocol: "test"}
		h, err := cfg.parseHello(text, 2)
		if err != nil {
			return
		}
		if h.From != 2 || h.To != 1 || h.wireVersion() < WireMin {
			t.Errorf("accepted %+v", h)
		}
		_, _ = streamSecret(key, h.Key, nil, text, h.encode())
	})
}

func FuzzViaHeader(f *testing.F) {
	f.Add("a1 3")
	f.Fuzz(func(t *testing.T, via string) {
		if _, hops, _ := parseVia(via); hops < 0 || hops > maxHops {
			t.Errorf("accepted %d hops", hops)
		}
	})
}
