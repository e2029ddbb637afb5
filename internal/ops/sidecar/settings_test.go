package sidecar

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEtcdSettingsAreReadFromFlagsEnvironmentAndManifests(t *testing.T) {
	const k3s = "5s udp=:2381 client=https://127.0.0.1:2379 /proc/7/root/var/lib/rancher/k3s/server/tls/etcd/peer-ca.crt [etcd-peer other]"
	flags := func(env string, args ...string) func() (Settings, error) {
		return func() (Settings, error) { return FromFlags(args, []string{env}, nil) }
	}
	manifest := func(name string) func() (Settings, error) {
		return func() (Settings, error) { return FromManifest("testdata/" + name) }
	}
	for name, c := range map[string]struct {
		read func() (Settings, error)
		want string
	}{
		"kubeadm": {
			manifest("kubeadm.yaml"),
			"2.5s udp=10.0.0.11:2381 client=https://127.0.0.1:2379 /proc/7/root/etc/kubernetes/pki/etcd/ca.crt []",
		},
		"RKE2": {manifest("rke2.yaml"), k3s},
		"k3s":  {flags("ETCD_ELECTION_TIMEOUT=1", "--config-file", "testdata/k3s-config"), k3s},
		"defaults": {
			flags("ETCD_LISTEN_PEER_URLS=http://127.0.0.1:2380"),
			"1s udp=127.0.0.1:2381 client=http://localhost:2379  []",
		},
		"flag with separate value": {
			flags("", "--pre-vote", "-listen-peer-urls", "http://0.0.0.0:7", "--listen-client-urls=http://0.0.0.0:9",
				"--peer-trusted-ca-file", "ca"),
			"1s udp=0.0.0.0:8 client=http://127.0.0.1:9 /proc/7/cwd/ca []",
		},
		"manifest without etcd": {manifest("k3s-config"), "has no container named etcd"},
		"invalid timeout":       {flags("ETCD_ELECTION_TIMEOUT=1s"), "election-timeout"},
		"no peer port":          {flags("", "--listen-peer-urls=unix:///peer"), "a host and a port"},
	} {
		s, err := c.read()
		got := fmt.Sprint(err)
		if err == nil {
			id, at, err := (&runner{Config: Config{Settings: s}}).parseSettings()
			client, _ := s.url("listen-client-urls")
			if got = fmt.Sprintf("%v udp=%v client=%v %s %v",
				id.election, at, client, s.peerTLS(7).TrustedCAFile, s.peerTLS(7).AllowedCNs); err != nil {
				got = err.Error()
			}
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s:\ngot  %s\nwant %s", name, got, c.want)
		}
	}
}

func TestConfigFileMeansWhatItMeansToEtcd(t *testing.T) {
	const rest = "\nelection-timeout: 2000000\n"
	for _, text := range []string{
		"peer-transport-security:\n  client-cert-auth: yes" + rest,
		"peer-transport-security: {client-cert-auth: On}" + rest,
		"\ufeffPeer-Transport-Security:\r\n    Client-Cert-Auth: true\r" + rest,
	} {
		path := filepath.Join(t.TempDir(), "etcd.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}

		s, err := fromConfig(path)
		if err != nil || !s.enabled("peer-client-cert-auth") || s.get("election-timeout") != "2000000" {
			t.Errorf("%q: got %v, %v", text, s, err)
		}
	}
}

// RKE2 and k3s write an etcd-arg at the top of the file, even if etcd reads it only in a map.
func TestConfigFileKeysThatEtcdIgnoresAreIgnored(t *testing.T) {
	const text = `
peer-client-cert-auth: true
peer-crl-file: /ignored.crl
trusted-ca-file: /ignored.crt
tls-max-version: TLS1.3
client-transport-security: {name: ignored}
peer-transport-security: {cert-file: /peer.crt, crl-file: /ignored.crl}
`
	path := filepath.Join(t.TempDir(), "etcd.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	got, err := fromConfig(path)
	want := Settings{"peer-cert-file": "/peer.crt", "tls-max-version": "TLS1.3"}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

func FuzzParseReport(f *testing.F) {
	r := report{cluster: 1, term: 2, health: stopped}
	r.row.Owner, r.row.Incarnation, r.row.Version = 3, 4, 5
	f.Add(r.append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := parseReport(b, 1, 3)
		if err != nil {
			return
		}
		if _, err := parseReport(b, 2, 3); err == nil || r.row.Owner != 3 || r.health.String() == "" {
			t.Errorf("report %+v was accepted for the wrong cluster or member", r)
		}
	})
}

func TestTLSPolicyIsReadFromFlags(t *testing.T) {
	args := []string{"--" + skipSANFlag, "--peer-crl-file", "/crl", "--peer-cert-file=c", "--tls-max-version=TLS1.2"}
	s, err := FromFlags(args, nil, nil)
	if err != nil {
		t.Fatal(err)
	}

	if got := s.peerTLS(7); !got.SkipClientSANVerify || got.CRLFile != "/proc/7/root/crl" {
		t.Errorf("peerTLS() = %#v, want the revocation list and no check of addresses", got)
	}

	r := &runner{Config: Config{Settings: s}}
	if _, _, err := r.parseSettings(); err == nil || !strings.Contains(err.Error(), "TLS 1.3") {
		t.Errorf("parseSettings() = %v, want an error about the TLS version", err)
	}
}
