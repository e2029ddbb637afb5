package bootstrap

import (
	"context"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/dev/testcert"
)

// checkTryDial calls TryDial, and compares its error with want, which is a part of the text or "" for success.
func checkTryDial(t *testing.T, p *Peer, want string) {
	t.Helper()
	err := p.TryDial(t.Context())

	switch {
	case want == "" && err != nil:
		t.Errorf("TryDial failed: %v", err)
	case want != "" && (err == nil || !strings.Contains(err.Error(), want)):
		t.Errorf("TryDial returned %v, want an error with %q", err, want)
	}
}

func copyFile(t *testing.T, to, from string) {
	t.Helper()
	content, err := os.ReadFile(from)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(to, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestTryDialNoticesExpiryAndRenewalOfEitherCertificate(t *testing.T) {
	virtual(t, func(t *testing.T) {
		authority := testcert.NewAuthority("peers")
		expiring := authority.Files(t, "127.0.0.1")
		lasting := authority.Files(t, "127.0.0.1")

		// These dialers give the members standby connections, which must not hide the expiry.
		members := startMembers(t,
			options{tls: expiring, dial: new(faultyDialer).dial},
			options{tls: lasting, dial: new(faultyDialer).dial})
		asClient := members[0].peer(2)
		asServer := members[1].peer(1)
		checkTryDial(t, asClient, "")
		checkTryDial(t, asServer, "")

		time.Sleep(2 * standbyInterval)
		if err := authority.Expire(expiring); err != nil {
			t.Fatal(err)
		}

		// A client sees either the server's alert or a closed connection.
		checkTryDial(t, asClient, members[1].url)
		checkTryDial(t, asServer, "certificate has expired")
		if !asClient.Dialed() || !asServer.Dialed() {
			t.Error("a control stream has closed")
		}

		copyFile(t, expiring.CertFile, lasting.CertFile)
		copyFile(t, expiring.KeyFile, lasting.KeyFile)
		checkTryDial(t, asClient, "")
		checkTryDial(t, asServer, "")
	})
}

func TestTryDialUsesTheCAFileThatARestartWouldLoad(t *testing.T) {
	virtual(t, func(t *testing.T) {
		authority := testcert.NewAuthority("peers")
		own := authority.Files(t, "127.0.0.1")
		theirs := authority.Intermediate("hosts").Files(t, "127.0.0.1")
		copyFile(t, theirs.TrustedCAFile, own.TrustedCAFile)
		p := startMembers(t, options{tls: own}, options{tls: theirs})[0].peer(2)

		next := testcert.NewAuthority("next").Files(t, "127.0.0.1")
		copyFile(t, own.TrustedCAFile, next.TrustedCAFile)
		checkTryDial(t, p, ErrTLSFiles.Error()+": the changed CA file")

		var both []byte
		for _, path := range []string{next.TrustedCAFile, theirs.TrustedCAFile} {
			content, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			both = append(both, content...)
		}
		if err := os.WriteFile(own.TrustedCAFile, both, 0o600); err != nil {
			t.Fatal(err)
		}
		checkTryDial(t, p, "")

		if err := os.Remove(own.TrustedCAFile); err != nil {
			t.Fatal(err)
		}
		checkTryDial(t, p, ErrTLSFiles.Error())
	})
}

// serveStatus serves every request at l with the given status, until the test ends.
func serveStatus(t *testing.T, l net.Listener, status int) {
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
	})}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
}

func TestTryDialNeedsThePeerItselfAtOneOfItsURLs(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{}, options{})
		respondWith := func(status int) string {
			l := listen(t, "http", "127.0.0.1:0", transport.TLSInfo{})
			serveStatus(t, l, status)
			return "http://" + l.Addr().String()
		}
		const closed = "http://127.0.0.1:1"
		stock := respondWith(http.StatusNotFound)

		for _, tc := range []struct {
			urls []string
			want string
		}{
			{urls: []string{closed}, want: "refused"},
			{urls: []string{closed, members[1].url}},
			{urls: []string{members[2].url}, want: errOtherServer.Error()},
			{urls: []string{respondWith(http.StatusBadGateway)}, want: "502 Bad Gateway"},
			{urls: []string{"http://" + silence(t).Addr().String()}, want: "timeout"},
			{urls: []string{stock}},
		} {
			checkTryDial(t, members[0].NewPeer(2, mustURLs(tc.urls...), new(testHandler)), tc.want)
		}

		// A peer that has a control stream does not run stock etcd.
		connected := members[0].peer(2)
		connected.urls.update(mustURLs(stock))
		checkTryDial(t, connected, errOtherServer.Error())
	})
}

func TestTryDialOpensOneConnectionHoweverLongThatTakes(t *testing.T) {
	virtual(t, func(t *testing.T) {
		var dials atomic.Int32
		slowDial := func(ctx context.Context, _, addr string) (net.Conn, error) {
			dials.Add(1)
			time.Sleep(4 * hedgeInterval)
			return memory.Dial(ctx, addr)
		}
		a := newMember(t, 1, options{dial: slowDial})
		b := newMember(t, 2, options{})

		checkTryDial(t, a.NewPeer(b.id, mustURLs(b.url), new(testHandler)), "")
		if n := dials.Load(); n != 1 {
			t.Errorf("TryDial dialed %d times, want 1", n)
		}
	})
}

func TestTryDialReachesUnixSockets(t *testing.T) {
	t.Chdir(t.TempDir())
	const socket = "localhost:1"
	l := listen(t, "unix", socket, transport.TLSInfo{})
	serveStatus(t, l, http.StatusNotFound)

	p := newMember(t, 1, options{}).NewPeer(2, mustURLs("unix://"+socket), new(testHandler))
	checkTryDial(t, p, "")

	if err := os.Remove(socket); err != nil {
		t.Fatal(err)
	}
	checkTryDial(t, p, "no such file")
}
