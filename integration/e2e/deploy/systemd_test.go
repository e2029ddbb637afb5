//go:build long

package deploy

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/raftdv/dv/integration/rig/hosts"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/raftdv/status"
)

// stockUnit resembles a distribution's etcd.service. Its arguments are the member's name and address,
// and the initial cluster.
const stockUnit = `[Service]
Type=notify
User=etcd
StateDirectory=etcd
Restart=on-failure
RestartSec=5s
ExecStart=/usr/bin/etcd --name=%[1]s --data-dir=/var/lib/etcd/data --initial-cluster=%[3]s \
	--listen-peer-urls=http://%[2]s:2380 --initial-advertise-peer-urls=http://%[2]s:2380 \
	--listen-client-urls=http://%[2]s:2379,http://127.0.0.1:2379 --advertise-client-urls=http://%[2]s:2379
`

// startStockEtcd returns three hosts that run a healthy cluster of stock etcd as etcd.service, without
// TLS. Each member has the name of its host, and listens on ports 2379 and 2380.
func startStockEtcd(t *testing.T) (*hosts.Network, []member) {
	t.Helper()
	n := boot(t, 3)
	for _, h := range n.Hosts {
		unit := fmt.Sprintf(stockUnit, h.Name, h.Addr, initialCluster(n, "http"))
		h.WriteFile(t, "/etc/systemd/system/etcd.service", unit)
		h.Run(t, "useradd --system etcd && systemctl start --no-block etcd")
	}

	members := hostMembers(n, "")
	awaitHealthy(t, members)
	return n, members
}

// restartAs restarts a member of startStockEtcd with another program, such as /opt/bin/etcd-dv.
func restartAs(t *testing.T, m member, program string) {
	t.Helper()
	m.host.Run(t, `
		sed -i 's|^ExecStart=.* --name|ExecStart=`+program+` --name|' /etc/systemd/system/etcd.service
		systemctl daemon-reload`)
	m.host.Run(t, documented(t, switchingPage, "systemctl restart etcd"))
}

func makeInstall(t *testing.T, h *hosts.Host) {
	t.Helper()
	h.Run(t, "cd /src && "+documented(t, installPage, "sudo make install")+" BIN=/opt/bin")
}

func TestExistingUnitSwitchesToEtcdDVAndBack(t *testing.T) {
	t.Parallel()
	_, members := startStockEtcd(t)
	put(t, members, "before")

	for _, m := range leaderLast(t, members) {
		makeInstall(t, m.host)
		switchMember(t, m, func() { restartAs(t, m, documented(t, switchingPage, "/usr/local/bin/etcd-dv")) })
	}
	awaitRoute(t, members, "udp")
	put(t, members, "between")

	for _, m := range leaderLast(t, members) {
		switchMember(t, m, func() { restartAs(t, m, "/usr/bin/etcd") })
	}
	wantKeys(t, members, "before", "between")
}

// installUnit installs and configures etcd-dv.service with TLS on each host.
func installUnit(t *testing.T, n *hosts.Network, authority *testcert.Authority) []member {
	t.Helper()
	for _, h := range n.Hosts {
		issueCertificates(t, h, authority, issuedDir)
		h.Run(t, documented(t, installPage, "useradd"))
		h.Run(t, "cd "+issuedDir+" && "+documented(t, installPage, "ca.crt server.crt"))
		configureUnit(t, h)
	}
	return hostMembers(n, withTLS(certificateDir))
}

// configureUnit installs etcd-dv.service and its settings, but no certificates.
func configureUnit(t *testing.T, h *hosts.Host) {
	t.Helper()
	makeInstall(t, h)
	h.Run(t, documented(t, installPage, "etcd-dv.default /etc/default"))
	h.Run(t, "sed -i '/_NAME=/s/m1/"+h.Name+"/; /_URLS=/s/10.0.0.11/"+h.Addr+"/' /etc/default/etcd-dv")
	h.Run(t, documented(t, installPage, "systemctl daemon-reload"))
}

