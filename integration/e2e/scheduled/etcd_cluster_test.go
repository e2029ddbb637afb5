//go:build long

package scheduled

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/raftdv/dv/fabric/mesh"
	rig "github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/scheduled"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/raftdv/status"
)

const (
	smallKey = "small"
	largeKey = "large"

	// maxPutPause bounds the random pause before a put. It is a multiple of the cycles of three and five
	// members, so that all phases are equally likely.
	maxPutPause = 30 * time.Millisecond
	// attemptTimeout is how long a client waits for a put during a failover before it tries again.
	attemptTimeout = 500 * time.Millisecond
)

// An etcd is a cluster of real processes with default timeouts. If they run etcd-dv, they deliver in order.
type etcd struct {
	t       *testing.T
	network *scheduled.Network
	cluster *rig.Cluster
	ordered bool

	// acknowledged counts the successful puts of smallKey.
	acknowledged atomic.Int64
}

// build returns the path of a program, for runInGuest.
func build(t *testing.T, p rig.Program) string {
	t.Helper()
	path, err := rig.Build(t.Context(), p)
	check(t, err)
	return path
}

// startEtcd starts a cluster that runs until the end of the test, and waits until it has settled.
func startEtcd(t *testing.T, p rig.Program, size int, queue scheduled.Queue) *etcd {
	e := &etcd{t: t, network: newNetwork(t, size, queue), ordered: p.Hooked}
	cfg := rig.Config{Binary: "./" + p.Name, Size: size, Placement: e.network.Placement, Dial: e.network.DialLocal}
	if e.ordered {
		cfg.Args = []string{"--dv-delivery=ordered", fmt.Sprint("--dv-priority=", e.network.Schedule.Priority)}
	}

	var err error
	e.cluster, err = rig.New(t.Context(), cfg)
	check(t, err)
	t.Cleanup(e.cluster.Close)

	sleep(t, startupTime)
	e.waitSettled()
	return e
}

func (e *etcd) running() []*rig.Member {
	return slices.DeleteFunc(e.cluster.Members(), func(m *rig.Member) bool { return m.Pid() == 0 })
}

func (e *etcd) leader() *rig.Member {
	leader, err := e.cluster.Leader(e.t.Context())
	check(e.t, err)
	return leader
}

func (e *etcd) followers() []*rig.Member {
	leader := e.leader()
	return slices.DeleteFunc(e.running(), func(m *rig.Member) bool { return m == leader })
}

func (e *etcd) state(m *rig.Member) status.Member {
	states, err := m.States(e.t.Context())
	check(e.t, err)
	if len(states) != 1 || states[0].Order == nil {
		e.t.Fatalf("%s has the states %+v, want one with an order", m.Name, states)
	}
	return states[0]
}

// waitSettled waits until the running members of etcd-dv form a view, and reach each other over udp.
func (e *etcd) waitSettled() {
	if e.ordered {
		poll.NoError(e.t, "the cluster has settled", e.checkSettled)
	}
}

func (e *etcd) checkSettled() error {
	running := e.running()
	for _, m := range running {
		state := e.state(m)
		order := state.Order
		switch {
		case len(order.Members) != len(running):
			return fmt.Errorf("the view of %s has %d members, want %d", m.Name, len(order.Members), len(running))
		case !order.Member:
			return fmt.Errorf("%s is not a member of its view", m.Name)
		case order.Changing:
			return fmt.Errorf("the view of %s is changing", m.Name)
		case order.Bypassing != "":
			return fmt.Errorf("%s is bypassing the order: %s", m.Name, order.Bypassing)
		}

		for _, peer := range state.Peers {
			if slices.Contains(order.Members, peer.Member) && peer.Route != mesh.FabricUDP {
				return fmt.Errorf("%s reaches member %s by the route %q", m.Name, peer.Member, peer.Route)
			}
		}
	}
	return nil
}

// standings returns the standing of each running member of etcd-dv, by name.
func (e *etcd) standings() map[string]standing {
	all := map[string]standing{}
	for _, m := range e.running() {
		raft, err := m.Status(e.t.Context())
		check(e.t, err)
		order := e.state(m).Order
		all[m.Name] = standing{
			leader:         raft.Leader,
			term:           raft.RaftTerm,
			view:           order.View,
			bypassEpisodes: order.BypassEpisodes,
		}
	}
	return all
}

// checkUndisturbed checks that there has been no election, view change or episode of bypassing.
func (e *etcd) checkUndisturbed(cause string, before map[string]standing) {
	e.t.Helper()
	if after := e.standings(); !maps.Equal(after, before) {
		e.t.Errorf("after %s, the members' state has changed from %+v to %+v", cause, before, after)
	}
}

// checkSameOrder returns an error unless all members have delivered the same frames in their view.
func (e *etcd) checkSameOrder() error {
	running := e.running()
	first := e.state(running[0]).Order
	if first.DeliveredInView == 0 {
		return errors.New("no frame has been delivered in this view")
	}

	for _, m := range running {
		if order := e.state(m).Order; order.Digest != first.Digest || len(order.Mismatches) > 0 {
			return fmt.Errorf("%s has the order %+v, and %s has %+v", m.Name, order, running[0].Name, first)
		}
	}
	return nil
}

// checkNoPutLost checks that the version of smallKey accounts for every acknowledged put.
func (e *etcd) checkNoPutLost() {
	response, err := e.connect(e.leader(), e.network.DialLocal).Get(e.t.Context(), smallKey)
	check(e.t, err)
	if want := e.acknowledged.Load(); len(response.Kvs) != 1 || response.Kvs[0].Version < want {
		e.t.Errorf("got the key %v, want a version of at least %d", response.Kvs, want)
	}
}

// connect returns a client that has a connection to m.
func (e *etcd) connect(m *rig.Member, dial func(context.Context, string) (net.Conn, error)) *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   []string{m.ClientURL},
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	})
	check(e.t, err)
	e.t.Cleanup(func() { client.Close() })

	_, err = client.Status(e.t.Context(), m.ClientURL)
	check(e.t, err)
	return client
}

func (e *etcd) put(client *clientv3.Client, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(e.t.Context(), timeout)
	defer cancel()

	_, err := client.Put(ctx, smallKey, string(make([]byte, writeSize)))
	if err == nil {
		e.acknowledged.Add(1)
	}
	return err
}

// putUntil sends small puts, one at a time and at least one, until done returns true. The error
// describes those that have failed.
func (e *etcd) putUntil(client *clientv3.Client, done func() bool) (all latencies, err error) {
	for len(all) == 0 || !done() {
		sleep(e.t, 1+rand.N(maxPutPause))
		begin := time.Now()
		err = errors.Join(err, e.put(client, writeTimeout))
		all = append(all, time.Since(begin))
	}
	return all, err
}

// killLeader kills the leader, and returns the time until a put succeeds on a follower's host.
func (e *etcd) killLeader() time.Duration {
	leader := e.leader()
	client := e.connect(e.followers()[0], e.network.DialLocal)

	begin := time.Now()
	leader.Kill()
	poll.NoError(e.t, "a put succeeds", func() error { return e.put(client, attemptTimeout) })

	gap := time.Since(begin)
	e.t.Logf("writes resumed %v after the leader was killed", gap)
	return gap
}

// restartKilled restarts the members that have been killed, and waits until they have settled.
func (e *etcd) restartKilled() {
	for _, m := range e.cluster.Members() {
		if m.Pid() == 0 {
			check(e.t, m.Restart(e.t.Context()))
		}
	}
	e.waitSettled()
}
