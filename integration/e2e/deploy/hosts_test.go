//go:build long

package deploy

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/hosts"
	"github.com/raftdv/dv/internal/dev/testcert"
)

const (
	repository = "../../.."
	// testdata is this package's directory of that name on a host.
	testdata = "/src/integration/e2e/deploy/testdata"
)

// scratch is a directory for the files that tests share.
var scratch string

func TestMain(m *testing.M) {
	var err error
	scratch, err = os.MkdirTemp("", "raftdv-deploy-")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(scratch)

	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// build returns the path of a program on this machine, which is also valid on the workstation.
func build(t *testing.T, p cluster.Program) string {
	t.Helper()
	path, err := cluster.Build(t.Context(), p)
	must(t, err)
	return path
}

// boot boots hosts that have the commands etcd, etcdctl and raftdv. They see the repository in /src,
// the results of build, including etcd-dv, in /opt/bin, and scratch in /scratch.
func boot(t *testing.T, count int, mounts ...hosts.Mount) *hosts.Network {
	t.Helper()
	hosts.Require(t)

	var bin string
	for _, p := range []cluster.Program{cluster.Etcd, cluster.EtcdDV, cluster.Etcdctl, cluster.Tool} {
		bin = filepath.Dir(build(t, p))
	}
	src, err := filepath.Abs(repository)
	must(t, err)

	n := hosts.Boot(t, count, append(mounts,
		hosts.Mount{Source: src, Target: "/src"},
		hosts.Mount{Source: bin, Target: "/opt/bin"},
		hosts.Mount{Source: scratch, Target: "/scratch", Writable: true},
	)...)
	for _, h := range n.Hosts {
		h.Run(t, "ln -s /opt/bin/{etcd,etcdctl,raftdv} /usr/bin/")
	}
	return n
}

// initialCluster returns the value of --initial-cluster for one member on each host.
func initialCluster(n *hosts.Network, scheme string) string {
	var peers []string
	for _, h := range n.Hosts {
		peers = append(peers, fmt.Sprintf("%s=%s://%s:2380", h.Name, scheme, h.Addr))
	}
	return strings.Join(peers, ",")
}

const (
	// certificateDir is where the examples for systemd and Docker expect certificates.
	certificateDir = "/etc/etcd-dv"
	// issuedDir is where an operator keeps certificates before installing them.
	issuedDir = "/root/issued"
)

// installCertificates gives each host its own certificate in certificateDir, and returns their issuer.
func installCertificates(t *testing.T, n *hosts.Network) *testcert.Authority {
	t.Helper()
	authority := testcert.NewAuthority("deployment")
	for _, h := range n.Hosts {
		issueCertificates(t, h, authority, certificateDir)
	}
	return authority
}

// issueCertificates writes a new certificate for h to dir, in files that only root can read.
func issueCertificates(t *testing.T, h *hosts.Host, authority *testcert.Authority, dir string) {
	t.Helper()
	files := authority.Files(t, h.Addr, "127.0.0.1")
	h.Copy(t, files.TrustedCAFile, dir+"/ca.crt")
	for _, use := range []string{"server", "peer"} {
		h.Copy(t, files.CertFile, dir+"/"+use+".crt")
		h.Copy(t, files.KeyFile, dir+"/"+use+".key")
	}
}
