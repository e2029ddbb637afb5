package network

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"strings"
	"testing"

	"github.com/raftdv/dv/fabric"
)

func TestWeakTLSIsRefusedAndDoubtfulTLSIsLogged(t *testing.T) {
	clientAuth := func(a tls.ClientAuthType) func(*Config) { return func(c *Config) { c.TLS.ClientAuth = a } }
	settings := map[string]func(*Config){
		"noTLS":        func(c *Config) { c.TLS = nil },
		"noCert":       clientAuth(tls.NoClientCert),
		"optionalCert": clientAuth(tls.RequestClientCert),
		"anyCert":      clientAuth(tls.RequireAnyClientCert),
		"ifGiven":      clientAuth(tls.VerifyClientCertIfGiven),
		"systemRoots":  func(c *Config) { c.TLS.ClientCAs = nil },
		"skipVerify":   func(c *Config) { c.TLS.InsecureSkipVerify = true },
		"oneName":      func(c *Config) { c.TLS.ServerName = "a" },
		"Verify":       func(c *Config) { c.Verify = func(fabric.MemberID, tls.ConnectionState) error { return nil } },
		"connection":   func(c *Config) { c.TLS.VerifyConnection = func(tls.ConnectionState) error { return nil } },
		"certificate": func(c *Config) {
			c.TLS.VerifyPeerCertificate = func([][]byte, [][]*x509.Certificate) error { return nil }
		},
		"perClient": func(c *Config) {
			c.TLS.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return nil, nil }
		},
	}

	for want, cases := range map[string][]string{
		"accepted": {"", "noTLS", "Verify", "perClient", "oneName Verify", "oneName connection", "systemRoots Verify"},
		"logged": {
			"systemRoots", "noCert perClient", "anyCert Verify", "anyCert certificate", "optionalCert connection",
			"ifGiven connection", "skipVerify Verify", "skipVerify certificate",
		},
		"refused": {
			"noCert", "optionalCert", "anyCert", "ifGiven", "noCert connection", "noCert certificate", "noCert Verify",
			"skipVerify", "skipVerify perClient", "oneName",
		},
	} {
		for _, names := range cases {
			var log strings.Builder
			c := Config{
				TLS:    &tls.Config{ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: x509.NewCertPool()},
				Logger: slog.New(slog.NewTextHandler(&log, nil)),
			}
			for name := range strings.FieldsSeq(names) {
				settings[name](&c)
			}

			got := "accepted"
			if WarnAboutTLS(c); log.Len() > 0 {
				got = "logged"
			}
			if CheckMutualTLS(c) != nil {
				got = "refused"
			}
			if got != want {
				t.Errorf("%q is %s, want %s", names, got, want)
			}
		}
	}
}
