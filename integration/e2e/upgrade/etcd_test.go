//go:build long

package upgrade

import (
	"context"
	"fmt"
	"os"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
)

// An etcdStore is a cluster of etcd-dv.
type etcdStore struct {
	t       *testing.T
	members []*cluster.Member
	clients []*clientv3.Client
}

func startEtcd(t *testing.T, cfg cluster.Config) *etcdStore {
	cfg.Size = size
	cfg.Args = append(cfg.Args, "--snapshot-count=100", "--snapshot-catchup-entries=10")
	c, err := cluster.New(t.Context(), cfg)
	must(t, err)
	t.Cleanup(c.Close)

	s := &etcdStore{t: t, members: c.Members()}
	for _, m := range s.members {
		client, err := m.Client()
		must(t, err)
		t.Cleanup(func() { client.Close() })
		s.clients = append(s.clients, client)
	}
	t.Cleanup(s.checkLogs)
	return s
}

// checkLogs fails the test if a member has accused itself or another of a fault.
func (s *etcdStore) checkLogs() {
	for _, m := range s.members {
		log, err := os.ReadFile(m.LogPath())
		must(s.t, err)
		if findings := cluster.Findings(log); len(findings) > 0 {
			s.t.Errorf("%s has logged: %q", m.Name, findings)
		}
		if s.t.Failed() {
			s.t.Logf("log of %s:\n%s", m.Name, m.LogTail())
		}
	}
}

func (s *etcdStore) start(member int, binary string) {
	s.members[member].SetBinary(binary)
	must(s.t, s.members[member].Start())
}

func (s *etcdStore) stop(member int, signal syscall.Signal) {
	if signal == syscall.SIGKILL {
		s.members[member].Kill()
	} else {
		s.members[member].Stop()
	}
}

func (s *etcdStore) put(ctx context.Context, member int, key, value string) error {
	_, err := s.clients[member].Put(ctx, key, value)
	return err
}

func (s *etcdStore) get(ctx context.Context, member int, key string) (string, error) {
	resp, err := s.clients[member].Get(ctx, key)
	if err != nil {
		return "", err
	}
	if len(resp.Kvs) == 0 {
		return "", errNoKey
	}
	return string(resp.Kvs[0].Value), nil
}

// awaitFullView waits until all members are in one view, for which they must have read their saved ones.
func (s *etcdStore) awaitFullView() {
	poll.NoError(s.t, "all members are in the view", func() error {
		states, err := s.members[0].States(s.t.Context())
		if err == nil && len(states[0].Order.Members) != size {
			err = fmt.Errorf("the state of the order is %+v", states[0].Order)
		}
		return err
	})
}