func addDropIn(t *testing.T, h *hosts.Host, name, text string) {
	t.Helper()
	h.WriteFile(t, "/etc/systemd/system/etcd-dv.service.d/"+name+".conf", text)
	h.Run(t, documented(t, installPage, "systemctl daemon-reload"))
}

// enableUnit starts etcd-dv.service on one host after the other, so the command must return although
// the first member has no quorum.
func enableUnit(t *testing.T, n *hosts.Network) {
	t.Helper()
	for _, h := range n.Hosts {
		h.Run(t, documented(t, installPage, "systemctl enable"))
	}
	for _, h := range n.Hosts {
		h.Await(t, "systemctl is-enabled etcd-dv && systemctl is-active etcd-dv")
	}
}

func TestUnitRunsClusterBehindFirewall(t *testing.T) {
	t.Parallel()
	n := boot(t, 3)
	members := installUnit(t, n, testcert.NewAuthority("deployment"))
	for _, h := range n.Hosts {
		h.WriteFile(t, "/etc/nftables.conf", extract(t, networkPage, "(?s)```nft\n(.*?)```"))
		h.Run(t, "nft -f /etc/nftables.conf")
	}
	enableUnit(t, n)
	awaitRoute(t, members, "udp")
	put(t, members, "first")

	// The unit's sandbox permits maintenance.
	members[0].run(t, "etcdctl defrag")
	members[0].run(t, documented(t, switchingPage, "raftdv backup"))
	checkBackupTimer(t, n.Hosts[0], "first")

	// systemd restarts a member that has crashed.
	leader, followers := roles(t, members)
	leader.host.Run(t, "systemctl kill --signal=KILL etcd-dv")
	put(t, followers, "during-crash")
	wantKeys(t, members, "first", "during-crash")
	awaitRoute(t, members, "udp")

	// Without UDP, a member falls back to TCP and says why.
	blocked := members[:1]
	blocked[0].host.Run(t, "nft insert rule inet etcd input udp dport 2380 drop")
	awaitRoute(t, blocked, "stream")
	put(t, members, "without-udp")
	awaitPeers(t, blocked, "gives a reason that the documentation explains", func(p status.Peer) bool {
		return slices.ContainsFunc(p.Links, func(l status.Link) bool {
			return l.Fabric == "udp" && isExplained(t, l.DownReason)
		})
	})
	blocked[0].host.Run(t, "nft flush ruleset && nft -f /etc/nftables.conf")
	awaitRoute(t, members, "udp")

	stopUnit(t, n)
}

// stopUnit checks that etcd-dv.service ends cleanly on every host.
func stopUnit(t *testing.T, n *hosts.Network) {
	t.Helper()
	for _, h := range n.Hosts {
		wantText(t, h.Run(t, "systemctl stop etcd-dv && systemctl show -p Result etcd-dv"), "Result=success")
	}
}

// The hosts share only a directory, as containers with a common volume do.
func TestUnitPermitsSharedMemory(t *testing.T) {
	t.Parallel()
	shared := t.TempDir()
	must(t, os.Chmod(shared, 0o777|os.ModeSticky))
	n := boot(t, 3, hosts.Mount{Source: shared, Target: "/shared", Writable: true})
	members := installUnit(t, n, testcert.NewAuthority("deployment"))
	for _, h := range n.Hosts {
		h.Run(t, "sed -i 's|^ETCD_DV_FABRICS=.*|ETCD_DV_SHM_DIR=/shared/dv|' /etc/default/etcd-dv")
		addDropIn(t, h, "shared", "[Service]\nReadWritePaths=/shared\n")
	}
	enableUnit(t, n)
	awaitRoute(t, members, "shm")
	put(t, members, "key")
	stopUnit(t, n)

	// As a negative control, a narrower filter of system calls must end the member.
	h := n.Hosts[0]
	addDropIn(t, h, "narrow", "[Service]\nSystemCallFilter=~@network-io\nLimitCORE=0\n")
	h.Run(t, "systemctl start --no-block etcd-dv")
	h.Await(t, "journalctl --unit=etcd-dv --grep=status=31/SYS")
}
