//go:build long

package deploy

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/hosts"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	// compose is the command on a host that controls the cluster of startCompose.
	compose    = "docker compose -f /src/integration/deploy/compose/compose.yaml"
	memberFile = "integration/deploy/compose/member.yaml"
)

// bootDocker boots hosts whose Docker has the image.
func bootDocker(t *testing.T, count int) *hosts.Network {
	t.Helper()
	path := imageArchive(t)
	n := boot(t, count)
	for _, h := range n.Hosts {
		h.Run(t, "docker load --input="+path)
		h.LogOnFailure(t, "docker ps --all; docker ps --all --quiet | xargs -n 1 docker logs --tail=20")
	}
	return n
}

// startCompose returns a host on which compose.yaml is up and healthy. The client ports are published
// only on the host's loopback address, so clients must run on the host.
func startCompose(t *testing.T) (*hosts.Host, []member) {
	t.Helper()
	h := bootDocker(t, 1).Hosts[0]
	h.Run(t, "cd /src && "+documented(t, installPage, "compose.yaml up"))

	var members []member
	for _, name := range []string{"etcd1", "etcd2", "etcd3"} {
		members = append(members, member{name: name, host: h, prefix: compose + " exec " + name})
	}
	return h, members
}

// wantCleanExit checks that all containers of a host have ended with status 0. A member that ignored
// SIGTERM as process 1 would be killed after its grace period.
func wantCleanExit(t *testing.T, h *hosts.Host) {
	t.Helper()
	got := h.Run(t, "docker inspect -f '{{.State.Status}} {{.State.ExitCode}}' $(docker ps --all --quiet) | sort -u")
	if got != "exited 0" {
		t.Errorf("the containers on %s are in the states %q, want %q", h.Name, got, "exited 0")
	}
}

func TestComposeRunsClusterOnOneHost(t *testing.T) {
	t.Parallel()
	h, members := startCompose(t)
	h.Run(t, "cd /src && "+documented(t, installPage, "etcdctl put key value"))
	h.Await(t, "cd /src && "+documented(t, installPage, "exec etcd2 raftdv status"))
	h.Run(t, "etcdctl endpoint health --endpoints=127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379")
	awaitRoute(t, members, "udp")

	// The image has the commands of etcd's image, and those of the operations guide work in it.
	m := members[0]
	wantText(t, m.run(t, "etcd --version"), m.run(t, "etcd-dv --version"))
	m.run(t, "etcdctl endpoint health --cluster")
	m.run(t, documented(t, switchingPage, "raftdv doctor"))
	m.run(t, documented(t, switchingPage, "raftdv backup"))
	m.run(t, "etcdutl snapshot status before.db")

	leader, followers := roles(t, members)
	h.Run(t, compose+" kill "+leader.name)
	put(t, followers, "during-crash")
	h.Run(t, compose+" up --detach")
	awaitRoute(t, members, "udp")

	// The data outlives the containers.
	h.Run(t, compose+" stop")
	wantCleanExit(t, h)
	h.Run(t, compose+" down")
	h.Run(t, compose+" up --detach")
	wantKeys(t, members, "key", "during-crash")
}

func TestComposeRunsOneMemberOnEachHost(t *testing.T) {
	t.Parallel()
	n := bootDocker(t, 3)
	installCertificates(t, n)

	const (
		setUp   = "source /root/variables && cd /src && "
		control = setUp + "docker compose -f " + memberFile
	)
	up := setUp + documented(t, memberFile, "docker compose")
	for _, h := range n.Hosts {
		own := strings.NewReplacer("10.0.0.11", h.Addr, "m1", h.Name).Replace(documented(t, memberFile, "HOST="))
		h.WriteFile(t, "/root/variables", own+"\n"+documented(t, memberFile, "CLUSTER="))
		h.Run(t, up)
	}
	for _, h := range n.Hosts {
		h.Run(t, up+" --wait") // This waits for the file's health check.
	}
	members := hostMembers(n, control+" exec etcd")
	awaitPeers(t, members, "uses udp and TLS", func(p status.Peer) bool { return p.Route == "udp" && p.TLS })

	// Datagrams must find their way through Docker's address translation again after each outage.
	for _, outage := range []string{"kill", "stop", "down"} {
		leader, followers := roles(t, members)
		leader.host.Run(t, control+" "+outage)
		if outage == "stop" {
			wantCleanExit(t, leader.host)
		}
		put(t, followers, outage)

		leader.host.Run(t, up)
		wantKeys(t, members, outage)
		awaitRoute(t, members, "udp")
	}
}
