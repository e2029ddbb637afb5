//go:build long

package etcddv

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/internal/dev/poll"
)

func TestStatusSaysWhoWaitsForWhomWithoutLeader(t *testing.T) {
	for name, tc := range map[string]struct {
		tls      bool
		flags    []string
		wantCode int
	}{
		"TLS":      {tls: true, wantCode: 4},
		"password": {flags: []string{"--user=root:secret"}, wantCode: 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), TLS: tc.tls})
			rolledBack, witness, lost := c.Members()[0], c.Members()[1], c.Members()[2]
			if !tc.tls {
				c.requirePassword()
			}

			older, err := fault.CopyDataDir(t.Context(), rolledBack)
			c.check(err)
			lost.Kill()
			for range 10 {
				c.awaitStatus(witness, 3, "2 of 3 voters working", tc.flags...) // Its test writes extend the logs.
			}

			// On shutdown, the witness saves how far the other's log has reached.
			witness.Stop()
			c.check(older.Restore(rolledBack))
			c.check(errors.Join(rolledBack.Start(), witness.Start()))

			want := fmt.Sprintf("^\\w+: there is no leader, because %s waits for %s.*Start or reconnect %[2]s.*--dv-disable",
				rolledBack.Name, lost.Name)
			c.awaitStatus(rolledBack, tc.wantCode, want, tc.flags...)
			if tc.tls {
				c.awaitStatus(witness, tc.wantCode, want)
			}

			// A client that has connected meanwhile is served once there is a leader.
			answered := make(chan error, 1)
			go func() {
				_, err := rolledBack.Status(t.Context())
				answered <- err
			}()
			c.check(lost.Start())
			c.awaitStatus(rolledBack, 0, "^healthy", tc.flags...)
			if err := <-answered; err != nil && tc.tls {
				t.Errorf("the waiting client has got %v", err)
			}
		})
	}
}

func TestStatusNamesMistakeInCredentials(t *testing.T) {
	secure := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 1, TLS: true})
	plain := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV), Size: 1})
	plain.requirePassword()
	foreign, err := cluster.Certificates(t.TempDir())
	secure.check(err)

	at := func(c *testCluster, old, scheme string) *cluster.Member {
		return &cluster.Member{Name: scheme, ClientURL: strings.Replace(c.Members()[0].ClientURL, old, scheme, 1)}
	}
	secure.awaitStatus(at(secure, "https:", "http:"), 1, "^unknown: the members require TLS")
	plain.awaitStatus(at(plain, "http:", "https:"), 1, "^unknown: the members do not use TLS")
	secure.awaitStatus(secure.Members()[0], 1, "^unknown: the client's certificate is from a CA that the members do not trust",
		"--cert="+foreign.CertFile, "--key="+foreign.KeyFile)
	plain.awaitStatus(plain.Members()[0], 1, "^unknown: the members require a login")
	plain.awaitStatus(plain.Members()[0], 1, "^unknown: the members reject the user name or password", "--user=root:old")
}

func TestMemberThatAloneWasRestoredSaysSoLast(t *testing.T) {
	c := startChecked(t)
	restored, empty := c.Members()[0], c.Members()[1:]
	c.write(3, restored)
	backup := c.backup(restored)

	for _, m := range c.Members() {
		m.Kill()
		c.check(os.RemoveAll(m.DataDir()))
	}
	c.check(backup.Restore(restored))
	c.check(errors.Join(restored.Start(), empty[0].Start(), empty[1].Start()))

	poll.Until(t, "the restored member has exited", func() bool { return restored.Pid() == 0 })
	lines := strings.Split(strings.TrimSpace(c.log(restored)), "\n")
	for _, want := range []string{"only this member was restored", "restore each from the same snapshot"} {
		if last := lines[len(lines)-1]; !strings.Contains(last, want) {
			t.Errorf("its last message is %s, want it to contain %q", last, want)
		}
	}

	for _, m := range c.Members() {
		c.check(backup.Restore(m))
	}
	for _, m := range c.Members() {
		c.check(m.Start())
	}
	c.verify()
}
