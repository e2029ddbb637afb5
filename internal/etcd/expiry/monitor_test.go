package expiry

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/raftdv/dv/internal/dev/testcert"
)

const day = 24 * time.Hour

type certs = []*x509.Certificate

// in returns the time that lies some days after the start of a synctest bubble.
func in(days int) time.Time { return time.Date(2000, time.January, 1+days, 0, 0, 0, 0, time.UTC) }

func leafOf(issuer *testcert.Authority, days int) *x509.Certificate {
	return issuer.IssueRequest(testcert.Request{Hosts: []string{"m1"}, NotAfter: in(days)}).Leaf
}

func write(t *testing.T, path string, all ...*x509.Certificate) string {
	t.Helper()
	text := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY"})
	for _, c := range all {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func files(t *testing.T, presented, trusted certs) transport.TLSInfo {
	info := transport.TLSInfo{CertFile: write(t, filepath.Join(t.TempDir(), "cert.pem"), presented...)}
	if trusted != nil {
		info.TrustedCAFile = write(t, filepath.Join(t.TempDir(), "ca.pem"), trusted...)
	}
	return info
}

// expect compares each certificate's flag, subject and remaining days.
func expect(t *testing.T, m *Monitor, want string) {
	t.Helper()
	var got []string
	for _, c := range m.Certificates() {
		got = append(got, fmt.Sprint(c.Flag, " ", c.Subject, " ", c.Remaining/int64(day.Seconds())))
		if c.Trusted != strings.HasSuffix(c.Flag, "ca-file") || c.Lifetime != c.Remaining+time.Now().Unix()-in(-365).Unix() {
			t.Errorf("the certificate %+v has the wrong kind or lifetime", c)
		}
	}
	if text := strings.Join(got, ", "); text != want {
		t.Errorf("the certificates are\n%s\nwant\n%s", text, want)
	}
}

func TestOnlyCertificatesThatConnectionNeedsAreListed(t *testing.T) {
	root := testcert.NewAuthority("root").Until(in(300))
	middle := root.Intermediate("middle").Until(in(200))
	other := testcert.NewAuthority("other").Until(in(5)).Certificate
	clients := testcert.NewAuthority("clients").Until(in(50)).Certificate
	leaf := leafOf(middle, 100)

	const chain = "cert-file CN=m1 100, cert-file CN=middle 200"
	for name, tc := range map[string]struct {
		presented, trusted certs
		want               string
	}{
		"an unused root": {
			certs{leaf, middle.Certificate}, certs{other, root.Certificate},
			chain + ", trusted-ca-file CN=root 300",
		},
		"a root that is also there in an older edition": {
			certs{leaf, middle.Certificate}, certs{root.Until(in(5)).Certificate, root.Certificate},
			chain + ", trusted-ca-file CN=root 300",
		},
		"a root with the same name and another key": {
			certs{leaf, middle.Certificate}, certs{testcert.NewAuthority("root").Certificate, root.Certificate},
			chain + ", trusted-ca-file CN=root 300",
		},
		"a presented root that has been renewed": {
			certs{leaf, middle.Certificate, root.Until(in(5)).Certificate}, certs{root.Certificate},
			chain + ", trusted-ca-file CN=root 300",
		},
		"a trusted intermediate": {
			certs{leaf}, certs{middle.Certificate, root.Until(in(5)).Certificate},
			"cert-file CN=m1 100, trusted-ca-file CN=middle 200",
		},
		"an expired chain": {
			certs{leafOf(root, -1)}, certs{other, root.Until(in(-2)).Certificate},
			"cert-file CN=m1 -1, trusted-ca-file CN=root -2",
		},
		"no CA file":  {certs{leaf, other, middle.Certificate}, nil, chain},
		"self-signed": {certs{other}, certs{other}, "cert-file CN=other 5"},
		"a CA file for the other side": {
			certs{leaf, middle.Certificate}, certs{other, clients},
			chain + ", trusted-ca-file CN=clients 50",
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var m Monitor
				m.Watch(files(t, tc.presented, tc.trusted), transport.TLSInfo{})
				expect(t, &m, tc.want)
			})
		})
	}
}

func TestRenewalCountsAtOnceExceptInCAFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := testcert.NewAuthority("root").Until(in(20))
		info := files(t, certs{leafOf(root, 10)}, certs{root.Certificate})
		info.ClientCertFile = write(t, info.CertFile+".client", leafOf(root, 15))

		var m Monitor
		expect(t, &m, "")
		m.Watch(transport.TLSInfo{}, info)
		expect(t, &m, "peer-cert-file CN=m1 10, peer-client-cert-file CN=m1 15, peer-trusted-ca-file CN=root 20")

		time.Sleep(day)
		write(t, info.CertFile)
		expect(t, &m, "peer-cert-file CN=m1 9, peer-client-cert-file CN=m1 14, peer-trusted-ca-file CN=root 19")

		write(t, info.CertFile, leafOf(root, 91))
		write(t, info.TrustedCAFile, root.Until(in(1000)).Certificate)
		expect(t, &m, "peer-cert-file CN=m1 90, peer-client-cert-file CN=m1 14, peer-trusted-ca-file CN=root 19")
	})
}
