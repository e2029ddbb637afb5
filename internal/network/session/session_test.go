package session

import (
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/dev/testenv"
	"github.com/raftdv/dv/internal/network/bootstrap"
)

// nopHandler ignores the link events of a port.
type nopHandler struct{ fabric.Handler }

func (nopHandler) Link(fabric.MemberID, fabric.LinkState) {}

func TestResolveParsesAddressAdvertisedByPeer(t *testing.T) {
	cfg := Config{Lookup: net.DefaultResolver.LookupNetIP}
	offering := func(addr string) bootstrap.Session { return bootstrap.Session{Offer: bootstrap.Offer{Addr: addr}} }
	for offered, want := range map[string]string{
		"127.0.0.1:7": "127.0.0.1:7", "[::1]:7": "[::1]:7", "[::ffff:10.0.0.1]:7": "10.0.0.1:7",
	} {
		if got, err := cfg.resolve(t.Context(), netip.Addr{}, offering(offered)); err != nil || got.String() != want {
			t.Errorf("%s: %v, %v", offered, got, err)
		}
	}
	for _, bad := range []string{"", "1", "127.0.0.1:x", "127.0.0.1:65536", "127.0.0.1:-1"} {
		if got, err := cfg.resolve(t.Context(), netip.Addr{}, offering(bad)); err == nil {
			t.Errorf("resolve(%q) = %v, want an error", bad, got)
		}
	}
}

func TestShmRejectsPeersWithIncompatibleParameters(t *testing.T) {
	testenv.Require(t, testenv.Kernel(3, 17)) // Shared memory needs memfd_create, which was added in Linux 3.17.
	dir, err := os.MkdirTemp("", "dv")        // t.TempDir is too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	port, err := OpenShm(Config{Self: 1, Incarnation: 1, ShmDir: filepath.Join(dir, "shm")}, nopHandler{})
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	for name, c := range map[string]struct {
		change func(*bootstrap.Session)
		why    string
	}{
		"good":                {func(*bootstrap.Session) {}, ""},
		"other host":          {func(s *bootstrap.Session) { s.Offer.Host = "x" }, ErrOtherHost.Error()},
		"other user":          {func(s *bootstrap.Session) { s.Offer.User++ }, "run both as one user"},
		"other dir":           {func(s *bootstrap.Session) { s.Offer.Addr = "/run/other/2.sock" }, "same ShmDir"},
		"path traversal":      {func(s *bootstrap.Session) { s.Offer.Addr = filepath.Dir(s.Offer.Addr) + "/../2.sock" }, "same ShmDir"},
		"no address":          {func(s *bootstrap.Session) { s.Offer.Addr = "" }, "same ShmDir"},
		"smaller frame limit": {func(s *bootstrap.Session) { s.Offer.MaxFrame-- }, "at most"},
		"zero frame limit":    {func(s *bootstrap.Session) { s.Offer.MaxFrame = 0 }, "at most"},
		"no key":              {func(s *bootstrap.Session) { s.Send = []byte{1} }, "key"},
	} {
		s := bootstrap.Session{Incarnation: 1, Offer: port.Offer(), Keys: bootstrap.Keys{Send: make([]byte, 32), Recv: make([]byte, 32)}}
		s.Offer.Addr = filepath.Join(filepath.Dir(s.Offer.Addr), "2.sock")
		c.change(&s)
		err := port.Connect(t.Context(), 2, s)
		if (err == nil) != (c.why == "") || err != nil && !strings.Contains(err.Error(), c.why) {
			t.Errorf("%s: %v, want %q", name, err, c.why)
		}
	}
}

// During an upgrade, members may use different udp wire versions. Connect must fail with an
// explanation, so that they use the stream fabric.
func TestUDPRequiresSameWireVersion(t *testing.T) {
	port, err := OpenUDP(Config{Self: 1, Incarnation: 1, ListenUDP: "127.0.0.1:0", Lookup: net.DefaultResolver.LookupNetIP}, nopHandler{})
	if err != nil {
		t.Fatal(err)
	}
	defer port.Close()
	connect := func(wire int) error {
		s := bootstrap.Session{
			Incarnation: 1,
			Host:        "127.0.0.1",
			Offer:       port.Offer(),
			Keys:        bootstrap.Keys{Send: make([]byte, 32), Recv: make([]byte, 32), SendIndex: 1, RecvIndex: 2},
		}
		s.Offer.Wire += wire
		return port.Connect(t.Context(), 2, s)
	}
	for _, other := range []int{-2, -1, 1} {
		if err := connect(other); err == nil || !strings.Contains(err.Error(), "until both run the same release") {
			t.Errorf("version offset %+d: Connect() = %v, want a version error", other, err)
		}
	}
	if err := connect(0); err != nil {
		t.Errorf("same version: Connect() = %v", err)
	}
}
