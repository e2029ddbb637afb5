//go:build long

package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/hosts"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

// loadCredentials is the drop-in that the settings of commit fd61ed4f recommend.
const loadCredentials = `[Service]
LoadCredential=ca.crt:/etc/etcd-dv/ca.crt
LoadCredential=server.crt:/etc/etcd-dv/server.crt
LoadCredential=server.key:/etc/etcd-dv/server.key
LoadCredential=peer.crt:/etc/etcd-dv/peer.crt
LoadCredential=peer.key:/etc/etcd-dv/peer.key
`

func TestUnitUsesRenewedCertificatesWithoutRestart(t *testing.T) {
	t.Parallel()
	n := boot(t, 3)
	authority := testcert.NewAuthority("deployment")
	members := installUnit(t, n, authority)
	enableUnit(t, n)
	awaitRoute(t, members, "udp")

	last := members[2]
	const invocation = "systemctl show --value --property=InvocationID etcd-dv"
	before := last.host.Run(t, invocation)

	const endpoints = "ETCDCTL_ENDPOINTS=https://10.0.0.11:2379,https://10.0.0.12:2379,https://10.0.0.13:2379 "
	okToStop := endpoints + replace(t, documented(t, maintenancePage, "--ok-to-stop="), "etcd2", last.name)

	// With a peer certificate of another authority, the member would not return from a restart.
	issueCertificates(t, last.host, testcert.NewAuthority("other"), issuedDir)
	last.host.Run(t, "cp "+issuedDir+"/peer.{crt,key} "+certificateDir)
	poll.NoError(t, "--ok-to-stop objects to the certificate", func() error {
		out, err := members[0].try(okToStop + " --wait=15s 2>&1")
		if err == nil {
			t.Fatalf("the command approved the restart: %s", out)
		}
		if !strings.Contains(out, "may not return") || !strings.Contains(out, "certificate") {
			return err
		}
		return nil
	})

	renewCertificates(t, last.host, authority)
	members[0].run(t, okToStop)
	if last.host.Run(t, invocation) != before {
		t.Error("the member has restarted")
	}

	last.host.Run(t, "systemctl restart etcd-dv")
	awaitRoute(t, members, "udp")
	put(t, members, "after-restart")
}

func TestUnitUpgradesFromCopiedCredentials(t *testing.T) {
	t.Parallel()
	n := boot(t, 3)
	authority := installCertificates(t, n)
	for _, h := range n.Hosts {
		h.Run(t, "chmod 700 "+certificateDir)
		configureUnit(t, h)
		h.Run(t, "sed -i 's|"+certificateDir+"|/run/credentials/etcd-dv.service|' /etc/default/etcd-dv")
		addDropIn(t, h, "override", loadCredentials)
	}
	enableUnit(t, n)
	members := hostMembers(n, withTLS(certificateDir))
	put(t, members, "before")

	// The data belongs to a dynamic user so far.
	h := n.Hosts[0]
	h.Run(t, "systemctl stop etcd-dv")
	addDropIn(t, h, "override", "[Service]\n")
	for _, command := range []string{"sudo useradd", "sudo chgrp", "sudo chmod", "sudo sed"} {
		h.Run(t, documented(t, upgradingPage, command))
	}
	h.Run(t, "systemctl start etcd-dv")

	renewCertificates(t, h, authority)
	awaitRoute(t, members, "udp")
	put(t, members, "after")
	wantKeys(t, members, "before")
}

// renewCertificates installs new certificates as documented, and checks that the member presents them.
func renewCertificates(t *testing.T, h *hosts.Host, authority *testcert.Authority) {
	t.Helper()
	issueCertificates(t, h, authority, issuedDir)
	h.Run(t, "cd "+issuedDir+" && "+documented(t, maintenancePage, "sudo install"))

	for port, use := range map[int]string{2379: "server", 2380: "peer"} {
		h.Run(t, fmt.Sprintf(`
			cd %s
			openssl s_client -connect %s:%d -cert peer.crt -key peer.key </dev/null >handshake
			openssl x509 -in handshake | diff - %s.crt`, issuedDir, h.Addr, port, use))
	}
}
