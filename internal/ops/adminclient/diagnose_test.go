package adminclient

import (
	"crypto/tls"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/dev/testcert"
)

// listen serves HTTP on a listener that wrap has changed, and returns its address.
func listen(t *testing.T, wrap func(net.Listener) net.Listener) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	s := &http.Server{Handler: http.NotFoundHandler(), ErrorLog: log.New(io.Discard, "", 0)}
	go s.Serve(wrap(l))
	t.Cleanup(func() { s.Close() })
	return l.Addr().String()
}

// A pickyListener closes a connection without a word unless it wants its first byte, as etcd's plain listeners do.
type pickyListener struct {
	net.Listener
	wants func(first byte) bool
}

func (l pickyListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return &pickyConn{Conn: c, wants: l.wants}, err
}

type pickyConn struct {
	net.Conn
	wants func(byte) bool // nil after the first read
}

func (c *pickyConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.wants != nil && !c.wants(p[0]) {
		c.Close()
		return 0, io.EOF
	}
	c.wants = nil
	return n, err
}

func TestCauseOfTLSMistakeIsNamed(t *testing.T) {
	ca := testcert.NewAuthority("members")
	own := ca.Files(t, "127.0.0.1")
	expired := ca.Files(t, "127.0.0.1")
	if err := ca.Expire(expired); err != nil {
		t.Fatal(err)
	}
	foreign := testcert.NewAuthority("other").Files(t, "127.0.0.1")
	foreign.TrustedCAFile = own.TrustedCAFile

	secure := listen(t, func(l net.Listener) net.Listener {
		l, err := transport.NewTLSListener(l, &own)
		if err != nil {
			t.Fatal(err)
		}
		return l
	})
	picky := func(wants func(byte) bool) string {
		return listen(t, func(l net.Listener) net.Listener { return pickyListener{Listener: l, wants: wants} })
	}
	plain := picky(func(first byte) bool { return first == 'G' })
	proxyWithoutMember := picky(func(byte) bool { return false })
	onlyGRPC := listen(t, func(l net.Listener) net.Listener {
		return pickyListener{Listener: tls.NewListener(l, ca.Config("127.0.0.1")), wants: func(byte) bool { return false }}
	})

	aborting := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	aborting.Config.ErrorLog = log.New(io.Discard, "", 0)
	aborting.TLS = ca.Config("127.0.0.1")
	aborting.StartTLS()
	defer aborting.Close()

	for _, tc := range []struct {
		endpoint string
		tls      transport.TLSInfo
		want     string
	}{
		{"http://" + secure, transport.TLSInfo{}, "the members require TLS"},
		{"http://" + secure, own, "the members require TLS"},
		{"https://" + plain, own, "the members do not use TLS"},
		{"https://" + secure, transport.TLSInfo{}, "the members' certificates are from an unknown CA"},
		{"https://" + secure, transport.TLSInfo{TrustedCAFile: own.TrustedCAFile}, "the members require a client certificate"},
		{"https://" + secure, foreign, "the client's certificate is from a CA that the members do not trust"},
		{"https://" + secure, expired, "the client's certificate has expired or is not valid yet"},
		{"https://" + secure, own, ""},
		{"http://" + proxyWithoutMember, own, ""},
		{"https://" + proxyWithoutMember, own, ""},
		{"https://" + onlyGRPC, own, ""},
		{aborting.URL, own, ""},
	} {
		c, err := New(Config{Endpoints: []string{tc.endpoint}, TLS: tc.tls})
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.Get(t.Context(), tc.endpoint, "/metrics")
		c.Close()

		var got string
		if mismatch, ok := errors.AsType[*TLSError](err); ok {
			got = mismatch.Cause
		}
		if got != tc.want {
			t.Errorf("%s: the cause of %q is %q, want %q", tc.endpoint, err, got, tc.want)
		}
	}
}
