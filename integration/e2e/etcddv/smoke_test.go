package etcddv

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/rig/cluster"
)

func TestClusterKeepsAcknowledgedWritesWhenLeaderIsKilled(t *testing.T) {
	const writes = 5
	c := startCluster(t, cluster.Config{Binary: binary(t, cluster.EtcdDV)})
	c.awaitUDP()
	c.write(writes, c.Members()...)

	leader, followers := c.roles()
	leader.Kill()
	c.write(writes, followers...)

	c.check(leader.Restart(t.Context()))
	c.awaitUDP()
	c.verify()
}

// The dv section must not change how etcd reads the rest of its configuration file, including
// relative paths.
func TestConfigFileConfiguresEtcdAndTransport(t *testing.T) {
	bin := binary(t, cluster.EtcdDV)
	c, err := cluster.New(t.Context(), cluster.Config{Binary: bin, Size: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	m := c.Members()[0]
	// As a control, a member without the dv section runs a transport.
	if states, err := m.States(t.Context()); len(states) != 1 {
		t.Errorf("found %d transports, want 1 (error %v)", len(states), err)
	}
	m.Stop() // the process below reuses the member's ports

	dir := t.TempDir()
	text := fmt.Sprintf(`
name: m1
data-dir: rel/data
listen-client-urls: %[1]s
advertise-client-urls: %[1]s
listen-peer-urls: %[2]s
initial-advertise-peer-urls: %[2]s
initial-cluster: m1=%[2]s
dv:
  mode: off
`, m.ClientURL, m.PeerURL)
	if err := os.WriteFile(filepath.Join(dir, "etcd.yaml"), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin, "--config-file=etcd.yaml")
	cmd.Dir = dir
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	err = m.WaitAnswer(ctx)
	transports, statesErr := m.States(ctx)
	cmd.Process.Kill()
	cmd.Wait()
	if err := errors.Join(err, statesErr); err != nil {
		t.Fatalf("%v\n%s", err, log.String())
	}
	if _, err := os.Stat(filepath.Join(dir, "rel", "data", "member")); err != nil {
		t.Error(err)
	}
	if len(transports) != 0 {
		t.Errorf("found transports although the file sets mode off: %v", transports)
	}
}
