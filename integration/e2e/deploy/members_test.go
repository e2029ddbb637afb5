//go:build long

package deploy

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/raftdv/dv/integration/rig/hosts"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/status"
)

// A member is a member of etcd in any kind of deployment.
type member struct {
	name string
	host *hosts.Host
	// prefix precedes etcdctl or raftdv in a script on the host, and connects them to the member.
	prefix string
}

// hostMembers returns the members of a cluster that has one on each host.
func hostMembers(n *hosts.Network, prefix string) []member {
	var members []member
	for _, h := range n.Hosts {
		members = append(members, member{name: h.Name, host: h, prefix: prefix})
	}
	return members
}

// withTLS returns the prefix for a member on the host itself that has its certificates in dir.
func withTLS(dir string) string {
	return fmt.Sprintf("export ETCDCTL_ENDPOINTS=https://127.0.0.1:2379 "+
		"ETCDCTL_CACERT=%[1]s/ca.crt ETCDCTL_CERT=%[1]s/peer.crt ETCDCTL_KEY=%[1]s/peer.key;", dir)
}

func (m member) try(command string) (string, error) {
	return m.host.Try(m.prefix + " " + command)
}

func (m member) run(t *testing.T, command string) string {
	t.Helper()
	return m.host.Run(t, m.prefix+" "+command)
}

func (m member) await(t *testing.T, command string) string {
	t.Helper()
	return m.host.Await(t, m.prefix+" "+command)
}

// id returns the member's ID in hexadecimal.
func (m member) id(t *testing.T) string {
	t.Helper()
	return m.run(t, "etcdctl endpoint status | cut -d, -f2")
}

// awaitState waits until check accepts the state of the member's transport.
func (m member) awaitState(t *testing.T, what string, check func(status.Member) bool) {
	t.Helper()
	poll.NoError(t, m.name+" "+what, func() error {
		// The command fails for a degraded cluster, but still prints the state.
		out, failure := m.try("raftdv status --json")
		var report struct {
			Endpoints []struct{ Members []status.Member }
		}
		if err := json.Unmarshal([]byte(out), &report); err != nil {
			return errors.Join(failure, err)
		}

		states := report.Endpoints[0].Members
		if len(states) != 1 || !check(states[0]) {
			return errors.Join(fmt.Errorf("its state is %+v", states), failure)
		}
		return nil
	})
}

// awaitPeers waits until each member has two peers that check accepts.
func awaitPeers(t *testing.T, members []member, what string, check func(status.Peer) bool) {
	t.Helper()
	for _, m := range members {
		m.awaitState(t, what, func(s status.Member) bool {
			return len(s.Peers) == 2 && check(s.Peers[0]) && check(s.Peers[1])
		})
	}
}

// awaitRoute waits until each member reaches both its peers over a fabric.
func awaitRoute(t *testing.T, members []member, fabric string) {
	t.Helper()
	awaitPeers(t, members, "uses "+fabric, func(p status.Peer) bool { return p.Route == fabric })
}

// awaitHealthy waits until each member answers a linearizable read.
func awaitHealthy(t *testing.T, members []member) {
	t.Helper()
	for _, m := range members {
		m.await(t, "etcdctl endpoint health")
	}
}

// roles waits until one of the members leads, and returns it and the others.
func roles(t *testing.T, members []member) (leader member, followers []member) {
	t.Helper()
	leads := func(m member) bool {
		_, err := m.try("etcdctl endpoint status -w json | jq -e '.[0].Status | .leader == .header.member_id'")
		return err == nil
	}

	var i int
	poll.Until(t, "a member leads", func() bool {
		i = slices.IndexFunc(members, leads)
		return i >= 0
	})
	return members[i], slices.Concat(members[:i], members[i+1:])
}

// put writes a key through the first member, and reads it through all.
func put(t *testing.T, members []member, key string) {
	t.Helper()
	awaitHealthy(t, members)
	members[0].run(t, "etcdctl put "+key+" value")
	wantKeys(t, members, key)
}

// wantKeys checks that every member has keys that put has written.
func wantKeys(t *testing.T, members []member, keys ...string) {
	t.Helper()
	for _, m := range members {
		for _, key := range keys {
			if got := m.await(t, "etcdctl get --print-value-only "+key); got != "value" {
				t.Fatalf("the key %s is %q at %s, want %q", key, got, m.name, "value")
			}
		}
	}
}

// leaderLast returns the members in the order in which they should be restarted.
func leaderLast(t *testing.T, members []member) []member {
	t.Helper()
	leader, followers := roles(t, members)
	return append(followers, leader)
}

// switchMember follows the operations guide's procedure for a member in its host's network. The function
// restart must return only when the member's old process has ended.
func switchMember(t *testing.T, m member, restart func()) {
	t.Helper()
	const setMember = "MEMBER=${ETCDCTL_ENDPOINTS:-127.0.0.1:2379}; "

	m.run(t, setMember+documented(t, switchingPage, ">members.before"))
	m.run(t, replace(t, documented(t, switchingPage, "--ok-to-stop="), "NAME", m.name))
	restart()
	m.await(t, "raftdv status")
	m.run(t, setMember+documented(t, switchingPage, "diff members.before"))
}
